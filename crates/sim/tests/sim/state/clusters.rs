//! Values of another cluster, and disks that change their node.

use std::ops::Range;

use serfdom_proto::serf::state::{Decision, StateError};
use serfdom_proto::serf::{Config, Status};
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{SECOND, await_agreement, cluster_with_disks, decide, log, put, status, value, with_disk};

/// Adds a cluster whose values are `shared` and one key with its name.
fn add_cluster(sim: &mut Sim, nodes: Range<NodeIndex>, name: &str) {
    for at in nodes.clone() {
        sim.add(with_disk(at)).unwrap();
        sim.join(at, nodes.start);
    }
    sim.run(SECOND);
    put(sim, nodes.start, "shared", name);
    put(sim, nodes.start, name, "v");
    sim.run(SECOND);
}

/// Production has the nodes 0 to 2. Staging has 3 and 4, and has written later.
fn joined_clusters() -> Sim {
    let mut sim = Sim::new(1);
    add_cluster(&mut sim, 0..3, "production");
    add_cluster(&mut sim, 3..5, "staging");
    sim.join(3, 0);
    sim
}

fn shown(sim: &Sim, at: NodeIndex) -> [Option<&str>; 3] {
    ["shared", "production", "staging"].map(|key| value(sim, at, key))
}

#[test]
fn two_clusters_exchange_no_values_and_a_newcomer_follows_its_seed() {
    let sim = &mut joined_clusters();
    let lines = log(sim, 3, 10 * SECOND);
    assert!(lines.iter().any(|line| line.contains("serf kv discard")), "{lines:?}");

    let newcomer = sim.add(Config { awaits_join: true, ..with_disk(5) }).unwrap();
    sim.join(newcomer, 1);
    sim.run(10 * SECOND);

    for at in [0, 1, 2, newcomer] {
        assert_eq!(shown(sim, at), [Some("production"), Some("v"), None]);
    }
    assert_eq!(shown(sim, 4), [Some("staging"), None, Some("v")]);
    assert_eq!((status(sim, 0).foreign, status(sim, 0).is_apart), (vec![sim.name(3), sim.name(4)], false));
    assert!(status(sim, 4).is_apart);
}

#[test]
fn operator_merges_two_clusters_with_one_command() {
    let sim = &mut joined_clusters();
    sim.run(10 * SECOND);

    decide(sim, 3, Decision::Merge).unwrap();

    await_agreement(sim, 10 * SECOND);
    assert_eq!(shown(sim, 0), [Some("staging"), Some("v"), Some("v")]);
    sim.run(10 * SECOND);
    assert_eq!(decide(sim, 0, Decision::Merge), Err(StateError::NoForeignCluster));
}

#[test]
fn operator_discards_only_the_smaller_cluster_and_its_values_are_saved() {
    let sim = &mut joined_clusters();
    sim.run(10 * SECOND);

    assert_eq!(decide(sim, 0, Decision::Discard), Err(StateError::NotApart));
    decide(sim, 3, Decision::Discard).unwrap();

    await_agreement(sim, 10 * SECOND);
    sim.run(SECOND);
    assert_eq!(shown(sim, 4), [Some("production"), Some("v"), None]);
    assert_eq!([3, 4].map(|at| sim.state_disk(at).dropped().len()), [2, 2]);
}

#[test]
fn nodes_that_have_written_alone_merge_unless_they_have_moved() {
    for has_moved in [false, true] {
        let sim = &mut Sim::new(1);
        add_cluster(sim, 0..3, "production");
        add_cluster(sim, 3..4, "staging");

        let mut content = sim.state_disk(3).content();
        content.has_moved = has_moved;
        sim.kill(3);
        sim.state_disk_mut(3).restore(content);
        sim.start(3).unwrap();
        sim.join(3, 0);
        sim.run(10 * SECOND);

        assert_eq!(value(sim, 0, "staging").is_none(), has_moved);
    }
}

#[test]
fn nodes_that_write_and_then_join_at_once_become_one_cluster() {
    for seed in 0..20 {
        let sim = &mut Sim::new(seed);
        for at in 0..8 {
            sim.add(with_disk(at)).unwrap();
            put(sim, at, &format!("k{at}"), "v");
        }
        (0..8).for_each(|at| _ = sim.join(at, (at + 1) % 8));

        await_agreement(sim, 10 * SECOND);
        sim.run(3 * SECOND);
        assert!(
            (0..8).all(|at| status(sim, at).cluster.is_some() && status(sim, at).keys == 8),
            "seed {seed}"
        );
    }
}

#[test]
fn renamed_node_leaves_no_ghost() {
    let sim = &mut cluster_with_disks(3);
    put(sim, 0, "k", "v");
    sim.run(SECOND);
    let former = sim.name(2);

    let mut content = sim.state_disk(2).content();
    content.former_name = Some(former.clone());
    sim.kill(2);
    sim.state_disk_mut(2).restore(content);
    sim.start_with(2, |config| config.gossip.name = "renamed".into()).unwrap();
    sim.join(2, 0);

    let is_gone = |sim: &Sim| sim.nodes().all(|node| node.member(former.as_bytes()).is_none());
    assert!(sim.until(30 * SECOND, SECOND, is_gone));
    assert_eq!((sim.status(0, 2), value(sim, 2, "k")), (Status::Alive, Some("v")));
}

/// Node 0 is down, and has the disk of another cluster.
fn with_moved_disk() -> Sim {
    let mut sim = Sim::new(1);
    add_cluster(&mut sim, 0..1, "staging");
    let mut content = sim.state_disk(0).content();
    content.has_moved = true;
    sim.kill(0);
    sim.state_disk_mut(0).restore(content);
    sim
}

#[test]
fn moved_disk_does_not_capture_a_cluster_that_is_a_moment_old() {
    let sim = &mut with_moved_disk();

    (1..3).for_each(|at| _ = sim.add(with_disk(at)).unwrap());
    sim.join(2, 1);
    put(sim, 1, "shared", "production");
    sim.run(SECOND / 10);
    assert_eq!(status(sim, 1).cluster, None);
    sim.start_with(0, |config| config.awaits_join = true).unwrap();
    sim.join(0, 1);
    sim.run(10 * SECOND);

    assert_eq!(shown(sim, 2), [Some("production"), None, None]);
    assert!(status(sim, 0).is_apart && !status(sim, 0).is_confirmed);
}

#[test]
fn operator_merges_a_cluster_that_cannot_settle_its_id_with_a_moved_disk() {
    let sim = &mut with_moved_disk();

    // Without its peer, node 1 has no majority for its ID.
    (1..3).for_each(|at| _ = sim.add(with_disk(at)).unwrap());
    sim.join(2, 1);
    put(sim, 1, "production", "v");
    sim.run(SECOND / 10);
    sim.power_off(2);
    sim.start_with(0, |config| config.awaits_join = true).unwrap();
    sim.join(0, 1);
    let lines = log(sim, 1, 20 * SECOND);
    assert!(lines.iter().any(|line| line.contains("serf kv merge")), "{lines:?}");
    assert_eq!(status(sim, 1).cluster, None);

    decide(sim, 1, Decision::Merge).unwrap();
    sim.run(10 * SECOND);

    for at in 0..2 {
        assert_eq!(shown(sim, at), [Some("staging"), Some("v"), Some("v")]);
    }
}
