//! Clusters whose nodes restart with their snapshot files.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom_proto::serf::snapshot::{Replay, Snapshot};
use serfdom_proto::serf::{Command, Config, Event, Status};

use crate::serf::cluster::{At, Cluster, quick};

/// A configuration with a snapshot file. With `rejoin`, an earlier leave in the file is ignored.
fn recording(name: &str, host: u8, rejoin: bool) -> Config {
    let snapshot = Some(Replay::new(rejoin).finish());
    Config { snapshot, ..quick(name, host) }
}

/// `n` nodes that know each other, and have recorded it.
fn joined(seed: u64, n: usize) -> Cluster {
    let mut cluster = Cluster::new(seed);
    for i in 0..n {
        let name = String::from(char::from(b'a' + i as u8));
        cluster.add_with(recording(&name, i as u8 + 1, false));
    }
    for i in 1..n {
        assert_eq!(cluster.join(i, 0), 1);
    }
    cluster.until("all know each other", |c| (0..n).all(|i| c.alive(i) == n));
    cluster.run(Duration::from_secs(1));
    cluster
}

fn read(cluster: &mut Cluster, at: At) -> Snapshot {
    let mut replay = Replay::new(false);
    replay.feed(cluster.file(at));
    replay.finish()
}

fn known(cluster: &mut Cluster, at: At) -> Vec<String> {
    read(cluster, at).known.iter().map(|(name, _)| name.to_string()).collect()
}

fn user_events(cluster: &Cluster, at: At) -> usize {
    cluster.events(at).iter().filter(|event| matches!(event, Event::User(_))).count()
}

fn fire(cluster: &mut Cluster, at: At) {
    let (name, payload) = ("e".into(), Vec::new());
    cluster.command(at, |id| Command::UserEvent { id, name, payload, coalesce: false });
}

fn reported(cluster: &Cluster, at: At, start: &str) -> usize {
    cluster.lines(at).iter().filter(|line| line.starts_with(start)).count()
}

#[test]
fn restarted_node_rejoins_and_receives_no_old_events() {
    for seed in 0..5 {
        let mut c = joined(seed, 3);
        for _ in 0..5 {
            fire(&mut c, 1);
        }
        c.until("all have received", |c| user_events(c, 0) == 5);
        // A failed member does not prevent the rejoin. The remaining member may or may not have noticed that
        // `a` was down.
        c.kill(2);
        c.kill(0);
        if seed % 2 == 0 {
            c.until("both are missed", |c| c.alive(1) == 1);
        }
        c.start(0);
        c.until("it is back", |c| c.status(1, "a") == Status::Alive && c.status(0, "b") == Status::Alive);
        assert_eq!(reported(&c, 0, "Re-joined to previously known node: b: 10.0.0.2:7946"), 1);
        fire(&mut c, 1);
        c.until("it receives the new events", |c| user_events(c, 0) == 6);
        c.run(Duration::from_secs(5));
        assert_eq!(user_events(&c, 0), 6, "and only that");
        assert!(c.node(0).gauges().event_time >= 7);
    }
}

#[test]
fn node_that_left_rejoins_only_if_configured() {
    for rejoin in [false, true] {
        let mut c = Cluster::new(7);
        c.add_with(recording("a", 1, rejoin));
        c.add("b");
        c.join(0, 1);
        c.until("they know each other", |c| c.alive(0) == 2 && c.alive(1) == 2);
        c.leave(0);
        c.kill(0);
        assert!(c.file(0).windows(6).any(|w| w == b"leave\n"));
        c.start(0);
        if rejoin {
            c.until("it is back", |c| c.status(1, "a") == Status::Alive && c.alive(0) == 2);
            assert_eq!(reported(&c, 0, "Ignoring previous leave in snapshot"), 1);
        } else {
            c.run(Duration::from_secs(120));
            assert_eq!((c.status(1, "a"), c.alive(0)), (Status::Left, 1));
            assert_eq!(reported(&c, 0, "Attempting re-join"), 0);
        }
    }
}

#[test]
fn failed_members_are_contacted_after_full_outage() {
    for seed in 0..5 {
        let mut c = joined(seed, 4);
        c.leave(3);
        for (victim, left) in [(1, 2), (2, 1)] {
            c.kill(victim);
            c.until("it is missed", |c| c.alive(0) == left);
            c.run(Duration::from_secs(1));
        }
        assert_eq!(known(&mut c, 0), ["a", "b", "c"], "all but who has left");
        c.kill(0);
        // At first no other node is up. Those that start later have lost their files.
        c.start(0);
        c.run(Duration::from_secs(30));
        assert_eq!(c.alive(0), 1);
        for at in [1, 2] {
            c.file(at).clear();
            c.start(at);
        }
        c.until("both are reached", |c| c.alive(0) == 3);
    }
}

