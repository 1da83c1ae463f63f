//! Leaving a cluster.

use std::time::Duration;

use serfdom_proto::serf::MemberEventKind::{Join, Leave, Reap};
use serfdom_proto::serf::{Command, NodeState, Outcome, Status};

use crate::serf::cluster::{Cluster, quick};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn leaving_member_has_left_on_all_nodes() {
    let mut c = Cluster::joined(1, 3);
    c.leave(2);
    for i in [0, 1, 2] {
        assert_eq!(c.status(i, "c"), Status::Left);
        assert_eq!(c.history(i, "c"), [Join, Leave]);
    }
    assert_eq!(c.node(2).state(), NodeState::Left);
}

#[test]
fn state_goes_from_alive_to_left_to_shutdown() {
    let mut c = Cluster::new(2);
    let a = c.add("a");
    assert_eq!(c.node(a).state(), NodeState::Alive);
    c.leave(a);
    assert_eq!(c.node(a).state(), NodeState::Left);
    assert_eq!(c.command(a, |id| Command::Leave { id }), Outcome::Ok);
    assert_eq!(c.command(a, |id| Command::Shutdown { id }), Outcome::Ok);
    assert_eq!(c.node(a).state(), NodeState::Shutdown);
    assert!(!c.lines(a).contains(&"Shutdown without a Leave"));
    assert_eq!(c.next(), None);
}

#[test]
fn shutdown_without_leave_is_logged() {
    let mut c = Cluster::new(3);
    let a = c.add("a");
    assert_eq!(c.command(a, |id| Command::Shutdown { id }), Outcome::Ok);
    assert!(c.lines(a).contains(&"Shutdown without a Leave"));
}

#[test]
fn lone_node_leaves_after_propagate_delay() {
    let mut c = Cluster::new(4);
    let a = c.add("a");
    let began = c.now();
    c.leave(a);
    assert_eq!(c.now().since(began), SECOND);
    assert_eq!(c.history(a, "a"), [Join, Leave]);
    assert_eq!(c.next(), Some(began + c.node(a).config().tombstone_timeout));
}

#[test]
fn second_leave_waits_for_first() {
    let mut c = Cluster::joined(5, 2);
    let first = c.order(0, |id| Command::Leave { id });
    c.run(Duration::from_millis(500));
    let second = c.order(0, |id| Command::Leave { id });
    assert_eq!((c.outcome(0, first), c.outcome(0, second)), (None, None));
    assert_eq!((c.wait(0, first), c.wait(0, second)), (Outcome::Ok, Outcome::Ok));
}

#[test]
fn leave_without_reachable_peers_times_out() {
    let mut c = Cluster::new(6);
    let mut config = quick("a", 1);
    // Nothing is gossiped, so the broadcasts never complete.
    config.gossip.gossip_interval = Duration::ZERO;
    config.gossip.probe_interval = Duration::ZERO;
    let (a, b) = (c.add_with(config), c.add("b"));
    assert_eq!(c.join(b, a), 1);
    c.cut(a, b);
    let began = c.now();
    c.leave(a);
    assert_eq!(c.now().since(began), 11 * SECOND);
    assert!(c.lines(a).contains(&"timeout while waiting for graceful leave"));
}

#[test]
fn left_node_still_accepts_joins() {
    let mut c = Cluster::joined(7, 2);
    c.leave(0);
    let late = c.add("late");
    assert_eq!(c.join(late, 0), 1);
    assert_eq!(c.status(late, "a"), Status::None);
    c.until("it learns of the rest", |c| c.status(late, "b") == Status::Alive);
}

#[test]
fn left_member_is_reaped_by_others_and_by_itself() {
    let mut c = Cluster::new(8);
    for (i, name) in ["a", "b"].into_iter().enumerate() {
        let mut config = quick(name, i as u8 + 1);
        config.tombstone_timeout = Duration::from_micros(1);
        config.reconnect_timeout = Duration::from_micros(1);
        c.add_with(config);
    }
    c.join(1, 0);
    c.until("both know both", |c| c.alive(0) == 2 && c.alive(1) == 2);
    c.leave(1);
    c.until("it is forgotten", |c| (0..2).all(|i| c.node(i).member_count() == 1));
    assert!((0..2).all(|i| c.status(i, "a") == Status::Alive && c.history(i, "b") == [Join, Leave, Reap]));
}

#[test]
fn member_returns_with_new_role() {
    let mut c = Cluster::joined(9, 2);
    c.leave(1);
    c.kill(1);
    c.until("it has left", |c| c.status(0, "b") == Status::Left);
    c.start_with(1, |config| {
        config.tags.insert("role".into(), "bar".into());
    });
    c.join(1, 0);
    c.until("it is back", |c| c.status(0, "b") == Status::Alive);
    assert_eq!(c.node(0).member(b"b").unwrap().tags()["role"], "bar");
    assert_eq!(c.history(0, "b"), [Join, Leave, Join]);
}

#[test]
fn repeated_leaves_and_joins_succeed() {
    let mut c = Cluster::joined(10, 3);
    for _ in 0..4 {
        c.leave(2);
        c.kill(2);
        c.until("it has left", |c| (0..2).all(|i| c.status(i, "c") == Status::Left));
        c.start(2);
        c.join(2, 0);
        c.until("it is back", |c| (0..3).all(|i| c.alive(i) == 3));
    }
    c.run(10 * SECOND);
    assert!((0..3).all(|i| c.alive(i) == 3));
}

// Two observers miss the rejoin between the leaves. Their intent queues must still drain.
#[test]
fn two_leaves_of_one_member_do_not_circulate_forever() {
    let mut c = Cluster::joined(11, 4);
    c.leave(3);
    c.kill(3);
    c.until("it has left", |c| (0..3).all(|i| c.status(i, "d") == Status::Left));
    // The member comes back, and only `a` notices.
    for (i, j) in [(0, 1), (0, 2), (3, 1), (3, 2)] {
        c.cut(i, j);
    }
    c.start(3);
    c.join(3, 0);
    c.until("a sees it", |c| c.status(0, "d") == Status::Alive);
    c.leave(3);
    c.kill(3);
    c.until("a sees it leave", |c| c.status(0, "d") == Status::Left);
    for (i, j) in [(0, 1), (0, 2), (3, 1), (3, 2)] {
        c.restore_link(i, j);
    }
    for i in [1, 2] {
        c.join(i, 0);
    }
    c.run(20 * SECOND);
    for i in 0..3 {
        assert_eq!(c.status(i, "d"), Status::Left);
        assert_eq!(c.node(i).gauges().intent_queue, 0);
    }
    assert_eq!(c.history(0, "d"), [Join, Leave, Join, Leave]);
}

#[test]
fn node_that_missed_leave_learns_of_it_from_others() {
    let mut c = Cluster::joined(12, 3);
    c.cut(1, 2);
    let leave = c.order(1, |id| Command::Leave { id });
    c.until("a receives the leave", |c| c.status(0, "b") != Status::Alive);
    c.join(2, 0);
    c.wait(1, leave);
    c.kill(1);
    c.until("c knows", |c| c.status(2, "b") == Status::Left);
}

// The peers send the node its own tombstone.
#[test]
fn running_node_that_left_does_not_advance_clocks() {
    let mut c = Cluster::joined_with_frequent_push_pulls(13, 3);
    c.leave(2);
    c.run(30 * SECOND);
    let times = |c: &Cluster| [0, 1, 2].map(|i| c.node(i).gauges().member_time);
    let before = times(&c);
    c.run(60 * SECOND);
    assert_eq!(times(&c), before);
}
