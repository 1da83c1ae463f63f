//! Property tests of a single node: random messages and commands in random order.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{CommandId, Delegate, Name};
use crate::wire::encrypt::Key;
use crate::wire::list::List;
use crate::wire::serf::{self, KeyRequest, MessageKind, PushPull, RelayHeader, UdpAddr};
use alloc::vec;
use proptest::collection::vec as many;
use proptest::prelude::*;

use super::name_conflicts::known;
use super::queries::{answer_to, encode, read_query, wire};
use super::{Bench, config, event, message, query};
use crate::serf::MemberEventKind::{self, Failed, Join, Leave, Reap, Update};
use crate::serf::lamport::TRUSTED_MAX;
use crate::serf::{Command, Event, NodeState, Outcome, Query, QueryKey, QueryReply, Status};

/// Few names and times, so that messages affect each other.
const NAMES: [&str; 4] = ["me", "foo", "bar", ""];

#[derive(Debug, Clone)]
enum Action {
    Alive(usize),
    Dead(usize, usize),
    Join(usize, u64),
    Leave(usize, u64, bool),
    State(Vec<(usize, u64)>, Vec<usize>, u64),
    Event(u64),
    Query(u64),
    Bytes(Vec<u8>),
    StateBytes(Vec<u8>),
    Wait(u64),
    ForceLeave(usize, bool),
    OwnLeave,
    Ask(Vec<usize>, Option<usize>, bool, u64),
    Close(usize),
    QueryReply(usize, usize, bool, Vec<u8>),
    Vote(usize, usize, bool),
    Asked(u64, usize, Vec<u8>, u8),
    Respond(usize, usize),
    Relay(usize, Vec<u8>),
    /// Another node claims the name of the local node.
    Claim,
}

/// Names of user queries, of internal queries, and of an unknown internal query.
const QUERIES: [&str; 9] = [
    "load",
    "",
    "_serf_ping",
    "_serf_conflict",
    "_serf_install-key",
    "_serf_use-key",
    "_serf_remove-key",
    "_serf_list-keys",
    "_serf_x",
];
/// Expressions of tag filters.
const EXPRESSIONS: [&str; 4] = ["", "^$", "x", "("];

fn any_action() -> impl Strategy<Value = Action> {
    let name = || 0..NAMES.len();
    let time = || prop_oneof![8 => 0..12_u64, 1 => Just(u64::MAX), 1 => Just(TRUSTED_MAX)];
    prop_oneof![
        4 => name().prop_map(Action::Alive),
        3 => (name(), name()).prop_map(|(name, from)| Action::Dead(name, from)),
        3 => (name(), time()).prop_map(|(name, time)| Action::Join(name, time)),
        4 => (name(), time(), any::<bool>()).prop_map(|(n, t, prune)| Action::Leave(n, t, prune)),
        2 => (many((name(), time()), 0..4), many(name(), 0..3), time())
            .prop_map(|(times, left, clock)| Action::State(times, left, clock)),
        1 => time().prop_map(Action::Event),
        1 => time().prop_map(Action::Query),
        1 => many(any::<u8>(), 0..40).prop_map(Action::Bytes),
        1 => many(any::<u8>(), 0..40).prop_map(Action::StateBytes),
        3 => (0..20_u64).prop_map(Action::Wait),
        1 => (name(), any::<bool>()).prop_map(|(name, prune)| Action::ForceLeave(name, prune)),
        1 => Just(Action::OwnLeave),
        3 => (many(name(), 0..3), proptest::option::of(0..EXPRESSIONS.len()), any::<bool>(), 0..9_u64)
            .prop_map(|(nodes, tag, ack, seconds)| Action::Ask(nodes, tag, ack, seconds)),
        1 => (0..4_usize).prop_map(Action::Close),
        5 => (0..4_usize, name(), any::<bool>(), many(any::<u8>(), 0..9))
            .prop_map(|(which, from, ack, payload)| Action::QueryReply(which, from, ack, payload)),
        2 => (0..4_usize, name(), any::<bool>()).prop_map(|(w, from, ours)| Action::Vote(w, from, ours)),
        4 => (time(), 0..QUERIES.len(), payload(), 0..4_u8)
            .prop_map(|(time, name, payload, relays)| Action::Asked(time, name, payload, relays)),
        3 => (0..4_usize, prop_oneof![0..9_usize, 900..1100_usize])
            .prop_map(|(which, len)| Action::Respond(which, len)),
        1 => (name(), many(any::<u8>(), 0..20)).prop_map(|(to, inner)| Action::Relay(to, inner)),
        1 => Just(Action::Claim),
    ]
}

