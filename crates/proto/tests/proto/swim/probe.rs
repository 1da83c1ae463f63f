//! Failure detection: direct, indirect and stream probes, and the health of the local node.

use std::time::Duration;

use serfdom_proto::swim::{
    Address, Command, Config, Event, Failure, Name, Outcome, Peer, State, StreamAction, StreamEvent, Topic,
};

use crate::swim::net::address;
use crate::swim::rig::{
    Decoded, NodeClaim, Notified, Reply, Rig, ack, compound, indirect_ping, nack, ping, push_pull,
    read_stream, rig_config, suspect, unknown_peer,
};

const TICK: Duration = Duration::from_secs(1);

fn config() -> Config {
    Config { push_pull_interval: Duration::ZERO, ..rig_config() }
}

impl Rig {
    /// Advances to the next probe. Returns the sequence number of its ping and the name of its target.
    pub(crate) fn next_probe(&mut self) -> (u32, String) {
        self.sent.clear();
        for _ in 0..10_000 {
            let ping = self.sent.iter().find_map(|(_, decoded)| match &decoded[0] {
                Decoded::Ping { seq, node, .. } => Some((*seq, node.clone())),
                _ => None,
            });
            if let Some(ping) = ping {
                return ping;
            }
            let due = self.due().expect("probing goes on");
            self.pass(due.since(self.now));
        }
        panic!("no probe");
    }

    fn asked(&self, want: impl Fn(&Decoded) -> bool) -> Vec<(Address, Decoded)> {
        let all =
            self.sent.iter().flat_map(|(to, decoded)| decoded.iter().map(move |s| (to.clone(), s.clone())));
        all.filter(|(_, s)| want(s)).collect()
    }

    fn relays(&self) -> Vec<(Address, Decoded)> {
        self.asked(|s| matches!(s, Decoded::IndirectPing { .. }))
    }
}

#[test]
fn ack_keeps_member_alive_and_reports_round_trip_time() {
    let mut rig = Rig::among(2, config());
    rig.receive(&suspect("me", 1, "x"));
    rig.quiet();
    assert_eq!(rig.gossip.health(), 1);
    let (seq, node) = rig.next_probe();
    assert_eq!(node, "n2");
    let Decoded::Ping { ref source, .. } = rig.sent.last().unwrap().1[0] else { panic!() };
    let Address { host, port } = address(1);
    assert_eq!(source.as_ref(), Some(&(host.as_bytes().to_vec(), port, "me".into())));
    rig.millis(30);
    rig.receive_from(&address(2), &ack(seq, Some(b"where")));
    assert_eq!((rig.state("n2"), rig.gossip.health()), (State::Alive, 0));
    let pong = Notified::Pong("n2".into(), Duration::from_millis(30), b"where".to_vec());
    assert_eq!(rig.above.notifications(), std::slice::from_ref(&pong));
    let stats = rig.gossip.stats();
    assert_eq!((stats.probe_time.count(), stats.probe_time.sum()), (1, Duration::from_millis(30)));
    // A repeated ack and one with an unknown number are ignored.
    rig.receive_from(&address(2), &ack(seq, Some(b"where")));
    rig.receive_from(&address(2), &ack(seq.wrapping_add(5), None));
    assert_eq!((rig.above.notifications(), rig.gossip.health()), (vec![], 0));
    rig.millis(5000);
    assert_eq!(rig.notices(Topic::Limit), Vec::<String>::new());
}

/// Serf computes its coordinates from these times.
#[test]
fn round_trip_time_is_reported_if_probe_timeout_exceeds_interval() {
    let config = Config { probe_timeout: Duration::from_secs(3), ..config() };
    let mut rig = Rig::among(2, config);
    let (seq, _) = rig.next_probe();
    rig.millis(700);
    rig.receive(&ack(seq, None));
    assert_eq!(rig.above.notifications(), [Notified::Pong("n2".into(), Duration::from_millis(700), vec![])]);
}

/// After a pause, the driver reads waiting datagrams before it checks deadlines. An old ack then looks like a
/// new one, and its round-trip time is meaningless.
#[test]
fn late_ack_keeps_member_alive_without_round_trip_time() {
    let mut rig = Rig::among(2, config());
    let (seq, _) = rig.next_probe();
    rig.now += Duration::from_secs(40);
    rig.receive(&ack(seq, None));
    assert_eq!((rig.above.notifications(), rig.state("n2")), (vec![], State::Alive));
    rig.millis(100);
    assert_eq!(rig.state("n2"), State::Alive);
}

