//! Crash detection by the observers of a member.

use std::time::Duration;

use serfdom_proto::swim::{Config, State, StreamEvent, StreamId};

use crate::swim::net::address;
use crate::swim::rig::{Decoded, NodeClaim, Rig, ack, rig_config, suspect};

/// Milliseconds after which a refused connection counts as evidence, unless the member has sent an ack.
const FIRST_WAIT: u64 = 50;

/// A node that observes the members `n2` to `n{n}`. If `ports_answer`, their stream ports have accepted
/// connections.
fn observer(n: usize, ports_answer: bool) -> Rig {
    let config = Config { observers: 6, push_pull_interval: Duration::ZERO, ..rig_config() };
    let mut rig = Rig::among(n, config);
    for _ in 0..200 {
        rig.millis(20);
        for seq in rig.sent.iter().flat_map(|(_, decoded)| decoded).filter_map(pinged).collect::<Vec<_>>() {
            rig.receive(&ack(seq, None));
        }
        for (id, _) in rig.dialled() {
            if ports_answer {
                rig.stream(id, StreamEvent::Connected);
                rig.stream(id, StreamEvent::Ended);
            } else {
                refuse(&mut rig, id);
            }
        }
        rig.forget();
    }
    rig.quiet();
    rig.forget();
    rig
}

fn pinged(decoded: &Decoded) -> Option<u32> {
    if let Decoded::Ping { seq, .. } = decoded { Some(*seq) } else { None }
}

/// Feeds a suspicion of `n2`, which starts a check. Returns the sequence number of its ping and the ID of its
/// stream.
fn suspected(rig: &mut Rig) -> (u32, StreamId) {
    rig.receive(&suspect("n2", 1, "n3"));
    let ping = rig.sent.iter().find(|(to, _)| *to == address(2)).expect("a ping");
    let seq = ping.1.iter().find_map(pinged).expect("a ping");
    let (id, _) = rig.dialled().into_iter().find(|(_, to)| *to == address(2)).expect("a dial");
    (seq, id)
}

/// Whether the node gossips a suspicion in its own name. Datagrams with pings are skipped, as a ping to a
/// suspected member also carries one.
fn has_confirmed(rig: &Rig) -> bool {
    let gossiped =
        rig.sent.iter().filter(|(_, decoded)| decoded.iter().all(|decoded| pinged(decoded).is_none()));
    let is_own = |decoded: &Decoded| matches!(decoded, Decoded::Suspect { from, .. } if from == "me");
    gossiped.flat_map(|(_, decoded)| decoded).any(is_own)
}

fn refuse(rig: &mut Rig, id: StreamId) {
    rig.stream(id, StreamEvent::Refused("connection refused".into()));
}

#[test]
fn refused_connection_and_other_suspicions_declare_member_dead() {
    let mut rig = observer(5, true);
    let (_, stream) = suspected(&mut rig);
    refuse(&mut rig, stream);
    rig.receive(&suspect("n2", 1, "n4"));
    assert_eq!(rig.state("n2"), State::Suspect, "it may still answer the ping");
    rig.millis(FIRST_WAIT);
    assert_eq!(rig.state("n2"), State::Dead);
}

#[test]
fn crashed_member_is_suspected_until_two_others_confirm() {
    let mut rig = observer(5, true);
    let (_, stream) = suspected(&mut rig);
    refuse(&mut rig, stream);
    rig.millis(2 * FIRST_WAIT);
    assert_eq!(rig.state("n2"), State::Suspect);
    rig.receive(&suspect("n2", 1, "n4"));
    rig.millis(0);
    assert_eq!(rig.state("n2"), State::Dead);
}

#[test]
fn refusal_is_no_evidence_if_the_port_never_answered() {
    let mut rig = observer(5, false);
    let (_, stream) = suspected(&mut rig);
    refuse(&mut rig, stream);
    rig.receive(&suspect("n2", 1, "n4"));
    rig.receive(&suspect("n2", 1, "n5"));
    rig.millis(3000);
    assert_eq!(rig.state("n2"), State::Suspect);
}

#[test]
fn refusal_is_no_evidence_if_the_member_answers_the_ping() {
    let mut rig = observer(5, true);
    let (seq, stream) = suspected(&mut rig);
    refuse(&mut rig, stream);
    rig.millis(FIRST_WAIT - 1);
    rig.receive(&ack(seq, None));
    rig.receive(&suspect("n2", 1, "n4"));
    rig.receive(&suspect("n2", 1, "n5"));
    rig.millis(900);
    assert_eq!(rig.state("n2"), State::Suspect);
}

#[test]
fn restarted_member_is_not_declared_dead_for_earlier_crash() {
    let mut rig = observer(5, true);
    let (_, stream) = suspected(&mut rig);
    refuse(&mut rig, stream);
    rig.receive(&NodeClaim::of(2, 2).message());
    rig.millis(FIRST_WAIT);
    assert_eq!(rig.state("n2"), State::Alive);
}

#[test]
fn silent_member_is_confirmed_after_four_pings() {
    let mut rig = observer(5, true);
    suspected(&mut rig);
    rig.forget();
    rig.millis(190);
    assert!(!has_confirmed(&rig));
    rig.millis(20);
    assert!(has_confirmed(&rig));
}

#[test]
fn member_with_a_listening_process_is_not_confirmed() {
    let mut rig = observer(5, true);
    let (_, stream) = suspected(&mut rig);
    rig.stream(stream, StreamEvent::Connected);
    rig.forget();
    rig.millis(600);
    assert!(!has_confirmed(&rig));
}

#[test]
fn member_that_answers_through_a_relay_is_not_suspected() {
    let mut rig = observer(5, true);
    let seq = loop {
        rig.forget();
        rig.millis(20);
        let pings =
            rig.sent.iter().flat_map(|(to, decoded)| decoded.iter().map(move |message| (to, message)));
        let pings: Vec<_> = pings.filter_map(|(to, message)| Some((to.clone(), pinged(message)?))).collect();
        if let Some((_, seq)) = pings.iter().find(|(to, _)| *to == address(2)) {
            break *seq;
        }
        pings.iter().for_each(|(_, seq)| rig.receive(&ack(*seq, None)));
    };
    rig.millis(FIRST_WAIT);
    // The path to the member refuses both the dial of the probe and that of the check.
    for _ in 0..2 {
        let dialled = rig.dialled();
        rig.forget();
        dialled.into_iter().filter(|(_, to)| *to == address(2)).for_each(|(id, _)| refuse(&mut rig, id));
    }
    rig.receive_from(&address(3), &ack(seq, None));
    rig.millis(2 * FIRST_WAIT);
    assert_eq!(rig.state("n2"), State::Alive);
}
