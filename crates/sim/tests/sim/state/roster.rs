//! The names of absent members: across reboots, between peers, and until they expire or are removed.

use std::ops::Range;
use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::{Decision, Obstacle, StateError, Write};
use serfdom_proto::serf::{Command, Config, Readiness, Status};
use serfdom_proto::swim::State;
use serfdom_sim::{NodeIndex, Sim};

use crate::state::waits::{force_leave, report_silent_seeds};
use crate::state::{
    SECOND, await_agreement, begin_write, decide, node, put, state_result, status, value, with_disk, write,
};

/// The `reconnect_timeout`.
const DAY: Duration = Duration::from_secs(300);

fn config(at: NodeIndex) -> Config {
    Config {
        snapshot: Some(Replay::new(false).finish()),
        awaits_join: true,
        reconnect_timeout: DAY,
        tombstone_timeout: DAY,
        deletion_retention: SECOND,
        deletions_kept: 0,
        ..with_disk(at)
    }
}

fn cluster_of(nodes: usize, config: impl Fn(NodeIndex) -> Config) -> Sim {
    let mut sim = Sim::new(1);
    for at in 0..nodes {
        sim.add(config(at)).unwrap();
        sim.join(at, 0);
    }
    sim.run(SECOND);
    put(&mut sim, 0, "k", "v");
    sim.run(3 * SECOND);
    sim
}

/// A cluster whose last nodes have just failed.
fn cluster_without(lost: Range<NodeIndex>) -> Sim {
    let mut sim = cluster_of(lost.end, config);
    lost.for_each(|at| sim.kill(at));
    sim.run(15 * SECOND);
    sim
}

fn reboot(sim: &mut Sim, nodes: Range<NodeIndex>) {
    nodes.clone().for_each(|at| sim.kill(at));
    nodes.for_each(|at| sim.start(at).unwrap());
    sim.run(3 * SECOND);
}

fn absent(sim: &Sim, at: NodeIndex) -> Vec<String> {
    node(sim, at).absent_members().iter().map(ToString::to_string).collect()
}

fn is_at_rest(sim: &Sim) -> bool {
    sim.nodes().all(|node| !node.awaits_values() && node.absent_members().is_empty())
}

#[test]
fn names_survive_reboots_and_reach_a_new_member() {
    let sim = &mut cluster_without(2..3);
    reboot(sim, 0..2);
    let new = sim.add(config(3)).unwrap();
    sim.join(new, 0);
    sim.run(SECOND);

    assert_eq!([0, 1, new].map(|at| absent(sim, at)), [["n0002"]; 3]);
    assert_eq!(sim.status(new, 2), Status::None, "as in HashiCorp's Serf");
}

#[test]
fn reboots_do_not_delay_the_expiry() {
    for has_seen_failures in [true, false] {
        let sim = &mut cluster_of(4, config);
        (2..4).for_each(|at| sim.kill(at));
        sim.run(if has_seen_failures { 15 * SECOND } else { Duration::ZERO });

        for _ in 0..3 {
            reboot(sim, 0..2);
            sim.run(25 * SECOND);
            assert!(status(sim, 0).is_possibly_stale);
            assert_eq!(status(sim, 0).awaited, ["n0002", "n0003"]);
            sim.run(DAY / 3 - 25 * SECOND);
        }

        assert!(is_at_rest(sim));
        reboot(sim, 0..2);
        assert!(is_at_rest(sim));
    }
}

#[test]
fn count_of_a_peer_ends_with_that_peer() {
    let sim = &mut cluster_without(2..5);
    reboot(sim, 0..2);

    sim.kill(1);

    assert!(sim.until(2 * DAY, SECOND, is_at_rest));
}

#[test]
fn one_decision_counts_everywhere_also_on_a_disk_that_has_missed_it() {
    for is_accept in [false, true] {
        let sim = &mut cluster_without(3..6);
        sim.kill(2);
        reboot(sim, 0..2);

        if is_accept {
            decide(sim, 0, Decision::Accept).unwrap();
        } else {
            (3..6).for_each(|lost| force_leave(sim, 0, lost));
        }
        sim.run(SECOND);
        assert!(!absent(sim, 1).contains(&"n0003".into()), "{is_accept}");

        reboot(sim, 0..3);
        assert!(sim.until(10 * SECOND, SECOND, is_at_rest), "{is_accept}");
    }
}

#[test]
fn old_removal_does_not_hide_the_next_failure() {
    let sim = &mut cluster_without(3..4);
    force_leave(sim, 0, 3);
    sim.run(2 * SECOND);
    sim.kill(2);
    reboot(sim, 3..4);
    sim.kill(3);
    sim.run(15 * SECOND);

    reboot(sim, 2..3);

    assert_eq!([0, 1, 2].map(|at| absent(sim, at)), [["n0003"]; 3]);
}

