//! Force-leave, with and without prune.

use std::time::Duration;

use serfdom_proto::serf::MemberEventKind::{Failed, Join, Leave, Reap};
use serfdom_proto::serf::{Command, Failure, Outcome, Status};
use serfdom_proto::swim::Name;

use crate::serf::cluster::{Cluster, quick};

const SECOND: Duration = Duration::from_secs(1);

fn cluster_with_failed_member(seed: u64) -> Cluster {
    let mut c = Cluster::joined(seed, 3);
    c.kill(2);
    c.until("it failed", |c| (0..2).all(|i| c.status(i, "c") == Status::Failed));
    c
}

#[test]
fn failed_member_is_marked_left_on_all_nodes() {
    let mut c = cluster_with_failed_member(1);
    assert_eq!(c.force_leave(0, "c", false), Outcome::Ok);
    assert_eq!(c.status(0, "c"), Status::Left);
    c.until("b agrees", |c| c.status(1, "c") == Status::Left);
    for i in 0..2 {
        assert_eq!(c.history(i, "c"), [Join, Failed, Leave]);
        assert!(c.lines(i).contains(&"EventMemberLeave (forced): c 10.0.0.3"));
        // This counter does not include forced leaves.
        assert_eq!(c.node(i).stats().left, 0);
    }
}

#[test]
fn failed_member_is_pruned_on_all_nodes() {
    let mut c = cluster_with_failed_member(2);
    assert_eq!(c.force_leave(0, "c", true), Outcome::Ok);
    c.until("b forgets it", |c| c.node(1).member_count() == 2);
    for i in 0..2 {
        assert_eq!(c.history(i, "c"), [Join, Failed, Leave, Reap]);
    }
}

#[test]
fn left_member_is_pruned_on_all_nodes() {
    let mut c = Cluster::joined(3, 3);
    c.leave(2);
    c.kill(2);
    c.until("it has left", |c| (0..2).all(|i| c.status(i, "c") == Status::Left));
    assert_eq!(c.force_leave(0, "c", true), Outcome::Ok);
    c.until("both forget it", |c| (0..2).all(|i| c.node(i).member_count() == 2));
    assert_eq!(c.history(1, "c"), [Join, Leave, Reap]);
}

// The command does not wait until the member has left.
#[test]
fn leaving_member_is_pruned_after_it_has_left() {
    let mut c = Cluster::joined(4, 3);
    let leaving = c.order(2, |id| Command::Leave { id });
    c.until("both receive it", |c| (0..2).all(|i| c.status(i, "c") != Status::Alive));
    let began = c.now();
    assert_eq!(c.force_leave(0, "c", true), Outcome::Ok);
    assert!(c.now().since(began) < SECOND);
    c.wait(2, leaving);
    c.kill(2);
    c.until("both forget it", |c| (0..2).all(|i| c.node(i).member_count() == 2));
    c.run(20 * SECOND);
    assert_eq!((c.node(0).member_count(), c.node(1).member_count()), (2, 2));
}

#[test]
fn expelled_member_is_removed_at_once_and_stays_away() {
    for (seed, has_failed) in [(20, false), (21, true)] {
        let mut c = if has_failed { cluster_with_failed_member(seed) } else { Cluster::joined(seed, 3) };
        if !has_failed {
            c.kill(2);
        }

        for i in 0..2 {
            for name in ["c".into(), "unknown".into(), c.name(i)] {
                c.order(i, |id| Command::Expel { id, name });
            }
            assert_eq!((c.node(i).member_count(), c.alive(i)), (2, 2));
        }

        c.run(60 * SECOND);
        for i in 0..2 {
            assert_eq!(c.node(i).member_count(), 2);
            assert!(c.history(i, "c").ends_with(&[Leave, Reap]));
        }
    }
}

#[test]
fn force_leave_of_unknown_name_succeeds() {
    let mut c = Cluster::new(5);
    let a = c.add("a");
    assert_eq!(c.force_leave(a, "doesnotexist", false), Outcome::Ok);
    assert_eq!(c.force_leave(a, "doesnotexist", true), Outcome::Ok);
    assert_eq!(c.node(a).member_count(), 1);
}

#[test]
fn live_member_refutes_force_leave() {
    let mut c = Cluster::joined(6, 3);
    assert_eq!(c.force_leave(0, "c", false), Outcome::Ok);
    c.until("it is leaving, and is not", |c| {
        (0..3).all(|i| c.status(i, "c") == Status::Alive) && c.node(2).stats().refuted > 0
    });
    c.run(20 * SECOND);
    assert!((0..3).all(|i| c.history(i, "c") == [Join]));
}

