//! Suspicions: how they start, are confirmed and refuted, and time out.

use std::time::Duration;

use serfdom_proto::swim::suspicion::{Suspicion, shortest};
use serfdom_proto::swim::{Config, Event, Instant, Severity, State, Topic};

use crate::swim::rig::{Decoded, NodeClaim, Notified, Rig, dead, rig_config, suspect, unknown_peer};

/// The probe interval determines how long suspicions last.
fn config() -> Config {
    Config { probe_interval: Duration::from_secs(1), push_pull_interval: Duration::ZERO, ..rig_config() }
}

#[test]
fn suspicion_of_unknown_node_is_ignored() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.receive(&suspect("n2", 1, "x"));
    assert!(!rig.has_member("n2"));
    assert_eq!(rig.gossip.queued(), 0);
}

#[test]
fn suspicion_is_forwarded_and_ends_with_dead_member() {
    let mut rig = Rig::among(2, config());
    rig.millis(5);
    rig.receive(&suspect("n2", 1, "x"));
    let m = rig.member("n2");
    assert_eq!((m.state, m.incarnation, m.since), (State::Suspect, 1, Some(rig.now)));
    assert_eq!(rig.above.notifications(), [], "a suspect is still a member");
    let (inc, node) = (1, "n2".to_string());
    assert_eq!(rig.queued(), [Decoded::Suspect { inc, node: node.clone(), from: "x".into() }]);
    // In a cluster of two, no other member can confirm the suspicion. It lasts 4 s.
    rig.millis(3999);
    assert_eq!(rig.state("n2"), State::Suspect);
    rig.millis(1);
    assert_eq!((rig.state("n2"), rig.member("n2").since), (State::Dead, Some(rig.now)));
    assert_eq!(rig.above.notifications(), [Notified::Left("n2".into(), State::Dead)]);
    assert_eq!(
        rig.queued(),
        [Decoded::Dead { inc, node, from: "me".into() }],
        "in the place of the old news"
    );
}

#[test]
fn repeated_suspicion_is_ignored() {
    let mut rig = Rig::among(2, config());
    rig.receive(&suspect("n2", 1, "x"));
    rig.quiet();
    let since = rig.member("n2").since;
    rig.receive(&suspect("n2", 1, "x"));
    assert_eq!((rig.member("n2").since, rig.gossip.queued()), (since, 0));
}

#[test]
fn suspicion_of_older_incarnation_is_ignored() {
    let mut rig = Rig::among(2, config());
    rig.receive(&NodeClaim::of(2, 5).message());
    rig.quiet();
    rig.receive(&suspect("n2", 4, "x"));
    assert_eq!((rig.state("n2"), rig.gossip.queued()), (State::Alive, 0));
}

#[test]
fn suspicion_of_local_node_is_refuted() {
    let mut rig = Rig::among(2, config());
    rig.receive(&suspect("me", 1, "x"));
    assert_eq!((rig.gossip.local().state, rig.gossip.local().incarnation), (State::Alive, 2));
    assert_eq!((rig.gossip.health(), rig.gossip.stats().refuted), (1, 1));
    assert!(matches!(&rig.queued()[..], [Decoded::Alive { inc: 2, node, .. }] if node == "me"));
    rig.quiet();
    rig.receive(&suspect("me", 1, "x"));
    assert_eq!((rig.gossip.health(), rig.gossip.queued()), (1, 0), "of the past");
    rig.receive(&suspect("me", 40, "x"));
    assert_eq!(rig.gossip.local().incarnation, 41, "just above the accusation");
}

#[test]
fn refutation_is_a_warning_unless_it_is_the_first_one_just_after_the_start() {
    for (uptime, first) in [(Duration::ZERO, Severity::Info), (config().stream_timeout, Severity::Warn)] {
        let mut rig = Rig::with(config());
        rig.pass(uptime);
        rig.receive(&dead("me", 1, "n2"));
        rig.receive(&suspect("me", 2, "n2"));

        let refutations = rig.events.iter().filter_map(|event| match event {
            Event::Notice(notice) if notice.topic == Topic::Refute => Some(notice.severity),
            _ => None,
        });
        assert_eq!(Vec::from_iter(refutations), [first, Severity::Warn]);
    }
}

#[test]
fn claims_about_others_do_not_prevent_a_refutation() {
    let mut rig = Rig::among(2, config());
    (0..100).for_each(|_| rig.receive(&suspect("n2", u32::MAX, "x")));
    rig.receive(&suspect("me", u32::MAX, "x"));
    assert_eq!(rig.gossip.stats().refuted, 1);
}