#[test]
fn silent_member_is_probed_through_relays_and_then_suspected() {
    let mut rig = Rig::among(6, config());
    let (seq, node) = rig.next_probe();
    let target = rig.member(&node).addr.clone();
    rig.millis(499);
    assert_eq!(rig.relays(), []);
    rig.millis(1);
    let relays = rig.relays();
    assert_eq!(relays.len(), 3);
    for (to, decoded) in &relays {
        assert!(*to != target && *to != address(1));
        let want = Decoded::IndirectPing {
            seq,
            node: node.clone(),
            target: target.host.as_bytes().to_vec(),
            port: target.port,
            nack: true,
        };
        assert_eq!(decoded, &want);
    }
    rig.millis(499);
    assert_eq!(rig.state(&node), State::Alive);
    rig.millis(1);
    assert_eq!((rig.state(&node), rig.member(&node).incarnation), (State::Suspect, 1));
    let from_me = |s: &Decoded| matches!(s, Decoded::Suspect { from, .. } if from == "me");
    assert!(rig.sent.iter().flat_map(|(_, decoded)| decoded).any(from_me));
    let stats = rig.gossip.stats();
    assert_eq!(
        (stats.failed_probes, stats.probe_time.count(), stats.probe_time.sum()),
        (1, 1, Duration::from_secs(1))
    );
}

#[test]
fn only_alive_members_are_used_as_relays() {
    let mut rig = Rig::among(6, config());
    let (_, node) = rig.next_probe();
    let others: Vec<String> = (2..7).map(|i| format!("n{i}")).filter(|n| *n != node).collect();
    rig.receive(&suspect(&others[0], 1, "x"));
    rig.receive(&crate::swim::rig::dead(&others[1], 1, "x"));
    rig.forget();
    rig.millis(500);
    let mut asked: Vec<Address> = rig.relays().into_iter().map(|(to, _)| to).collect();
    asked.sort();
    let want: Vec<Address> = others[2..].iter().map(|n| rig.member(n).addr.clone()).take(3).collect();
    assert_eq!(asked, want);
}

#[test]
fn ping_to_suspected_member_carries_the_suspicion() {
    let mut rig = Rig::among(2, config());
    rig.receive(&suspect("n2", 1, "x"));
    rig.quiet();
    rig.next_probe();
    let (to, decoded) = rig.sent.last().unwrap();
    assert_eq!(to, &address(2));
    assert!(matches!(&decoded[0], Decoded::Ping { node, .. } if node == "n2"));
    assert_eq!(decoded[1..], [Decoded::Suspect { inc: 1, node: "n2".into(), from: "me".into() }]);
    let datagram = rig.raw.last().unwrap().bytes.clone();
    assert_eq!(datagram[0], 12, "with a checksum, its record being at hand");
    // The suspected member receives this datagram and refutes the suspicion.
    let mut config = config();
    (config.name, config.advertise) = ("n2".into(), address(2));
    let mut other = Rig::with(config);
    other.quiet();
    other.receive_from(&address(1), &datagram);
    let (_, answer) = other.sent.last().unwrap();
    assert!(matches!(&answer[0], Decoded::Ack { .. }));
    assert_eq!(other.gossip.queued(), 1);
    assert!(matches!(&other.queued()[..], [Decoded::Alive { inc: 2, node, .. }] if node == "n2"));
}

#[test]
fn local_health_worsens_only_if_no_nack_comes() {
    for (nacks, worse) in [(3, 0), (1, 0), (0, 1)] {
        let mut rig = Rig::among(6, config());
        let (seq, _) = rig.next_probe();
        rig.millis(500);
        let relays = rig.relays();
        for (relay, _) in &relays[..nacks] {
            rig.receive_from(relay, &nack(seq));
        }
        rig.receive(&nack(seq.wrapping_add(1000)));
        rig.millis(500);
        assert_eq!(rig.gossip.health(), worse, "{nacks} nacks");
    }
}

/// Each point of the health score extends a probe by one interval.
#[test]
fn bad_local_health_extends_probes() {
    let mut rig = Rig::among(3, config());
    rig.receive(&suspect("me", 1, "x"));
    assert_eq!(rig.gossip.health(), 1);
    rig.quiet();
    let (_, node) = rig.next_probe();
    rig.millis(500);
    assert_eq!(rig.relays().len(), 1, "the direct time is not stretched");
    rig.millis(1499);
    assert_eq!(rig.state(&node), State::Alive);
    rig.millis(1);
    assert_eq!(rig.state(&node), State::Suspect);
    assert!(rig.gossip.stats().degraded_probes >= 1);
}