/// Payloads of queries: valid and invalid keys, noise, and names.
fn payload() -> impl Strategy<Value = Vec<u8>> {
    let key = |(byte, len): (u8, usize)| {
        let key = vec![byte; len];
        message(MessageKind::KeyRequest, |w| KeyRequest { key: Some(key.as_slice().into()) }.write(w))
    };
    prop_oneof![
        2 => (0..3_u8, prop_oneof![Just(16_usize), Just(32), 0..40_usize]).prop_map(key),
        1 => many(any::<u8>(), 0..9),
        1 => (0..NAMES.len()).prop_map(|name| NAMES[name].as_bytes().to_vec()),
    ]
}

/// The queries that the node has sent and received.
#[derive(Default)]
struct Talk {
    asked: u64,
    /// Sent queries, as they were gossiped.
    sent: Vec<Vec<u8>>,
    /// Pending queries, with the replies to each: the sender, and whether it was an ack.
    open: BTreeMap<CommandId, Vec<(Name, bool)>>,
    /// Received queries.
    received: Vec<QueryKey>,
}

impl Talk {
    /// Checks that replies belong to a pending query, that none is reported twice, and that each query ends once.
    fn listen(&mut self, bench: &mut Bench, event: &Event) {
        match event {
            Event::Done { id, outcome: Outcome::QueryStarted { .. } } => {
                assert!(self.open.insert(*id, Vec::new()).is_none());
            }
            Event::QueryReply { id, answer } => {
                let news = match answer {
                    QueryReply::Ack { from } => (from.clone(), true),
                    QueryReply::Response { from, .. } => (from.clone(), false),
                };
                let known = self.open.get_mut(id).unwrap();
                assert!(!known.contains(&news), "{news:?} again");
                known.push(news);
            }
            Event::QueryEnded { id, .. } => {
                assert!(self.open.remove(id).is_some());
            }
            Event::Query(query) => {
                assert!(!query.name.as_bytes().starts_with(b"_serf_"));
                self.received.push(query.key);
            }
            Event::KeysChanged { key, keys } => {
                assert_eq!(bench.node.gossip().keyring().keys().len(), keys.len());
                bench.command(Command::KeysStored { key: *key, result: Ok(()) });
            }
            _ => {}
        }
    }

    fn ask(&mut self, bench: &mut Bench, query: Query) {
        self.asked += 1;
        bench.broadcasts();
        bench.command(Command::Query { id: CommandId(1000 + self.asked), query });
        self.sent.extend(bench.broadcasts().into_iter().filter(|message| message[0] == 4));
    }

    /// Returns one of the latest queries.
    fn recent(&self, which: usize) -> Option<Vec<u8>> {
        self.sent.iter().rev().nth(which).cloned()
    }
}

