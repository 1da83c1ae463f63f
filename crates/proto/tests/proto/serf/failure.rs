//! Failures, reconnects and partitions.

use std::time::Duration;

use serfdom_proto::serf::MemberEventKind::{Failed, Join, Reap, Update};
use serfdom_proto::serf::Status;
use serfdom_proto::swim::Address;

use crate::serf::cluster::{Cluster, quick};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn failed_member_is_reaped() {
    let mut c = Cluster::new(1);
    for (i, name) in ["a", "b"].into_iter().enumerate() {
        let mut config = quick(name, i as u8 + 1);
        config.reconnect_timeout = Duration::from_micros(1);
        c.add_with(config);
    }
    c.join(1, 0);
    c.until("both know both", |c| c.alive(0) == 2);
    c.power_off(1);
    c.until("it is forgotten", |c| c.node(0).member_count() == 1);
    assert_eq!(c.history(0, "b"), [Join, Failed, Reap]);
    assert!(c.lines(0).contains(&"EventMemberFailed: b 10.0.0.2"));
    assert!(c.lines(0).contains(&"EventMemberReap: b"));
}

#[test]
fn restarted_member_is_reconnected_automatically() {
    let mut c = Cluster::joined(2, 2);
    c.power_off(1);
    c.until("it failed", |c| c.status(0, "b") == Status::Failed);
    c.run(SECOND);
    c.start(1);
    c.until("it is back", |c| c.status(0, "b") == Status::Alive && c.alive(1) == 2);
    assert_eq!(c.history(0, "b"), [Join, Failed, Join]);
    assert!(c.lines(0).contains(&"attempting reconnect to b 10.0.0.2:7946"));
    assert!(c.node(0).stats().reconnects > 0);
}

// Its peers do not know the new port, so the member joins by itself.
#[test]
fn failed_member_can_return_on_another_port() {
    let mut c = Cluster::new(3);
    let mut config = quick("a", 1);
    config.gossip.dead_node_reclaim = Duration::from_millis(1);
    let a = c.add_with(config);
    let b = c.add("b");
    c.join(b, a);
    c.until("both know both", |c| c.alive(a) == 2);
    c.power_off(b);
    c.until("it failed", |c| c.status(a, "b") == Status::Failed);
    c.run(SECOND);
    c.start_with(b, |config| config.gossip.advertise = Address::new(&[10, 0, 0, 2], 7947));
    c.join(b, a);
    c.until("it is back", |c| c.status(a, "b") == Status::Alive);
    assert_eq!(c.history(a, "b"), [Join, Failed, Join]);
    assert_eq!(c.node(a).member(b"b").unwrap().addr.port, 7947);
}

#[test]
fn cluster_tries_each_failed_member_about_once_per_interval() {
    let mut c = Cluster::joined(4, 10);
    c.power_off(8);
    c.power_off(9);
    c.until("they failed", |c| (0..8).all(|i| c.node(i).gauges().failed == 2));
    let tries = |c: &Cluster| (0..8).map(|i| c.node(i).stats().reconnects).sum::<u64>();
    let before = tries(&c);
    c.run(20 * SECOND);
    let tried = tries(&c) - before;
    // 200 intervals, 2 failed members.
    assert!((300..500).contains(&tried), "{tried}");
}

#[test]
fn left_node_does_not_reconnect_to_failed_members() {
    let mut c = Cluster::joined(5, 3);
    c.power_off(2);
    c.until("it failed", |c| c.status(0, "c") == Status::Failed);
    c.leave(0);
    let tried = c.node(0).stats().reconnects;
    c.run(10 * SECOND);
    assert_eq!(c.node(0).stats().reconnects, tried);
}

#[test]
fn quickly_restarted_member_is_only_updated() {
    let mut c = Cluster::joined(6, 2);
    c.power_off(1);
    c.start_with(1, |config| {
        config.protocol_version = 3;
        config.tags.insert("foo".into(), "bar".into());
    });
    c.join(1, 0);
    c.until("the new tag is seen", |c| {
        c.node(0).member(b"b").is_some_and(|b| b.tags().get("foo").is_some_and(|v| v == "bar"))
    });
    assert_eq!(c.history(0, "b"), [Join, Update]);
    assert_eq!(c.node(0).member(b"b").unwrap().versions.delegate_cur, 3);
}

#[test]
fn partition_heals() {
    let mut c = Cluster::joined(7, 6);
    for i in 0..3 {
        for j in 3..6 {
            c.cut(i, j);
        }
    }
    c.until("each half is alone", |c| (0..6).all(|i| c.node(i).gauges().failed == 3));
    for i in 0..3 {
        for j in 3..6 {
            c.restore_link(i, j);
        }
    }
    c.until("all are back", |c| (0..6).all(|i| c.alive(i) == 6));
}