#[test]
fn old_leave_does_not_remove_a_member_that_has_rejoined() {
    let sim = &mut cluster_of(3, config);
    sim.command(2, |id| Command::Leave { id });
    sim.run(15 * SECOND);
    sim.kill(1);
    reboot(sim, 2..3);
    sim.join(2, 0);
    sim.run(SECOND);

    sim.kill(2);
    reboot(sim, 0..2);

    assert_eq!([0, 1].map(|at| absent(sim, at)), [["n0002"]; 2]);
}

#[test]
fn larger_side_keeps_its_values_and_its_deletions_when_an_expired_node_returns() {
    for deleter in [0, 2] {
        let sim = &mut cluster_of(3, config);
        sim.network.partitions.insert(2, 1);
        put(sim, 0, "new", "v");
        sim.run(2 * DAY);
        write(sim, deleter, Write::delete("k")).unwrap();
        assert!(sim.until(DAY, SECOND, |sim| status(sim, deleter).deletions == 0));

        sim.network.heal();
        await_agreement(sim, 60 * SECOND);

        assert_eq!(value(sim, 2, "new"), Some("v"), "{deleter}");
        assert_eq!(value(sim, 2, "k").is_none(), deleter == 0);
    }
}

#[test]
fn endless_wait_ends_with_the_last_name() {
    let sim = &mut cluster_of(2, |at| Config { stale_after: Duration::MAX, ..config(at) });
    sim.kill(1);
    reboot(sim, 0..1);
    sim.run(DAY / 2);
    assert!(!node(sim, 0).serves_values());

    assert!(sim.until(DAY, SECOND, is_at_rest));
}

#[test]
fn member_that_is_suspect_during_a_reboot_stays_absent() {
    let sim = &mut cluster_of(3, config);
    sim.power_off(2);
    let is_suspect = |sim: &Sim| node(sim, 0).gauges().suspected > 0;
    assert!(sim.until(10 * SECOND, SECOND / 10, is_suspect));

    reboot(sim, 1..2);

    assert_eq!(absent(sim, 1), ["n0002"]);
}

#[test]
fn old_disk_brings_no_expired_names_back() {
    let sim = &mut cluster_without(2..5);
    sim.run(2 * DAY);

    reboot(sim, 2..3);

    assert!(sim.until(10 * SECOND, SECOND, is_at_rest));
}

#[test]
fn stale_nodes_forget_deletions_only_after_the_expiry() {
    let sim = &mut cluster_without(2..4);
    reboot(sim, 0..2);
    write(sim, 0, Write::delete("k")).unwrap();
    sim.run(DAY / 2);
    assert_eq!(decide(sim, 0, Decision::Forget), Err(StateError::NotForgotten(Obstacle::NotCaughtUp)));
    assert_eq!(status(sim, 0).deletions, 1);

    assert!(sim.until(DAY, SECOND, |sim| status(sim, 0).deletions == 0));
}

#[test]
fn node_that_was_away_for_too_long_saves_what_it_gives_up() {
    let sim = &mut cluster_of(2, config);
    sim.network.partitions.insert(1, 1);
    put(sim, 1, "unshared", "v");
    sim.kill(1);
    write(sim, 0, Write::delete("k")).unwrap();
    assert!(sim.until(2 * DAY, SECOND, |sim| status(sim, 0).deletions == 0));

    sim.network.heal();
    reboot(sim, 1..2);
    await_agreement(sim, 5 * SECOND);

    assert_eq!(value(sim, 1, "k"), None);
    assert!(sim.state_disk(1).dropped().iter().any(|entry| entry.key == *"unshared"));
}

#[test]
fn partition_heals_after_reboots_on_both_sides_however_long_it_has_lasted() {
    for time in [30 * SECOND, 3 * DAY] {
        let sim = &mut cluster_of(4, config);
        sim.network.partitions.extend([(0, 1), (1, 1)]);
        sim.run(time);
        (0..4).for_each(|at| reboot(sim, at..at + 1));

        sim.network.heal();

        assert!(sim.until(60 * SECOND, SECOND, |sim| sim.status(0, 3) == Status::Alive), "{time:?}");
    }
}

#[test]
fn size_without_names_expires_like_them() {
    let sim = &mut cluster_of(4, |at| Config { snapshot: None, ..config(at) });
    (0..4).for_each(|at| sim.kill(at));
    (0..2).for_each(|at| sim.start_with(at, |it| it.snapshot = config(at).snapshot).unwrap());
    sim.join(1, 0);

    sim.run(DAY / 2);
    reboot(sim, 0..2);
    sim.run(25 * SECOND);
    assert!(status(sim, 0).is_possibly_stale);

    assert!(sim.until(DAY / 2, SECOND, is_at_rest));
}

#[test]
fn node_that_has_left_recalls_the_roster_only_when_it_is_back() {
    let sim = &mut cluster_without(2..3);
    (0..2).for_each(|at| _ = sim.command(at, |id| Command::Leave { id }));
    sim.run(15 * SECOND);
    reboot(sim, 0..2);
    assert!(absent(sim, 0).is_empty());

    sim.join(1, 0);
    sim.run(SECOND);

    assert_eq!([0, 1].map(|at| absent(sim, at)), [["n0002"]; 2]);
}

