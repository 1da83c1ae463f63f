//! Name conflict resolution, as a single node handles it.

extern crate std;

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;
use std::sync::Mutex;

use crate::swim::{Address, CommandId};
use crate::wire::list::List;
use crate::wire::msgpack::Reader;
use crate::wire::serf::{self, ConflictResponse, Member, MessageKind, UdpAddr};
use crate::wire::swim::{self, Alive, Kind};
use crate::wire::value::Value;

use super::queries::{SECOND, answer_to, encode, read_answer, read_query, wire};
use super::{Bench, config, message};
use crate::serf::{Command, Config, Event, NodeState, Status};

const US: ([u8; 4], u16) = ([10, 0, 0, 1], 7946);
const OTHER: ([u8; 4], u16) = ([10, 6, 6, 6], 7946);
/// The host of all members except the local node.
const MEMBERS: [u8; 4] = [10, 0, 0, 2];

/// A conflict response that names this address as the owner of `me`.
pub(super) fn known((addr, port): ([u8; 4], u16)) -> Vec<u8> {
    let member = Member { name: b"me", addr: addr[..].into(), port, status: 1, ..Member::default() };
    message(MessageKind::ConflictResponse, |w| Some(member).write(w))
}

fn unknown() -> Vec<u8> {
    message(MessageKind::ConflictResponse, |w| None::<Member<'_>>.write(w))
}

impl Bench {
    fn of_members(n: usize) -> Self {
        let mut bench = Self::new();
        for i in 0..n {
            bench.alive(&format!("n{i}"));
        }
        bench.broadcasts();
        bench.events();
        bench
    }

    /// Delivers an alive message that claims `name` for another address.
    fn claim(&mut self, name: &str) {
        let alive = Alive {
            incarnation: 9,
            node: name.as_bytes(),
            addr: OTHER.0[..].into(),
            port: OTHER.1,
            meta: Some((&b"\xff\x80"[..]).into()),
            vsn: Some((&[1, 5, 2, 2, 5, 4][..]).into()),
        };
        let mut bytes = Vec::new();
        swim::put(&mut bytes, Kind::Alive, |w| alive.write(w));
        self.datagram(&bytes);
    }

    /// Delivers a claim to the name of the local node. Returns the conflict query, if the node sends one.
    pub(super) fn claimed(&mut self) -> Option<Vec<u8>> {
        self.posts();
        self.broadcasts();
        self.claim("me");
        let is_query = |message: &Vec<u8>| message[0] == MessageKind::Query as u8;
        assert!(!self.broadcasts().iter().any(is_query), "the conflict query is never gossiped");

        let mut sent: Vec<_> = self.posts().into_iter().map(|(_, message)| message).collect();
        sent.retain(is_query);
        sent.dedup();
        assert!(sent.len() <= 1);
        sent.pop()
    }

    /// Resolves a name conflict with these responses. Returns the votes for the local node and the total, if
    /// it loses its name.
    fn resolve(&mut self, answers: &[(&str, Vec<u8>)]) -> Option<(usize, usize)> {
        self.resolve_from(MEMBERS, answers)
    }

    /// Like `resolve`, but with responses from another host.
    fn resolve_from(&mut self, host: [u8; 4], answers: &[(&str, Vec<u8>)]) -> Option<(usize, usize)> {
        let query = self.claimed().unwrap();
        let query = read_query(&query);
        assert_eq!((query.name, query.payload.as_deref()), (&b"_serf_conflict"[..], Some(&b"me"[..])));
        assert!(query.filters == List::absent() && query.relay_factor == 0);
        assert_eq!(query.flags, serf::FLAG_NO_BROADCAST);
        for (from, answer) in answers {
            self.datagram_from(host, &[&[8], &*answer_to(&query, from, 0, Some(answer))].concat());
        }
        self.wait(Duration::from_secs(10));
        self.events().into_iter().find_map(|event| match event {
            Event::NameLost { ours, all } => Some((ours, all)),
            _ => None,
        })
    }
}

#[test]
fn node_shuts_down_only_if_most_members_know_another_owner() {
    let mapped = {
        let addr = [&[0; 10][..], &[0xff, 0xff], &US.0].concat();
        let member = Member { name: b"me", addr: addr.into(), port: US.1, ..Member::default() };
        message(MessageKind::ConflictResponse, |w| Some(member).write(w))
    };
    let other_port = known((US.0, 7947));
    let votes = |votes: &[&Vec<u8>]| -> Vec<_> {
        ["n0", "n1", "n2", "n3"].into_iter().zip(votes.iter().map(|vote| (*vote).clone())).collect()
    };
    let (ours, theirs) = (&known(US), &known(OTHER));
    for (answers, lost) in [
        (vec![], None),
        (votes(&[ours]), None),
        (votes(&[ours, ours, theirs]), None),
        (votes(&[ours, theirs, theirs, theirs]), Some((1, 4))),
        (votes(&[theirs, theirs, theirs]), Some((0, 3))),
        (votes(&[&other_port, &other_port, &other_port]), Some((0, 3))),
        (votes(&[&mapped, &mapped, &mapped]), None),
        // All responses name the other node, but most members have not responded.
        (votes(&[theirs]), None),
        (votes(&[theirs, theirs]), None),
        // Each member has one vote.
        (["n0", "n1", "n0", "n0", "n1"].map(|name| (name, theirs.clone())).into(), None),
        // No votes: responses without a member, from the claimant, from strangers, and malformed ones.
        (votes(&[&unknown(), &unknown(), &unknown(), theirs]), None),
        (["n0", "n1", "me", "stranger"].map(|name| (name, theirs.clone())).into(), None),
        (votes(&[&vec![], &vec![6], &b"\x06\xc1".to_vec(), &b"\x08\x80".to_vec()]), None),
    ] {
        let mut bench = Bench::of_members(4);
        assert_eq!(bench.resolve(&answers), lost, "{answers:02x?}");
        let state = if lost.is_some() { NodeState::Shutdown } else { NodeState::Alive };
        assert_eq!(bench.node.state(), state);
        if lost.is_some() {
            assert_eq!(bench.next_due(), None, "nothing more is to be done");
        }
    }
}

#[test]
fn outvoted_node_keeps_its_name_if_the_winner_does_not_answer() {
    let against: Vec<_> = ["n0", "n1", "n2"].map(|name| (name, known(OTHER))).into();
    let mut bench = Bench::of_members(3);
    bench.acks_pings = false;
    assert_eq!((bench.resolve(&against), bench.node.state()), (None, NodeState::Alive));
    bench.acks_pings = true;
    assert_eq!(bench.resolve(&against), Some((0, 3)));
}

#[test]
fn held_events_are_reported_before_the_name_is_lost() {
    let hold = 60 * SECOND;
    let mut bench =
        Bench::with(Config { user_coalesce_period: hold, user_quiescent_period: hold, ..config() });
    ["n0", "n1", "n2"].into_iter().for_each(|name| bench.alive(name));
    let (id, name) = (CommandId(1), "deploy".into());
    bench.command(Command::UserEvent { id, name, payload: vec![], coalesce: true });
    let query = bench.claimed().unwrap();
    for from in ["n0", "n1", "n2"] {
        let answer = answer_to(&read_query(&query), from, 0, Some(&known(OTHER)));
        bench.datagram_from(MEMBERS, &[&[8], &*answer].concat());
    }
    bench.wait(10 * SECOND);
    let reported = |event: &Event| matches!(event, Event::User(_) | Event::NameLost { .. });
    let events: Vec<Event> = bench.events().into_iter().filter(reported).collect();
    assert!(matches!(events[..], [Event::User(_), Event::NameLost { .. }]), "{events:?}");
}

#[test]
fn votes_not_sent_from_address_of_member_are_ignored() {
    let against: Vec<_> = ["n0", "n1", "n2", "n3"].map(|name| (name, known(OTHER))).into();
    let mut bench = Bench::of_members(4);
    assert_eq!(bench.resolve_from([10, 6, 6, 6], &against), None);
    assert_eq!((bench.node.state(), bench.node.stats().refused_answers), (NodeState::Alive, 4));
    // They do not use up the votes of the members either.
    let query = bench.claimed().unwrap();
    for (host, vote) in [([10, 6, 6, 6], known(US)), (MEMBERS, known(OTHER))] {
        for (name, _) in &against {
            bench.datagram_from(
                host,
                &[&[8], &*answer_to(&read_query(&query), name, 0, Some(&vote))].concat(),
            );
        }
    }
    bench.wait(SECOND * 10);
    assert_eq!(bench.node.state(), NodeState::Shutdown);
}

#[test]
fn single_stranger_cannot_outvote_lone_node() {
    let mut bench = Bench::of_members(1);
    assert_eq!(bench.resolve(&[("n0", known(OTHER))]), None);
    assert_eq!(bench.node.state(), NodeState::Alive);
}

#[test]
fn relayed_votes_are_ignored() {
    let mut bench = Bench::of_members(1);
    let query = bench.claimed().unwrap();
    let header = serf::RelayHeader {
        addr: UdpAddr { ip: US.0[..].into(), port: US.1.into(), zone: b"" },
        dest_name: b"me",
    };
    let mut relayed = message(MessageKind::Relay, |w| header.write(w));
    relayed.extend(answer_to(&read_query(&query), "n0", 0, Some(&known(OTHER))));
    bench.datagram_from(MEMBERS, &[&[8], &*relayed].concat());
    bench.wait(SECOND * 10);
    assert_eq!((bench.node.state(), bench.node.stats().refused_answers), (NodeState::Alive, 1));
}

#[test]
fn votes_of_failed_members_are_ignored() {
    let mut bench = Bench::of_members(3);
    bench.dead("n0", "me");
    bench.dead("n1", "me");
    let against = ["n0", "n1"].map(|name| (name, known(OTHER)));
    assert_eq!(bench.resolve(&against), None);
}

#[test]
fn only_one_conflict_query_runs_at_a_time() {
    let mut bench = Bench::of_members(2);
    assert!(bench.claimed().is_some());
    for _ in 0..100 {
        assert_eq!(bench.claimed(), None);
    }
    bench.wait(SECOND * 4);
    assert!(bench.claimed().is_some(), "it is asked again if the claims go on");
}

#[test]
fn conflict_query_is_not_sent_if_disabled_or_unsupported() {
    for change in [(|config| config.protocol_version = 3) as fn(&mut Config), |config| {
        config.enable_name_conflict_resolution = false
    }] {
        let mut config = config();
        change(&mut config);
        let mut bench = Bench::with(config);
        bench.alive("n0");
        assert_eq!(bench.claimed(), None);
        bench.wait(SECOND * 10);
        assert_eq!(bench.node.state(), NodeState::Alive);
        let lines: Vec<String> = bench.notices();
        assert!(
            lines
                .iter()
                .any(|line| line.starts_with("Node name conflicts with another node at 10.6.6.6:7946."))
        );
    }
}

// A node does not respond to queries about its own name.
#[test]
fn conflict_query_is_answered_with_known_member() {
    let mut bench = Bench::of_three();
    let mut ask = |name: &str| {
        let ltime = bench.node.gauges().query_time;
        let payload = Some(name.as_bytes().into());
        bench.message(&encode(&serf::Query { name: b"_serf_conflict", payload, ..wire(ltime) }));
        assert_eq!(bench.received_queries(), []);
        bench.posts().first().map(|(_, answer)| read_answer(answer).payload.unwrap().into_owned())
    };
    assert_eq!(ask("me"), None);
    assert_eq!(ask("nobody"), Some(b"\x06\xc0".to_vec()));
    assert_eq!(ask(""), Some(b"\x06\xc0".to_vec()));
    let answer = ask("foo").unwrap();
    let (kind, body) = MessageKind::split(&answer).unwrap();
    assert_eq!(kind, MessageKind::ConflictResponse);
    let tags = [(&b"role"[..], &b"web"[..])];
    let foo = Member {
        name: b"foo",
        addr: [10, 0, 0, 2][..].into(),
        port: 7946,
        tags: List::of(&tags),
        status: 1,
        protocol_min: 1,
        protocol_max: 5,
        protocol_cur: 2,
        delegate_min: 2,
        delegate_max: 5,
        delegate_cur: 4,
    };
    assert_eq!(ConflictResponse::read(&mut Reader::new(body)).unwrap(), Some(foo));
}

/// Records its arguments, and returns a fixed decision.
struct RecordingPolicy(bool, Mutex<Vec<(String, Status, bool)>>);
impl RecordingPolicy {
    fn decide(&self, member: &crate::serf::Member, claimant: &Address, default: bool) -> bool {
        assert_eq!(claimant, &Address::new(&OTHER.0, OTHER.1));
        self.1.lock().unwrap().push((format!("{}", member.name), member.status, default));
        self.0
    }
}

#[test]
fn conflict_policy_sees_all_conflicts_and_decides_about_own_name() {
    for (default, ours) in [(true, false), (false, true)] {
        let recorded = Arc::new(RecordingPolicy(ours, Mutex::default()));
        let mut config = Config { enable_name_conflict_resolution: default, ..config() };
        let policy = recorded.clone();
        config.policies.conflict =
            Some(Arc::new(move |member, other, default| policy.decide(member, other, default)));
        let mut bench = Bench::with(config);
        bench.alive("foo");
        assert_eq!(bench.claimed().is_some(), ours);
        bench.claim("foo");
        assert_eq!(bench.posts(), [], "that is up to foo");
        assert_eq!(bench.broadcasts(), [[0; 0]; 0], "that is up to foo");
        let reported = recorded.1.lock().unwrap().clone();
        assert_eq!(reported, [("me", default), ("foo", default)].map(|(n, d)| (n.into(), Status::Alive, d)));
        assert_eq!(bench.node.stats().conflicts, 2);
    }
}