fn apply_action(bench: &mut Bench, talk: &mut Talk, what: &Action) {
    match what {
        Action::Ask(nodes, tag, ack, seconds) => {
            let mut query = Query::new("q").to_nodes(nodes.iter().map(|name| NAMES[*name]));
            query.timeout = Some(Duration::from_secs(*seconds));
            query.ack = *ack;
            query.tags = tag.iter().map(|tag| ("tag".into(), EXPRESSIONS[*tag].into())).collect();
            talk.ask(bench, query);
        }
        Action::Close(which) => {
            let id = CommandId(1000 + talk.asked.saturating_sub(*which as u64));
            bench.command(Command::CloseQuery { id });
        }
        Action::QueryReply(which, from, ack, payload) => {
            let Some(query) = talk.recent(*which) else { return };
            let answer = answer_to(&read_query(&query), NAMES[*from], u32::from(*ack), Some(payload));
            bench.datagram(&[&[8], &*answer].concat());
        }
        Action::Vote(which, from, ours) => {
            let Some(query) = talk.recent(*which) else { return };
            let addr = if *ours { [10, 0, 0, 1] } else { [10, 6, 6, 6] };
            let payload = known((addr, 7946));
            let answer = answer_to(&read_query(&query), NAMES[*from], 0, Some(&payload));
            bench.datagram(&[&[8], &*answer].concat());
        }
        Action::Asked(time, name, payload, relay_factor) => {
            let (name, payload) = (QUERIES[*name].as_bytes(), Some(payload.as_slice().into()));
            let flags = u32::from(*relay_factor) % 2;
            let query =
                serf::Query { name, payload, flags, relay_factor: *relay_factor, ..wire(*time % 1000) };
            assert_forwarded_once(bench, &encode(&query));
        }
        Action::Respond(which, len) => {
            let Some(key) = talk.received.iter().rev().nth(*which).copied() else { return };
            bench.command(Command::Respond { id: CommandId(4), key, payload: vec![7; *len] });
        }
        Action::Relay(to, inner) => {
            let header = RelayHeader {
                addr: UdpAddr { ip: (&[10, 0, 0, 2][..]).into(), port: 7946, zone: b"" },
                dest_name: NAMES[*to].as_bytes(),
            };
            let mut bytes = message(MessageKind::Relay, |w| header.write(w));
            bytes.extend_from_slice(inner);
            bench.message(&bytes);
        }
        Action::Claim => talk.sent.extend(bench.claimed()),
        Action::Alive(name) => bench.alive(NAMES[*name]),
        Action::Dead(name, from) => bench.dead(NAMES[*name], NAMES[*from]),
        Action::Join(name, time) => assert_forwarded_once(bench, &super::join(NAMES[*name], *time)),
        Action::Leave(name, time, prune) => {
            assert_forwarded_once(bench, &super::leave(NAMES[*name], *time, *prune));
        }
        Action::State(times, left, clock) => {
            let times: Vec<(&[u8], u64)> = times.iter().map(|(n, t)| (NAMES[*n].as_bytes(), *t)).collect();
            let left: Vec<&[u8]> = left.iter().map(|n| NAMES[*n].as_bytes()).collect();
            let state = PushPull {
                ltime: *clock,
                status_ltimes: List::of(&times),
                left_members: List::of(&left),
                ..PushPull::default()
            };
            bench.merge(&state, true);
        }
        Action::Event(time) => assert_forwarded_once(bench, &event(*time, "e", None)),
        Action::Query(time) => assert_forwarded_once(bench, &query(*time, 1, 0)),
        Action::Bytes(bytes) => {
            bench.message(bytes);
            bench.datagram(bytes);
        }
        Action::StateBytes(bytes) => {
            let bytes = [&[2][..], bytes].concat();
            bench.merge_bytes(&bytes, false, false);
        }
        Action::Wait(seconds) => bench.wait(Duration::from_secs(*seconds)),
        Action::ForceLeave(name, prune) => {
            let name = Name::from(NAMES[*name]);
            bench.command(Command::ForceLeave { id: CommandId(1), name, prune: *prune });
        }
        Action::OwnLeave => bench.command(Command::Leave { id: CommandId(2) }),
    }
}

/// Delivers a message repeatedly. It must be rebroadcast only once, or it would circulate forever. A prune
/// may be rebroadcast twice, because the node removes the member and keeps no record of the first one.
fn assert_forwarded_once(bench: &mut Bench, bytes: &[u8]) {
    let is_prune = bytes[0] == 0 && bytes.ends_with(b"\xa5Prune\xc3");
    bench.message(bytes);
    if is_prune {
        bench.message(bytes);
    }
    assert!(!bench.message(bytes), "{bytes:02x?}");
}

/// Updates the statuses that a subscriber derives from member events alone.
fn listen(believed: &mut BTreeMap<String, Status>, kind: MemberEventKind, name: &str) {
    let before = believed.get(name).copied();
    let after = match (kind, before) {
        (Join, None | Some(Status::Left | Status::Failed)) => Some(Status::Alive),
        (Leave, Some(Status::Alive | Status::Failed)) => Some(Status::Left),
        (Failed, Some(Status::Alive)) => Some(Status::Failed),
        (Update, Some(Status::Alive)) => Some(Status::Alive),
        (Reap, Some(Status::Left | Status::Failed)) => None,
        _ => panic!("{kind} of {name:?}, who was {before:?}"),
    };
    match after {
        Some(status) => believed.insert(name.into(), status),
        None => believed.remove(name),
    };
}