#[test]
fn lone_node_is_complete_only_if_its_peer_had_failed_before_it_stopped() {
    for (pause, phase) in [(0, Readiness::Joining), (15, Readiness::HasState)] {
        let sim = &mut cluster_of(2, config);
        sim.kill(1);
        sim.run(pause * SECOND);
        reboot(sim, 0..1);
        assert!(!node(sim, 0).has_partial_view() && !node(sim, 0).serves_values());

        sim.run(20 * SECOND);

        assert!(node(sim, 0).has_partial_view() && status(sim, 0).is_possibly_stale);
        assert_eq!(node(sim, 0).readiness(sim.now()), phase);
    }
}

#[test]
fn restart_with_a_pause_keeps_the_roster_and_does_not_wait_again() {
    let sim = &mut cluster_without(2..4);
    reboot(sim, 0..2);
    sim.run(20 * SECOND);

    sim.suspend(0);
    sim.start_with(0, |config| config.snapshot = None).unwrap();

    assert!(status(sim, 0).is_possibly_stale);
    assert_eq!(absent(sim, 0), ["n0002", "n0003"]);
}

#[test]
fn retired_seeds_do_not_count_in_an_established_cluster() {
    let sim = &mut cluster_of(3, config);
    for at in 3..7 {
        sim.add(config(at)).unwrap();
    }
    (0..7).for_each(|at| sim.kill(at));
    for at in 0..3 {
        sim.start(at).unwrap();
        report_silent_seeds(sim, at, 3..7);
    }

    assert!(sim.until(5 * SECOND, SECOND, is_at_rest));
}

#[test]
fn renamed_node_is_found_although_its_old_name_has_the_same_address() {
    let sim = &mut cluster_of(2, |at| Config { snapshot: None, ..config(at) });
    sim.start_with(1, |config| config.gossip.name = "renamed".into()).unwrap();
    sim.join(1, 0);
    sim.run(20 * SECOND);

    // The node returns between two pings, right before a periodic call. About half of those go to the old name.
    for _ in 0..4 {
        sim.kill(1);
        let calls = node(sim, 0).stats().reconnects;
        assert!(sim.until(DAY, SECOND / 100, |sim| node(sim, 0).stats().reconnects > calls));
        sim.run(30 * SECOND - SECOND / 50);
        sim.start(1).unwrap();
        assert!(sim.until(2 * SECOND, SECOND, |sim| sim.status(1, 0) == Status::Alive));
    }
}

#[test]
fn majority_without_snapshots_counts_each_returned_member_once() {
    let sim = &mut cluster_of(5, |at| Config { snapshot: None, ..config(at) });
    for _ in 0..3 {
        (0..5).for_each(|at| sim.kill(at));
        (0..3).for_each(|at| sim.start(at).unwrap());
        (0..3).for_each(|at| _ = sim.join(at, (at + 1) % 3));

        assert!(sim.until(10 * SECOND, SECOND, |sim| (0..3).all(|at| status(sim, at).is_confirmed)));
    }
}

#[test]
fn member_that_was_suspect_during_a_join_is_listed_soon_after_its_refutation() {
    let rare_push_pulls = |at| {
        let mut config = Sim::lan(at);
        config.gossip.push_pull_interval = DAY;
        config.gossip.retransmit_mult = 1;
        config
    };
    let sim = &mut cluster_of(2, rare_push_pulls);
    sim.network.partitions.insert(1, 1);
    let is_suspect = |sim: &Sim| sim.gossip_member(0, 1).unwrap().state == State::Suspect;
    assert!(sim.until(10 * SECOND, SECOND / 100, is_suspect));

    let new = sim.add(rare_push_pulls(2)).unwrap();
    sim.join(new, 0);
    sim.run(SECOND);

    // The new member misses the gossip with the refutation, and gets no probe from the suspect, as in a large cluster.
    sim.network.partitions = [(new, 1)].into();
    sim.join(1, 0);
    sim.run(SECOND * 4 / 10);
    sim.network.heal();
    sim.network.cuts.extend([(1, new), (new, 1)]);
    assert_eq!((is_suspect(sim), sim.status(new, 1)), (false, Status::None));

    assert!(sim.until(10 * SECOND, SECOND, |sim| sim.status(new, 1) == Status::Alive));
}

#[test]
fn flush_counts_a_member_that_has_failed_and_returned() {
    let sim = &mut cluster_of(3, config);
    sim.kill(2);
    let id = begin_write(sim, 0, Write::flush().with_copies(3).with_timeout(60 * SECOND));
    assert!(sim.until(15 * SECOND, SECOND, |sim| sim.status(0, 2) == Status::Failed));

    sim.start(2).unwrap();
    assert_eq!(state_result(sim, id), Ok(()));
}