#[test]
fn rejoin_is_retried_with_growing_pauses_until_a_member_answers() {
    let mut c = joined(3, 3);
    c.kill(0);
    c.kill(1);
    c.kill(2);
    c.start(0);
    let rounds =
        |c: &Cluster| reported(c, 0, "Failed to re-join any previously known node, trying again in ");
    c.run(Duration::from_secs(600));
    assert!((10..25).contains(&rounds(&c)), "{}", rounds(&c));
    let attempts = reported(&c, 0, "Attempting re-join to previously known node: ");
    assert!(
        (rounds(&c) * 2..=rounds(&c) * 2 + 2).contains(&attempts),
        "each of the two in each round, never itself"
    );
    c.start(2);
    c.until("they found each other", |c| c.alive(0) == 2 && c.alive(2) == 2);
    let before = (rounds(&c), reported(&c, 0, "Attempting re-join"));
    // Twice the longest pause.
    c.run(Duration::from_secs(120));
    assert_eq!((rounds(&c), reported(&c, 0, "Attempting re-join")), before, "there are no more rounds");
    // The third node is contacted by occasional reconnects.
    assert!(reported(&c, 0, "attempting reconnect to b 10.0.0.2:7946") > 0);
    c.start(1);
    c.until("all are there", |c| (0..3).all(|at| c.alive(at) == 3));
}

#[test]
fn rejoin_attempts_end_after_join_leave_shutdown_or_timeout() {
    let lonely = |change: fn(&mut Config)| {
        let mut c = joined(4, 2);
        c.kill(0);
        c.kill(1);
        c.start_with(0, change);
        c.until("a round is over", |c| reported(c, 0, "Failed to re-join") == 1);
        c
    };
    // Another node joins.
    let mut c = lonely(|_| {});
    let d = c.add_with(quick("d", 9));
    c.join(d, 0);
    c.until("it is there", |c| c.alive(0) == 2);
    c.run(Duration::from_secs(61));
    let before = reported(&c, 0, "Attempting re-join");
    c.run(Duration::from_secs(120));
    assert_eq!(reported(&c, 0, "Attempting re-join"), before);
    // The node leaves, or is shut down.
    let mut c = lonely(|_| {});
    c.leave(0);
    let before = reported(&c, 0, "Attempting re-join");
    c.run(Duration::from_secs(600));
    assert_eq!(reported(&c, 0, "Attempting re-join"), before);
    let mut c = lonely(|_| {});
    c.command(0, |id| Command::Shutdown { id });
    assert_eq!(c.next(), None);
    // The timeout is the one for reconnects to failed members.
    let mut c = lonely(|config| config.reconnect_timeout = Duration::from_secs(100));
    c.run(Duration::from_secs(600));
    assert_eq!(c.lines(0).iter().filter(|l| **l == "Failed to re-join any previously known node").count(), 1);
    assert_eq!(c.alive(0), 1);
    assert!(reported(&c, 0, "attempting reconnect") > 0, "the rare calls to expired members go on");
}

#[test]
fn rejoin_order_is_random() {
    let first = |seed| {
        let mut c = Cluster::new(seed);
        let at = c.add_with(recording("a", 1, false));
        c.kill(at);
        for host in 2..=9 {
            c.file(at).extend(format!("alive: n{host} 10.0.0.{host}:7946\n").bytes());
        }
        c.start(at);
        c.run(Duration::from_secs(1));
        let calls: Vec<String> = c
            .lines(at)
            .iter()
            .filter(|l| l.starts_with("Attempting"))
            .take(8)
            .map(|l| (*l).to_owned())
            .collect();
        assert_eq!(calls.iter().collect::<BTreeSet<_>>().len(), 8, "each once a round");
        calls[0].clone()
    };
    let firsts: BTreeSet<String> = (0..20).map(first).collect();
    assert!(firsts.len() > 3, "{firsts:?}");
}

#[test]
fn snapshot_file_follows_failures_leaves_and_returns() {
    let mut c = joined(5, 4);
    c.kill(1);
    c.until("b failed", |c| c.status(0, "b") == Status::Failed);
    c.leave(2);
    c.until("c left", |c| c.status(0, "c") == Status::Left);
    c.run(Duration::from_secs(1));
    assert_eq!(known(&mut c, 0), ["a", "d"]);
    c.start(1);
    c.until("b is back", |c| c.status(0, "b") == Status::Alive);
    c.run(Duration::from_secs(1));
    assert_eq!(known(&mut c, 0), ["a", "b", "d"]);
    let snapshot = read(&mut c, 0);
    assert_eq!(snapshot.member_clock + 1, c.node(0).gauges().member_time);
    assert_eq!((snapshot.skipped_lines, snapshot.torn), (0, 0));
}

#[test]
fn member_that_left_during_downtime_is_not_called() {
    let mut c = joined(6, 3);
    c.kill(0);
    c.leave(2);
    c.start(0);
    c.until("it is back", |c| c.alive(0) == 2);
    c.run(Duration::from_secs(60));
    assert_eq!((c.alive(0), c.node(0).stats().reconnects), (2, 0));
}

// Each node finds a peer immediately, but separate groups could remain.
#[test]
fn nodes_restarted_together_form_one_cluster() {
    for seed in 0..10 {
        let mut c = joined(seed, 8);
        (0..8).for_each(|at| c.kill(at));
        (0..8).for_each(|at| c.start(at));
        c.until("all are there", |c| (0..8).all(|at| c.alive(at) == 8));
    }
}