#[test]
fn failed_probe_without_nack_support_costs_one_health_point() {
    let mut rig = Rig::with(config());
    for i in 2..6 {
        rig.receive(&NodeClaim::of(i, 1).versions(&[1, 3, 2, 0, 0, 0]).message());
    }
    rig.quiet();
    rig.next_probe();
    rig.millis(500);
    assert!(matches!(rig.relays()[0].1, Decoded::IndirectPing { nack: false, .. }));
    rig.millis(500);
    assert_eq!(rig.gossip.health(), 1);
}

#[test]
fn ack_after_nack_keeps_member_alive() {
    let mut rig = Rig::among(6, config());
    let (seq, node) = rig.next_probe();
    rig.millis(500);
    let relay = rig.relays()[0].0.clone();
    rig.receive_from(&relay, &nack(seq));
    rig.receive_from(&relay, &ack(seq, None));
    rig.millis(600);
    assert_eq!((rig.state(&node), rig.gossip.health()), (State::Alive, 0));
    assert_eq!(rig.above.notifications(), [], "no round trip is notifications of a relayed answer");
}

/// The suspicion is recorded before the next probe starts, even if the node is behind schedule.
#[test]
fn late_ping_carries_suspicion_from_previous_probe() {
    let mut followed = 0;
    for warm_up in 0..10 {
        let mut rig = Rig::among(2, config());
        for _ in 0..warm_up {
            let (seq, _) = rig.next_probe();
            rig.receive(&ack(seq, None));
        }
        rig.forget();
        // A probe starts late, so that it is still running when the next one is due.
        while !rig.sent.iter().any(|(_, decoded)| matches!(decoded[0], Decoded::Ping { .. })) {
            rig.jump(TICK * 13 / 10);
        }
        rig.forget();
        rig.pass(TICK);
        for (_, decoded) in rig.sent.iter().filter(|(_, decoded)| matches!(decoded[0], Decoded::Ping { .. }))
        {
            followed += 1;
            assert!(matches!(decoded[1..], [Decoded::Suspect { .. }]), "{decoded:?}");
        }
    }
    assert!(followed > 0);
}

#[test]
fn member_that_answers_on_stream_stays_alive() {
    let mut rig = Rig::among(2, config());
    rig.receive(&suspect("me", 1, "x"));
    rig.quiet();
    let (seq, _) = rig.next_probe();
    rig.forget();
    rig.millis(500);
    let [(id, to)] = &rig.dialled()[..] else { panic!("no stream") };
    let (id, to) = (*id, to.clone());
    assert_eq!(to, address(2));
    rig.stream(id, StreamEvent::Connected);
    let asked = rig.written(id).unwrap();
    let Reply::Ping(decoded) = read_stream(&asked, b"", &[], true) else { panic!("no ping") };
    let source = (address(1).host.as_bytes().to_vec(), 7946, "me".to_string());
    assert_eq!(decoded, Decoded::Ping { seq, node: "n2".into(), source: Some(source) }, "the same ping");
    rig.stream(id, StreamEvent::Written);
    rig.stream(id, StreamEvent::Data(&ack(seq, None)));
    assert!(rig.is_closed(id));
    // The health score of 1 extends the probe to 2 s. The ack then improves the health.
    rig.millis(1500);
    assert_eq!((rig.state("n2"), rig.gossip.health()), (State::Alive, 0));
    assert!(rig.notices(Topic::Probe)[0].contains("UDP probes failed"));
    assert_eq!(rig.above.notifications(), []);
}

#[test]
fn invalid_stream_replies_count_as_no_answer() {
    let reply = |seq: u32, kind: usize| match kind {
        0 => ack(seq + 1, None),
        1 => push_pull(false, &[], b""),
        2 => vec![99],
        _ => vec![],
    };
    for kind in 0..5 {
        let mut rig = Rig::among(2, config());
        let (seq, _) = rig.next_probe();
        rig.forget();
        rig.millis(500);
        let (id, _) = rig.dialled()[0];
        if kind == 4 {
            rig.stream(id, StreamEvent::Failed("refused".into()));
        } else {
            rig.stream(id, StreamEvent::Connected);
            rig.stream(id, StreamEvent::Data(&reply(seq, kind)));
            rig.stream(id, StreamEvent::Ended);
            assert!(rig.is_closed(id));
        }
        assert_eq!(rig.state("n2"), State::Alive, "until the deadline");
        rig.millis(500);
        assert_eq!(rig.state("n2"), State::Suspect, "{kind}");
        assert_eq!(rig.gossip.stats().slow_streams, 0);
    }
}