#[test]
fn node_without_members_refutes_directly_to_the_accuser() {
    let mut rig = Rig::new();
    rig.receive(&suspect("me", 1, "n2"));
    let is_refutation =
        |message: &Decoded| matches!(message, Decoded::Alive { inc: 2, node, .. } if node == "me");
    assert!(rig.sent.iter().any(|(to, decoded)| *to == unknown_peer() && decoded.iter().any(is_refutation)));
}

/// Otherwise an older alive message could end the suspicion. A dead member is not suspected again.
#[test]
fn suspicion_raises_incarnation_of_member() {
    let mut rig = Rig::among(3, config());
    rig.receive(&suspect("n2", 6, "x"));
    assert_eq!(rig.member("n2").incarnation, 6);
    rig.receive(&NodeClaim::of(2, 6).message());
    assert_eq!(rig.state("n2"), State::Suspect);
    rig.receive(&dead("n3", 1, "x"));
    rig.receive(&suspect("n3", 1, "x"));
    assert_eq!(rig.state("n3"), State::Dead);
}

#[test]
fn new_suspicion_after_refutation_has_full_timeout() {
    let mut rig = Rig::among(2, config());
    rig.receive(&suspect("n2", 1, "x"));
    rig.millis(3900);
    rig.receive(&NodeClaim::of(2, 2).message());
    rig.receive(&suspect("n2", 2, "x"));
    rig.millis(3999);
    assert_eq!(rig.state("n2"), State::Suspect);
    rig.millis(1);
    assert_eq!(rig.state("n2"), State::Dead);
}

#[test]
fn confirmation_after_end_of_suspicion_is_ignored() {
    let mut rig = Rig::among(10, config());
    rig.receive(&suspect("n2", 1, "n3"));
    rig.pass(Duration::from_secs(24));
    assert_eq!(rig.state("n2"), State::Dead);
    rig.quiet();
    rig.receive(&suspect("n2", 1, "n4"));
    rig.jump(Duration::from_millis(900));
    assert_eq!((rig.state("n2"), rig.gossip.queued()), (State::Dead, 0));
}

#[test]
fn suspicion_that_times_out_during_pause_of_node_is_restarted() {
    let mut rig = Rig::among(10, config());
    rig.receive(&suspect("n2", 1, "n3"));
    rig.jump(Duration::from_secs(26));
    assert_eq!(rig.state("n2"), State::Suspect);
    rig.receive(&NodeClaim::of(2, 2).message());
    assert_eq!(rig.state("n2"), State::Alive);
}

#[test]
fn late_confirmation_ends_suspicion_after_the_last_calls() {
    let mut rig = Rig::among(10, config());
    rig.receive(&suspect("n2", 1, "n3"));
    rig.jump(Duration::from_secs(20));
    assert_eq!(rig.state("n2"), State::Suspect);
    // One confirmation shortens the suspicion from 24 s to 11.381 s.
    rig.receive(&suspect("n2", 1, "n4"));
    assert_eq!(rig.due(), Some(rig.now));
    rig.millis(599);
    assert_eq!(rig.state("n2"), State::Suspect);
    rig.millis(1);
    assert_eq!(rig.state("n2"), State::Dead);
}

#[test]
fn confirmations_are_forwarded_until_enough_arrived() {
    let mut rig = Rig::among(10, config());
    rig.receive(&suspect("n2", 1, "n3"));
    rig.quiet();
    rig.receive(&suspect("n2", 1, "n3"));
    assert_eq!(rig.gossip.queued(), 0, "the first accuser");
    let from = "n4".to_string();
    rig.receive(&suspect("n2", 3, "n4"));
    assert_eq!(rig.queued(), [Decoded::Suspect { inc: 3, node: "n2".into(), from }], "as it came");
    assert_eq!(rig.member("n2").incarnation, 1, "not raised by a confirmation");
    rig.quiet();
    rig.receive(&suspect("n2", 1, "n4"));
    assert_eq!(rig.gossip.queued(), 0, "again");
    rig.receive(&suspect("n2", 1, "n5"));
    assert_eq!(rig.gossip.queued(), 1);
    rig.quiet();
    rig.receive(&suspect("n2", 1, "n6"));
    assert_eq!(rig.gossip.queued(), 0, "more than wanted");
}

