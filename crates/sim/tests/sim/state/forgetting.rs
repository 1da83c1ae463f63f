//! Deletions that are forgotten, and nodes that have missed them.

use std::time::Duration;

use serfdom_proto::serf::state::{Decision, Obstacle, StateError, Stored, Write};
use serfdom_proto::serf::{Command, Config};
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{
    SECOND, await_agreement, decide, formed, heal, put, restart, status, value, with_disk, write,
};

const RETENTION: Duration = Duration::from_secs(10);

fn config(at: NodeIndex) -> Config {
    Config { deletion_retention: RETENTION, deletions_kept: 0, ..with_disk(at) }
}

/// All nodes have the keys `gone`, `kept`, `changed` and `removed`.
fn cluster(nodes: usize) -> Sim {
    let mut sim = formed(nodes, &config(0));
    for key in ["gone", "kept", "changed", "removed"] {
        put(&mut sim, 0, key, "old");
    }
    sim.run(2 * SECOND);
    sim
}

#[track_caller]
fn delete_and_forget(sim: &mut Sim, at: NodeIndex) {
    write(sim, at, Write::delete("gone")).unwrap();
    sim.run(RETENTION - SECOND);
    assert_eq!(status(sim, at).deletions, 1);
    assert!(sim.until(60 * SECOND, SECOND, |sim| status(sim, at).deletions == 0));
}

#[test]
fn node_with_an_old_disk_revives_nothing() {
    let sim = &mut cluster(4);
    sim.kill(3);
    delete_and_forget(sim, 0);
    sim.run(2 * SECOND);
    assert!((0..3).all(|at| sim.state_disk(at).entry("gone").is_none()));

    restart(sim, 3, 0);
    await_agreement(sim, 2 * SECOND);
    sim.run(SECOND);

    assert!((0..4).all(|at| value(sim, at, "gone").is_none() && value(sim, at, "kept").is_some()));
    assert_eq!((sim.state_disk(3).dropped().len(), status(sim, 3).dropped), (1, 1));
}

#[test]
fn smaller_side_keeps_its_changes_of_known_keys_and_saves_its_new_ones() {
    let sim = &mut cluster(5);
    sim.network.partitions.extend([(0, 1), (1, 1)]);
    put(sim, 0, "changed", "new");
    put(sim, 0, "created", "new");
    write(sim, 0, Write::delete("removed")).unwrap();
    sim.run(30 * SECOND);
    delete_and_forget(sim, 2);
    assert_eq!(status(sim, 0).obstacle, Some(Obstacle::NoMajority { present: 2, size: 5 }));

    heal(sim);
    sim.run(SECOND);

    let shown = ["gone", "kept", "changed", "removed", "created"].map(|key| value(sim, 4, key));
    assert_eq!(shown, [None, Some("old"), Some("new"), None, None]);
    assert!(sim.state_disk(0).dropped().iter().any(|entry| entry.key == *"created"));
}

#[test]
fn smaller_side_forgets_nothing_after_a_restart_until_an_operator_says_so() {
    let sim = &mut cluster(5);
    (2..5).for_each(|at| sim.kill(at));
    write(sim, 0, Write::delete("gone")).unwrap();
    let too_recent = StateError::NotForgotten(Obstacle::TooRecent(RETENTION));
    assert_eq!(decide(sim, 0, Decision::Forget), Err(too_recent));

    sim.run(30 * SECOND);
    restart(sim, 0, 1);
    sim.run(120 * SECOND);
    assert_eq!((status(sim, 0).deletions, status(sim, 1).deletions), (1, 1));

    assert_eq!(decide(sim, 1, Decision::Forget), Ok(()));
    await_agreement(sim, 2 * SECOND);
    assert_eq!(status(sim, 0).deletions, 0);
}

#[test]
fn node_that_has_lost_its_disk_completes_no_second_majority() {
    for has_backup in [false, true] {
        let sim = &mut cluster(5);
        let disk = if has_backup { sim.state_disk(4).content() } else { Stored::default() };
        sim.network.partitions.extend([(0, 1), (1, 1)]);
        write(sim, 0, Write::delete("removed")).unwrap();
        sim.run(30 * SECOND);
        delete_and_forget(sim, 2);

        sim.kill(4);
        sim.state_disk_mut(4).restore(disk);
        sim.network.partitions.insert(4, 1);
        restart(sim, 4, 0);
        sim.run(60 * SECOND);
        let obstacle = status(sim, 0).obstacle;
        heal(sim);

        assert_eq!(["gone", "removed", "kept"].map(|key| value(sim, 0, key)), [None, None, Some("old")]);
        assert!(obstacle.is_some_and(|obstacle| obstacle.to_string().contains("'n0004' has restarted")));
    }
}

#[test]
fn restarted_node_counts_again_when_the_missing_member_is_removed() {
    let sim = &mut cluster(3);
    sim.kill(2);
    restart(sim, 1, 0);
    write(sim, 0, Write::delete("gone")).unwrap();
    sim.run(60 * SECOND);
    assert_eq!(status(sim, 0).deletions, 1);

    let name = sim.name(2);
    sim.command(0, |id| Command::ForceLeave { id, name, prune: false });

    assert!(sim.until(60 * SECOND, SECOND, |sim| status(sim, 0).deletions == 0));
}

#[test]
fn node_that_has_written_alone_long_ago_brings_its_values() {
    let sim = &mut cluster(3);
    let alone = sim.add(config(3)).unwrap();
    put(sim, alone, "early", "v");
    sim.run(SECOND);
    delete_and_forget(sim, 0);

    sim.join(alone, 0);
    await_agreement(sim, 5 * SECOND);

    assert_eq!((value(sim, 0, "early"), value(sim, alone, "kept")), (Some("v"), Some("old")));
}

#[test]
fn member_that_cannot_compare_keeps_the_deletions_and_is_named() {
    let sim = &mut cluster(3);
    sim.network.faults.insert(2, serfdom_sim::Fault { refuses_streams: true, ..Default::default() });
    write(sim, 0, Write::delete("gone")).unwrap();

    sim.run(60 * SECOND);

    assert_eq!(status(sim, 0).obstacle, Some(Obstacle::NotAgreed(sim.name(2))));
    assert_eq!(status(sim, 1).obstacle, Some(Obstacle::Delegated(sim.name(0))));
}

#[test]
fn backup_from_before_the_first_join_revives_nothing() {
    let sim = &mut Sim::new(1);
    sim.add(config(0)).unwrap();
    put(sim, 0, "gone", "v");
    sim.run(SECOND);
    let backup = sim.state_disk(0).content();
    for at in 1..3 {
        sim.add(config(at)).unwrap();
        sim.join(at, 0);
    }
    await_agreement(sim, 2 * SECOND);
    delete_and_forget(sim, 0);
    sim.run(2 * SECOND);

    sim.kill(0);
    sim.state_disk_mut(0).restore(backup);
    restart(sim, 0, 1);
    await_agreement(sim, 5 * SECOND);

    assert_eq!((value(sim, 0, "gone"), value(sim, 1, "gone")), (None, None));
}