#[test]
fn refused_connection_starts_indirect_probes_at_once() {
    let mut rig = Rig::among(5, Config { observers: 6, ..config() });
    let (_, node) = rig.next_probe();
    let target = rig.member(&node).addr.clone();
    rig.forget();
    rig.millis(50);
    let stream = rig.dialled().into_iter().find(|(_, to)| *to == target).expect("a dial").0;
    assert_eq!(rig.relays(), []);
    rig.stream(stream, StreamEvent::Refused("connection refused".into()));
    assert_eq!(rig.relays().len(), 3);
    rig.millis(500);
    assert_eq!(rig.relays().len(), 3, "once");
}

#[test]
fn hung_stream_is_closed_at_end_of_probe() {
    let mut rig = Rig::among(2, config());
    rig.next_probe();
    rig.forget();
    rig.millis(500);
    let (id, _) = rig.dialled()[0];
    rig.millis(500);
    assert!(rig.is_closed(id));
    assert_eq!(rig.actions.last(), Some(&(id, StreamAction::Abort)));
    assert_eq!(rig.state("n2"), State::Suspect);
}

#[test]
fn stream_ping_is_not_sent_if_disabled_or_unsupported() {
    let off = Config { disable_stream_pings: true, ..config() };
    let exempt = Config { stream_ping_exempt: vec!["n2".into()], ..config() };
    for (config, versions) in
        [(off, [1, 5, 2, 0, 0, 0]), (exempt, [1, 5, 2, 0, 0, 0]), (config(), [1, 2, 2, 0, 0, 0])]
    {
        let mut rig = Rig::with(config);
        rig.receive(&NodeClaim::of(2, 1).versions(&versions).message());
        rig.quiet();
        rig.next_probe();
        rig.millis(1000);
        assert_eq!(rig.dialled(), []);
        assert_eq!(rig.state("n2"), State::Suspect);
    }
}

#[test]
fn ping_command_returns_round_trip_time_or_failure() {
    let mut rig = Rig::among(2, config());
    let peer = rig.peer(2);
    let id = rig.command(|id| Command::Ping { id, peer });
    let Decoded::Ping { seq, .. } = rig.sent[0].1[0] else { panic!() };
    rig.millis(7);
    rig.receive(&ack(seq, None));
    assert_eq!(rig.outcome(id), Some(Outcome::Pong(Duration::from_millis(7))));
    assert_eq!(rig.above.notifications(), [], "the delegate gets no notification");
    let peer = Peer { addr: address(2), name: Some("wrong".into()) };
    let id = rig.command(|id| Command::Ping { id, peer });
    rig.millis(499);
    assert_eq!(rig.outcome(id), None);
    rig.millis(1);
    assert_eq!(rig.outcome(id), Some(Outcome::Failed(Failure::NoResponse)));
    assert_eq!(rig.gossip.health(), 0);
}

/// A random first number is hard to guess for an attacker.
#[test]
fn sequence_numbers_increase_from_random_start() {
    let mut rig = Rig::among(2, config());
    let (first, _) = rig.next_probe();
    rig.receive(&ack(first, None));
    let (second, _) = rig.next_probe();
    assert_eq!(second, first.wrapping_add(1));
    assert!(first > 1000);
}

#[test]
fn unanswered_indirect_pings_are_forgotten() {
    let mut rig = Rig::among(5, Config { probe_interval: Duration::ZERO, ..config() });
    let (asker, target) = (unknown_peer(), address(5));
    for seq in 0..50 {
        rig.receive(&indirect_ping(seq, (&target, "n5"), Some((&asker, "asker")), seq % 2 == 0));
    }
    assert!(rig.due().is_some());
    rig.forget();
    rig.millis(500);
    assert_eq!(rig.sent.len(), 25, "a nack for each that was wanted");
    assert_eq!(rig.due(), None, "nothing is waited for any more");
}