fn play(actions: &[Action]) {
    let mut config = config();
    config.reap_interval = Duration::from_secs(1);
    config.reconnect_interval = Duration::from_secs(1);
    config.reconnect_timeout = Duration::from_secs(15);
    config.tombstone_timeout = Duration::from_secs(25);
    config.recent_intent_timeout = Duration::from_secs(10);
    config.gossip.keys = vec![Key::new(&[1; 16]).unwrap()];
    config.gossip.verify_incoming = false;
    config.gossip.verify_outgoing = false;
    config.store_keys = actions.len().is_multiple_of(2);
    let mut bench = Bench::with(config);
    let mut believed = BTreeMap::new();
    let mut talk = Talk::default();
    let mut clocks = (0, 0, 0);
    for what in actions {
        apply_action(&mut bench, &mut talk, what);
        clocks = check_invariants(&mut bench, clocks, &mut believed, &mut talk);
        if bench.node.state() == NodeState::Shutdown {
            // The node has lost its name.
            assert!(talk.open.is_empty() && bench.next_due().is_none());
            return;
        }
    }
    // Without further input, the node becomes idle.
    bench.command(Command::Leave { id: CommandId(3) });
    bench.wait(Duration::from_secs(3600));
    bench.broadcasts();
    for event in bench.events() {
        talk.listen(&mut bench, &event);
    }
    assert!(talk.open.is_empty() && !bench.node.layer().has_broadcasts());
    assert!(bench.node.gossip().keyring().primary().is_some());
    assert!(matches!(bench.node.state(), NodeState::Left | NodeState::Shutdown));
}

fn check_invariants(
    bench: &mut Bench,
    clocks: (u64, u64, u64),
    believed: &mut BTreeMap<String, Status>,
    talk: &mut Talk,
) -> (u64, u64, u64) {
    // Clocks never go back, and no status time is ahead of them.
    let v = bench.node.gauges();
    let now = (v.member_time, v.event_time, v.query_time);
    assert!(now.0 >= clocks.0 && now.1 >= clocks.1 && now.2 >= clocks.2);
    assert!(bench.node.layer().members().table().iter().all(|r| r.status_ltime() <= v.member_time));

    // The counts are correct, and the list is sorted.
    let members = bench.node.members();
    let count = |status| members.iter().filter(|m| m.status == status).count();
    assert_eq!((v.members, v.failed, v.left), (members.len(), count(Status::Failed), count(Status::Left)));
    assert!(members.is_sorted_by(|a, b| a.name < b.name));
    assert!(members.iter().all(|m| bench.node.member(m.name.as_bytes()).as_ref() == Some(m)));

    // The local node is listed. It is alive until it leaves or shuts down.
    let me = bench.node.local_member().map(|me| me.status);
    assert!(me == Some(Status::Alive) || bench.node.state() != NodeState::Alive);

    // A subscriber that only receives events derives the same statuses. There is no event for `Leaving`.
    for event in bench.events() {
        talk.listen(bench, &event);
        if let Event::Member(event) = event {
            listen(believed, event.kind, &alloc::format!("{}", event.members[0].name));
        }
    }
    for member in members.iter() {
        let status = if member.status == Status::Leaving { Status::Alive } else { member.status };
        assert_eq!(believed.get(&alloc::format!("{}", member.name)), Some(&status));
    }
    assert_eq!(believed.len(), members.len());

    // Only failed and left members have a `gone_since` time, and all of them have one.
    for record in bench.node.layer().members().table().iter() {
        let is_gone = matches!(record.status(), Status::Failed | Status::Left);
        assert_eq!(record.gone_since().is_some(), is_gone, "{record:?}");
    }
    // Only leaving members wait to be pruned.
    assert!(
        bench
            .node
            .layer()
            .members()
            .table()
            .iter()
            .all(|record| !record.awaits_prune() || record.status() == Status::Leaving)
    );
    now
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn invariants_hold_after_random_input(actions in many(any_action(), 1..60)) {
        play(&actions);
    }
}

#[test]
fn node_is_send() {
    fn assert_send<T: Send>(_: &T) {}
    assert_send(&Bench::new().node);
}