#[test]
fn only_other_member_receives_and_refutes_force_leave() {
    for (seed, prune) in [(13, false), (14, true)] {
        let mut c = Cluster::new(seed);
        for (i, name) in ["a", "b"].into_iter().enumerate() {
            let mut config = quick(name, i as u8 + 1);
            // Push/pull would hide that gossip does not deliver the intent.
            config.gossip.push_pull_interval = Duration::ZERO;
            c.add_with(config);
        }
        assert_eq!(c.join(1, 0), 1);
        c.until("both know each other", |c| (0..2).all(|i| c.alive(i) == 2 && c.is_quiet(i)));
        // The second command precedes the refutation of the first.
        let first = c.order(0, |id| Command::ForceLeave { id, name: "b".into(), prune });
        assert_eq!(c.status(0, "b"), Status::Leaving);
        let second = c.order(0, |id| Command::ForceLeave { id, name: "b".into(), prune });
        assert_eq!((c.wait(0, first), c.wait(0, second)), (Outcome::Ok, Outcome::Ok));
        c.run(2 * SECOND);
        assert_eq!(c.status(0, "b"), Status::Alive);
        c.run(20 * SECOND);
        assert!((0..2).all(|i| c.history(i, "b") == [Join]));
    }
}

#[test]
fn force_leave_completes_if_only_other_member_disappears() {
    for (seed, crashes) in [(15, false), (16, true)] {
        let mut c = Cluster::joined(seed, 2);
        if crashes {
            c.kill(1);
        } else {
            c.order(1, |id| Command::Leave { id });
            c.until("it is leaving", |c| c.status(0, "b") == Status::Leaving);
        }
        let began = c.now();
        assert_eq!(c.force_leave(0, "b", false), Outcome::Ok);
        assert!(c.now().since(began) < SECOND, "{crashes}");
        c.until("it has left", |c| c.status(0, "b") == Status::Left);
        assert_eq!(c.history(0, "b"), [Join, Leave]);
    }
}

// HashiCorp's Serf removes the member, and does not list it again while it lives.
#[test]
fn live_member_refutes_prune() {
    let mut c = Cluster::joined(7, 3);
    assert_eq!(c.force_leave(0, "c", true), Outcome::Ok);
    c.run(20 * SECOND);
    for i in 0..3 {
        assert_eq!((c.alive(i), c.history(i, "c")), (3, vec![Join]));
    }
}

#[test]
fn local_node_refutes_its_own_force_leave() {
    let mut c = Cluster::joined(8, 2);
    assert_eq!(c.force_leave(0, "a", false), Outcome::Ok);
    c.run(20 * SECOND);
    assert!((0..2).all(|i| c.status(i, "a") == Status::Alive));
}

#[test]
fn force_leave_that_cannot_be_broadcast_times_out() {
    let mut c = Cluster::new(9);
    let mut config = quick("a", 1);
    config.gossip.gossip_interval = Duration::ZERO;
    config.gossip.probe_interval = Duration::ZERO;
    let (a, b) = (c.add_with(config), c.add("b"));
    c.join(b, a);
    c.cut(a, b);
    let began = c.now();
    let outcome = c.force_leave(a, "ghost", false);
    assert_eq!(outcome, Outcome::Failed(Failure::ForceLeaveTimeout));
    assert_eq!(c.now().since(began), 5 * SECOND);
    // A name that does not fit in a datagram is rejected immediately.
    let name = Name::from("x".repeat(5000).as_str());
    let began = c.now();
    let outcome = c.command(a, |id| Command::ForceLeave { id, name, prune: false });
    assert_eq!(outcome, Outcome::Failed(Failure::NameTooLong(5000)));
    assert_eq!(c.now(), began);
}

// The member was unreachable while the intent was gossiped. Full states contain the time of the intent, but
// not its kind.
#[test]
fn member_that_missed_force_leave_is_not_leaving_forever() {
    let mut c = Cluster::new(12);
    for (i, name) in ["a", "b", "c", "e", "d"].into_iter().enumerate() {
        let mut config = quick(name, i as u8 + 1);
        // No member is declared dead during this test.
        config.gossip.suspicion_mult = 1000;
        c.add_with(config);
    }
    (1..5).for_each(|i| assert_eq!(c.join(i, 0), 1));
    c.until("all know each other", |c| {
        (0..5).all(|i| c.alive(i) == 5 && c.node(i).gauges().intent_queue == 0)
    });
    (0..4).for_each(|i| c.cut(i, 4));
    let force = c.order(0, |id| Command::ForceLeave { id, name: "d".into(), prune: false });
    c.wait(0, force);
    c.until("all others have received, and reported", |c| {
        (0..4).all(|i| c.status(i, "d") == Status::Leaving && c.node(i).gauges().intent_queue == 0)
    });
    (0..4).for_each(|i| c.restore_link(i, 4));
    c.until("all take it for alive", |c| (0..5).all(|i| c.status(i, "d") == Status::Alive));
}