#[test]
fn each_ping_for_local_node_is_answered() {
    let mut rig = Rig::new();
    rig.quiet();
    let pings: Vec<_> = (1..4).map(|seq| ping(seq, if seq == 2 { "" } else { "me" }, None)).collect();
    rig.receive(&compound(&pings));
    let acks = (1..4).rev().map(|seq| Decoded::Ack { seq, payload: None }).collect();
    assert_eq!(rig.sent, [(unknown_peer(), acks)]);
    rig.forget();
    rig.receive(&ping(9, "you", None));
    assert!(rig.sent.is_empty());
    assert!(rig.notices(Topic::BadPacket)[0].contains("unexpected node 'you'"));
}

#[test]
fn ack_goes_to_named_source_and_carries_payload() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.above.layer().payload = Some(b"here".to_vec());
    let named = Address::new(&[10, 7, 7, 7], 99);
    rig.receive(&ping(1, "me", Some((&named, "x"))));
    let payload = Some(b"here".to_vec());
    assert_eq!(rig.sent, [(named, vec![Decoded::Ack { seq: 1, payload }])]);
    rig.forget();
    rig.receive(&ping(2, "me", Some((&Address::new(&[1, 2, 3], 99), "x"))));
    assert!(rig.sent.is_empty(), "three bytes are no address");
    // An incomplete source is ignored. The ack goes to the sender.
    rig.receive(&ping(3, "me", Some((&Address::new(&[10, 7, 7, 7], 0), "x"))));
    rig.receive(&ping(4, "me", Some((&Address::new(&[], 99), "x"))));
    assert!(rig.sent.len() == 2 && rig.sent.iter().all(|(to, _)| *to == unknown_peer()));
}

#[test]
fn indirect_ping_and_its_ack_are_relayed() {
    let mut rig = Rig::new();
    rig.quiet();
    let (asker, target) = (Address::new(&[10, 0, 0, 8], 800), Address::new(&[10, 0, 0, 9], 900));
    rig.receive_from(&asker, &indirect_ping(77, (&target, "them"), None, true));
    let (to, decoded) = rig.sent[0].clone();
    assert_eq!(to, target);
    let [Decoded::Ping { seq, ref node, source: Some((_, _, ref source)) }] = decoded[..] else {
        panic!("{decoded:?}")
    };
    assert_eq!((node.as_str(), source.as_str()), ("them", "me"));
    assert_ne!(seq, 77, "a number of our own");
    rig.forget();
    rig.receive_from(&target, &ack(seq, Some(b"not passed on")));
    assert_eq!(rig.sent, [(asker.clone(), vec![Decoded::Ack { seq: 77, payload: None }])]);
    rig.forget();
    rig.millis(1000);
    assert!(rig.sent.is_empty(), "no nack after an ack");
    // Port 0 is replaced by the local port.
    rig.receive_from(&asker, &indirect_ping(78, (&Address::new(&[10, 0, 0, 9], 0), "them"), None, false));
    assert_eq!(rig.sent[0].0.port, 7946);
    rig.forget();
    rig.millis(1000);
    assert!(rig.sent.is_empty(), "no nack was wanted");
}

#[test]
fn ack_is_followed_by_gossip() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.receive(&NodeClaim::of(2, 1).message());
    rig.receive_from(&address(2), &ping(42, "", Some((&address(2), "n2"))));
    let decoded = &rig.sent.last().unwrap().1;
    assert!(matches!(decoded[..], [Decoded::Ack { seq: 42, .. }, Decoded::Alive { .. }]), "{decoded:?}");
}

#[test]
fn each_member_is_probed_once_in_each_cycle() {
    let mut rig = Rig::among(12, config());
    let mut rounds = Vec::new();
    // The first cycle may have started while the members joined.
    for _ in 0..11 {
        let (seq, _) = rig.next_probe();
        rig.receive(&ack(seq, None));
    }
    for _ in 0..2 {
        let mut round = Vec::new();
        for _ in 0..11 {
            let (seq, node) = rig.next_probe();
            rig.receive(&ack(seq, None));
            round.push(node);
        }
        rounds.push(round);
    }
    for round in &mut rounds {
        round.sort();
        round.dedup();
        assert_eq!(round.len(), 11);
    }
}