/// Covers suspicions without any confirmation, and with all that count.
#[test]
fn suspicion_timeout_depends_on_cluster_size_and_profile() {
    let profiles: [fn(_, _) -> Config; 3] = [Config::lan, Config::wan, Config::local];
    // Cluster size, and for each profile: shortest and longest time in seconds, confirmations that count.
    let table = [
        (2, [(4, 4, 0), (30, 30, 0), (3, 3, 0)]),
        (3, [(4, 4, 0), (30, 30, 0), (3, 18, 1)]),
        (4, [(4, 24, 2), (30, 30, 0), (3, 18, 1)]),
        (10, [(4, 24, 2), (30, 180, 4), (3, 18, 1)]),
        (100, [(8, 48, 2), (60, 360, 4), (6, 36, 1)]),
        (1000, [(12, 72, 2), (90, 540, 4), (9, 54, 1)]),
    ];
    for (n, rows) in table {
        for ((min, max, k), profile) in rows.into_iter().zip(profiles) {
            let config = Config {
                push_pull_interval: Duration::ZERO,
                gossip_interval: Duration::ZERO,
                observers: 0,
                ..profile("me".into(), crate::swim::net::address(1))
            };
            for (confirmations, secs) in [(0, max), (k, min)] {
                let mut rig = Rig::with(config.clone());
                (2..=n).for_each(|i| rig.receive(&NodeClaim::of(i, 1).message()));
                rig.receive(&suspect("n2", 1, "first"));
                (0..confirmations).for_each(|i| rig.receive(&suspect("n2", 1, &format!("c{i}"))));
                let ends = rig.until_dead("n2", Duration::from_secs(secs));
                assert_eq!(ends, Duration::from_secs(secs), "{n} nodes, {confirmations} confirmations");
            }
        }
    }
}

impl Rig {
    /// Panics unless the member is declared dead after exactly `most`. Returns that time.
    fn until_dead(&mut self, name: &str, timeout: Duration) -> Duration {
        let last = Duration::from_millis(1);
        // In a small cluster, this node's own probes would confirm the suspicion. In a large one, a stall would prolong it.
        if self.gossip.members().known() > 32 {
            self.pass(timeout - last);
        } else {
            self.jump(timeout - last);
        }
        assert_eq!(self.state(name), State::Suspect, "dead too early");
        self.jump(last);
        assert_eq!(self.state(name), State::Dead, "not dead after {timeout:?}");
        timeout
    }
}

#[test]
fn shortest_suspicion_grows_logarithmically_with_cluster_size() {
    for (n, millis) in [(5, 1000), (10, 1000), (50, 1698), (100, 2000), (500, 2698), (1000, 3000)] {
        let got = shortest(3, n, Duration::from_secs(1));
        assert_eq!(got, Duration::from_millis(3 * millis), "{n} nodes");
    }
}

#[test]
fn confirmations_shorten_suspicion() {
    let table = [
        (1, 0, 500),
        (2, 0, 500),
        (3, 0, 500),
        (4, 0, 1000),
        (5, 0, 1000),
        (5, 1, 750),
        // 603.76 ms, rounded down.
        (5, 2, 603),
        (5, 3, 500),
        (5, 4, 500),
    ];
    for (peers, confirmations, millis) in table {
        let config = Config {
            suspicion_mult: 5,
            suspicion_max_timeout_mult: 2,
            probe_interval: Duration::from_millis(100),
            gossip_interval: Duration::ZERO,
            ..config()
        };
        let mut rig = Rig::with(config);
        (2..peers + 2).for_each(|i| rig.receive(&NodeClaim::of(i, 1).message()));
        rig.receive(&suspect("n2", 1, "first"));
        (0..confirmations).for_each(|i| rig.receive(&suspect("n2", 1, &format!("c{i}"))));
        rig.until_dead("n2", Duration::from_millis(millis));
    }
}

/// Many of these times have no exact binary fraction in seconds.
#[test]
fn longest_suspicion_is_not_rounded() {
    for millis in 1..20_000 {
        let max = Duration::from_micros(millis * 1000 + 7);
        let s = Suspicion::new(Instant::ZERO, "a".into(), 2, Duration::from_millis(1), max);
        assert_eq!(s.deadline(), Instant::ZERO + max);
    }
}

/// Such a timeout can mean that the local node has connection problems.
#[test]
fn unconfirmed_suspicion_timeouts_are_counted() {
    let mut rig = Rig::among(10, config());
    rig.receive(&suspect("n2", 1, "n3"));
    rig.receive(&suspect("n4", 1, "a"));
    ["b", "c"].iter().for_each(|from| rig.receive(&suspect("n4", 1, from)));
    rig.pass(Duration::from_secs(4));
    assert_eq!((rig.state("n4"), rig.gossip.stats().degraded_timeouts), (State::Dead, 0));
    rig.pass(Duration::from_secs(20));
    assert_eq!((rig.state("n2"), rig.gossip.stats().degraded_timeouts >= 1), (State::Dead, true));
}
