//! Dead messages: failures, leaves and refutations.

use serfdom_proto::swim::{Evidence, State, StreamEvent};
use serfdom_proto::wire::swim::Kind;

use crate::swim::rig::{Decoded, NodeClaim, Notified, Rig, dead, message, push_pull, rig_config};

#[test]
fn dead_message_of_unknown_node_is_ignored() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.receive(&dead("n2", 1, "x"));
    assert!(!rig.has_member("n2"));
    assert_eq!(rig.gossip.queued(), 0);
}

#[test]
fn dead_message_means_left_if_member_sent_it_itself() {
    for (from, state) in [("n2", State::Left), ("n3", State::Dead)] {
        let mut rig = Rig::among(3, rig_config());
        rig.millis(5);
        rig.receive(&dead("n2", 1, from));
        assert_eq!((rig.state("n2"), rig.member("n2").since), (state, Some(rig.now)));
        assert_eq!(rig.above.notifications(), [Notified::Left("n2".into(), state)]);
        assert_eq!(rig.queued(), [Decoded::Dead { inc: 1, node: "n2".into(), from: from.into() }]);
        assert_eq!(rig.gossip.members().present(), 2);
    }
}

/// The news that n3 has declared n2 dead at incarnation 1, because its host refused connections.
fn death_by_refusal() -> Vec<u8> {
    message(Kind::Dead, |writer| {
        writer.map(4);
        for (key, number) in [("Incarnation", 1), ("Evidence", Evidence::Refusal as u64)] {
            writer.key(key);
            writer.uint(number);
        }
        for (key, name) in [("Node", b"n2"), ("From", b"n3")] {
            writer.key(key);
            writer.str(name);
        }
    })
}

#[test]
fn node_that_has_just_started_tests_the_news_of_an_ended_process() {
    for (answer, wait, want) in [
        (Some(StreamEvent::Connected), 600, State::Alive),
        (Some(StreamEvent::Refused("refused".into())), 60, State::Dead),
        (None, 600, State::Dead),
    ] {
        let mut rig = Rig::among(3, rig_config());

        rig.receive(&death_by_refusal());
        rig.receive(&death_by_refusal());
        let [(stream, _)] = rig.dialled()[..] else { panic!("{:?}", rig.dialled()) };
        if let Some(event) = answer {
            rig.stream(stream, event);
        }
        rig.millis(wait);

        assert_eq!(rig.state("n2"), want);
    }
}

#[test]
fn death_by_refusal_is_believed_later_after_the_start_in_a_larger_cluster() {
    for (members, intervals, want) in [(3, 2, State::Dead), (100, 3, State::Alive), (100, 4, State::Dead)] {
        let mut rig = Rig::with(rig_config());
        rig.pass(rig_config().probe_interval * intervals);
        (2..=members).for_each(|i| rig.receive(&NodeClaim::of(i, 1).message()));

        rig.receive(&death_by_refusal());

        assert_eq!(rig.state("n2"), want, "{members} members, after {intervals} intervals");
    }
}

#[test]
fn node_that_has_just_started_lets_a_member_refute_its_leave() {
    let list = push_pull(false, &[NodeClaim::of(2, 5).state(State::Left)], b"");
    for (intervals, is_in_list, want) in [(0, true, 1), (0, false, 1), (2, true, 0), (2, false, 0)] {
        let mut rig = Rig::with(rig_config());
        rig.pass(rig_config().probe_interval * intervals);
        rig.receive(&NodeClaim::of(2, 1).message());

        for _ in 0..2 {
            if is_in_list {
                rig.request(&list);
            } else {
                rig.receive(&dead("n2", 5, "n2"));
            }
        }

        let accusation =
            (rig.peer(2).addr, vec![Decoded::Dead { inc: 5, node: "n2".into(), from: "me".into() }]);
        assert_eq!(rig.sent.iter().filter(|sent| **sent == accusation).count(), want, "{:?}", rig.sent);
        assert_eq!(rig.state("n2"), State::Left);
    }
}

#[test]
fn second_dead_message_is_ignored() {
    let mut rig = Rig::among(3, rig_config());
    rig.receive(&dead("n2", 1, "n3"));
    rig.quiet();
    rig.receive(&dead("n2", 9, "n3"));
    rig.receive(&dead("n2", 9, "n2"));
    assert_eq!((rig.state("n2"), rig.member("n2").incarnation), (State::Dead, 1), "nor does it leave then");
    assert_eq!((rig.above.notifications(), rig.gossip.queued()), (vec![], 0));
}

#[test]
fn dead_message_of_older_incarnation_is_ignored() {
    let mut rig = Rig::among(2, rig_config());
    rig.receive(&NodeClaim::of(2, 10).message());
    rig.quiet();
    rig.receive(&dead("n2", 9, "n3"));
    assert_eq!((rig.state("n2"), rig.gossip.queued()), (State::Alive, 0));
}

#[test]
fn dead_member_is_revived_only_by_higher_incarnation() {
    let mut rig = Rig::among(2, rig_config());
    rig.receive(&dead("n2", 1, "x"));
    rig.above.notifications();
    rig.receive(&NodeClaim::of(2, 1).message());
    assert_eq!(rig.state("n2"), State::Dead);
    rig.receive(&NodeClaim::of(2, 2).message());
    assert_eq!(rig.state("n2"), State::Alive);
    assert_eq!(rig.above.notifications(), [Notified::Joined("n2".into())]);
}

#[test]
fn dead_message_about_local_node_is_refuted() {
    for from in ["x", "me"] {
        let mut rig = Rig::among(2, rig_config());
        rig.receive(&dead("me", 1, from));
        assert_eq!((rig.gossip.local().state, rig.gossip.local().incarnation), (State::Alive, 2));
        assert_eq!((rig.gossip.health(), rig.above.notifications()), (1, vec![]));
        assert!(matches!(&rig.queued()[..], [Decoded::Alive { inc: 2, node, .. }] if node == "me"));
    }
}