#[test]
fn target_may_leave_or_fail_during_its_probe() {
    let mut rig = Rig::among(3, config());
    let (seq, node) = rig.next_probe();
    rig.receive(&crate::swim::rig::dead(&node, 1, &node));
    rig.millis(1000);
    assert_eq!(rig.state(&node), State::Left, "not suspected");
    rig.receive(&ack(seq, None));
    // The target is forgotten after a while, and another member takes its slot.
    let mut config = config();
    config.gossip_to_the_dead = Duration::ZERO;
    let mut rig = Rig::among(2, config);
    for i in 2..40 {
        rig.next_probe();
        rig.receive(&crate::swim::rig::dead(&format!("n{i}"), 1, "x"));
        rig.millis(400);
        rig.receive(&NodeClaim::of(i + 1, 1).message());
        rig.millis(900);
    }
    assert!(rig.gossip.members().known() < 5);
}

/// The node neither answers senders without a name nor sends to peers without one.
#[test]
fn peers_without_names_are_rejected_if_configured() {
    let mut rig = Rig::with(Config { require_node_names: true, ..config() });
    let nameless = || Peer { addr: address(2), name: None };
    let id = rig.command(|id| Command::Ping { id, peer: nameless() });
    assert_eq!(rig.outcome(id), Some(Outcome::Failed(Failure::NameRequired)));
    let id = rig.command(|id| Command::SendReliable { id, to: nameless(), bytes: b"x".to_vec() });
    assert_eq!(rig.outcome(id), Some(Outcome::Failed(Failure::NameRequired)));
    rig.command(|_| Command::Send { to: nameless(), bytes: b"x".to_vec() });
    let id = rig.command(|id| Command::Join { id, peers: vec![nameless(); 100_000] });
    let Some(Outcome::Joined { contacted, failed }) = rig.outcome(id) else { panic!() };
    assert_eq!((contacted.len(), failed.len()), (0, 100_000));
    assert!(rig.sent.is_empty() && rig.actions.is_empty());
    rig.receive(&ping(3, "me", Some((&unknown_peer(), "stranger"))));
    assert_eq!(rig.raw.last().unwrap().node, Some(Name::from("stranger")));
    rig.forget();
    rig.receive(&ping(3, "me", None));
    assert!(rig.sent.is_empty());
    assert!(rig.events.iter().all(|e| !matches!(e, Event::Done { .. })));
}

#[test]
fn health_score_stays_below_its_limit() {
    let mut rig = Rig::new();
    (1..20).for_each(|incarnation| rig.receive(&suspect("me", incarnation, "x")));
    assert_eq!(rig.gossip.health(), rig.gossip.config().awareness_max_multiplier - 1);
}

#[test]
fn one_datagram_causes_at_most_255_acks() {
    let mut rig = Rig::among(2, rig_config());
    let pings: Vec<_> = (0..200).map(|seq| ping(seq, "me", Some((&address(2), "n2")))).collect();
    rig.forget();
    rig.receive(&compound(&[compound(&pings), compound(&pings)]));
    let decoded = rig.sent.iter().flat_map(|(_, decoded)| decoded);
    assert_eq!(decoded.filter(|message| matches!(message, Decoded::Ack { .. })).count(), 255);
}

/// The sequence numbers of the pings for a member.
fn pings_to(rig: &Rig, name: &str) -> Vec<u32> {
    let pings = rig.sent.iter().flat_map(|(_, decoded)| decoded);
    pings
        .filter_map(|ping| {
            if let Decoded::Ping { seq, node, .. } = ping
                && node == name
            {
                Some(*seq)
            } else {
                None
            }
        })
        .collect()
}

#[test]
fn late_ping_is_repeated_eight_times_and_the_suspicion_keeps_its_time() {
    let mut rig = Rig::among(5, Config { observers: 6, ..config() });
    let (_, node) = rig.next_probe();
    rig.forget();

    rig.millis(49);
    assert!(pings_to(&rig, &node).is_empty());
    rig.millis(950);
    assert_eq!(pings_to(&rig, &node).len(), 8);

    assert_eq!(rig.state(&node), State::Alive);
    rig.millis(1);
    assert_eq!(rig.state(&node), State::Suspect);
}

#[test]
fn ack_to_a_repeated_ping_ends_the_probe_without_a_round_trip_or_an_aborted_stream() {
    let mut rig = Rig::among(5, Config { observers: 6, ..config() });
    let (_, node) = rig.next_probe();
    rig.forget();
    rig.millis(50);
    let (stream, _) = rig.dialled()[0];

    rig.receive(&ack(pings_to(&rig, &node)[0], None));
    rig.millis(900);

    assert_eq!((pings_to(&rig, &node).len(), rig.relays().len()), (1, 0));
    assert_eq!(rig.above.notifications(), []);
    assert!(!rig.is_closed(stream));
}