/// `n` nodes that know each other and reap failed members after a second.
fn fast_reaping_cluster(seed: u64, n: usize) -> Cluster {
    let mut c = Cluster::new(seed);
    for i in 0..n {
        let mut config = quick(&String::from(char::from(b'a' + i as u8)), i as u8 + 1);
        config.reconnect_timeout = SECOND;
        c.add_with(config);
    }
    (1..n).for_each(|i| assert_eq!(c.join(i, 0), 1));
    c.until("all know each other", |c| (0..n).all(|i| c.alive(i) == n));
    c
}

#[test]
fn partition_heals_after_the_failed_members_were_reaped() {
    for seed in 0..5 {
        let mut c = fast_reaping_cluster(seed, 6);
        let pairs = (0..2).flat_map(|i| (2..6).map(move |j| (i, j)));
        pairs.clone().for_each(|(i, j)| c.cut(i, j));
        c.until("both parts are alone", |c| {
            (0..6).all(|i| c.node(i).member_count() == if i < 2 { 2 } else { 4 })
        });
        c.run(10 * SECOND);
        pairs.for_each(|(i, j)| c.restore_link(i, j));
        c.until("all are back", |c| (0..6).all(|i| c.alive(i) == 6));
    }
}

#[test]
fn calls_to_reaped_members_do_not_grow_with_cluster_size() {
    for n in [4, 16] {
        let mut c = fast_reaping_cluster(1, n + 6);
        (n..n + 6).for_each(|at| c.power_off(at));
        c.until("they are reaped", |c| (0..n).all(|i| c.node(i).member_count() == n));
        let calls = |c: &Cluster| (0..n).map(|i| c.node(i).stats().reconnects).sum::<u64>();
        let before = calls(&c);
        c.run(20 * SECOND);
        // 200 intervals with 3 calls each.
        let calls = calls(&c) - before;
        assert!((500..700).contains(&calls), "{calls} calls by {n} nodes");
    }
}

#[test]
fn reused_address_of_reaped_member_does_not_merge_clusters() {
    let mut c = fast_reaping_cluster(2, 3);
    c.power_off(2);
    c.until("it is reaped", |c| c.node(0).member_count() == 2 && c.node(1).member_count() == 2);
    let (x, y) = (c.add_with(quick("x", 3)), c.add("y"));
    c.join(y, x);
    let before = c.node(0).stats().reconnects + c.node(1).stats().reconnects;
    c.run(60 * SECOND);
    assert!(c.node(0).stats().reconnects + c.node(1).stats().reconnects > before + 100);
    assert_eq!([0, 1, x, y].map(|at| c.node(at).member_count()), [2; 4]);
}

#[test]
fn pruned_member_is_not_called_again() {
    // The member is pruned before it is reaped, and after.
    for is_reaped in [false, true] {
        let mut c = fast_reaping_cluster(3, 3);
        c.power_off(2);
        let gone = if is_reaped { Status::None } else { Status::Failed };
        c.until("it is gone", |c| c.status(0, "c") == gone && c.status(1, "c") == gone);
        c.force_leave(0, "c", true);
        c.run(5 * SECOND);
        let calls = |c: &Cluster| c.node(0).stats().reconnects + c.node(1).stats().reconnects;
        let before = calls(&c);
        c.run(60 * SECOND);
        assert_eq!(calls(&c), before);
    }
}

#[test]
fn idle_cluster_has_empty_queues_and_constant_clocks() {
    let mut c = Cluster::joined_with_frequent_push_pulls(8, 5);
    c.run(3 * SECOND);
    for i in 0..5 {
        let v = c.node(i).gauges();
        assert_eq!((v.intent_queue, v.event_queue, v.query_queue), (0, 0, 0));
        assert_eq!(v.member_time, c.node(0).gauges().member_time);
    }
    let time = c.node(0).gauges().member_time;
    c.run(30 * SECOND);
    assert_eq!(c.node(0).gauges().member_time, time);
}

// Nodes that exchange a tombstone must not increase its time.
#[test]
fn tombstone_does_not_advance_clocks() {
    let mut c = Cluster::joined_with_frequent_push_pulls(9, 4);
    c.leave(3);
    c.power_off(3);
    c.run(30 * SECOND);
    let time = c.node(0).gauges().member_time;
    c.run(60 * SECOND);
    for i in 0..3 {
        assert_eq!((c.status(i, "d"), c.node(i).gauges().member_time), (Status::Left, time));
    }
}
