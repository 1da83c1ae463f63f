//! Nodes that lack the state of their cluster.

use serfdom_proto::serf::state::{StateError, Write};
use serfdom_proto::serf::{Command, Status, Tags};
use serfdom_sim::{Latency, Link, NodeIndex, Sim};

use crate::state::{
    MS, SECOND, agrees, await_agreement, cluster, cluster_with_disks, newcomer, node, put, register, restart,
    status, unmarked, value, write,
};

/// A cluster with more values than one page holds, and with a state of its first node.
fn filled(nodes: usize) -> Sim {
    let mut sim = cluster(nodes);
    for n in 0..1500 {
        put(&mut sim, 0, &format!("k{n}"), "v");
    }
    register(&mut sim, 0, "k", "v");
    await_agreement(&mut sim, 10 * SECOND);
    sim.run(5 * SECOND);
    sim
}

/// Checks that a node of a [`filled`] cluster shows all of the state, or an error.
#[track_caller]
fn assert_complete_or_behind(sim: &Sim, at: NodeIndex) {
    let node = node(sim, at);
    let values = node.values("").map(Iterator::count);
    assert!(matches!(values, Ok(1500) | Err(StateError::NotCaughtUp)), "{values:?}");
    let state = node.member_state(b"n0000");
    assert!(!matches!(&state, Ok(Some(state)) if state.is_empty()), "{state:?}");
}

#[test]
fn latecomers_show_all_of_the_state_or_an_error() {
    let sim = &mut filled(3);
    for at in 3..6 {
        sim.add(newcomer(at)).unwrap();
    }
    assert_eq!(node(sim, 3).value("k0"), Err(StateError::NotCaughtUp));
    assert_eq!(write(sim, 3, Write::delete_prefix("k")), Err(StateError::NotCaughtUp));

    for at in 3..6 {
        sim.join(at, 1);
    }
    let until = sim.now() + 200 * MS;
    while sim.step(until) {
        (3..6).for_each(|at| assert_complete_or_behind(sim, at));
    }
    assert!(agrees(sim));
}

#[test]
fn restarted_node_catches_up_without_a_join() {
    let sim = &mut filled(4);
    sim.start_with(3, |config| config.awaits_join = true).unwrap();

    let until = sim.now() + 3 * SECOND;
    while sim.step(until) {
        assert_complete_or_behind(sim, 3);
    }
    assert!(agrees(sim));
}

#[test]
fn repair_that_overtakes_the_member_list_does_not_end_the_wait() {
    let sim = &mut cluster(8);
    register(sim, 0, "k", "v");
    sim.network.link.latency = Latency::Uniform(MS, 60 * MS);

    for round in 0..100 {
        sim.run(5 * SECOND + 10 * MS);
        sim.start_with(7, |config| config.awaits_join = true).unwrap();
        // This gossip makes most members known before the join does.
        for at in 1..7 {
            let tags = Tags::from([("round".into(), round.to_string())]);
            sim.command(at, |id| Command::SetTags { id, tags });
        }

        let until = sim.now() + 2 * SECOND;
        while sim.step(until) {
            let state = node(sim, 7).member_state(b"n0000");
            assert!(!matches!(&state, Ok(Some(state)) if state.is_empty()), "round {round}");
        }
        assert!(node(sim, 7).member_state(b"n0000").is_ok());
    }
}

#[test]
fn latecomers_that_are_cut_off_after_their_join_stay_behind() {
    for latecomers in [3..4, 3..5] {
        let sim = &mut filled(3);
        for at in latecomers.clone() {
            sim.add(newcomer(at)).unwrap();
            sim.join(at, 0);
        }
        let until = sim.now() + SECOND;
        for at in latecomers.clone() {
            while sim.status(at, 2) != Status::Alive {
                assert!(sim.step(until));
            }
        }
        sim.network.partitions = latecomers.clone().map(|at| (at, 1)).collect();

        sim.run(120 * SECOND);
        assert_eq!(sim.status(3, 0), Status::Failed);
        assert_eq!(node(sim, 3).value("k0"), Err(StateError::NotCaughtUp));

        sim.network.heal();
        await_agreement(sim, 60 * SECOND);
    }
}

#[test]
fn failed_member_keeps_a_latecomer_from_its_values_but_not_from_the_states_of_live_members() {
    let sim = &mut Sim::new(1);
    for config in [unmarked(0), newcomer(1), newcomer(2)] {
        sim.add(config).unwrap();
    }
    sim.join(1, 0);
    sim.run(5 * SECOND);
    sim.power_off(1);

    sim.join(2, 0);
    sim.run(60 * SECOND);

    assert_eq!(sim.status(2, 1), Status::Failed);
    assert_eq!(node(sim, 2).member_states().map(|states| states.len()), Ok(2));
    assert_eq!(node(sim, 2).value("k"), Err(StateError::NotCaughtUp));
}

#[test]
fn latecomer_catches_up_although_its_source_loses_power() {
    let sim = &mut filled(2);
    sim.add(newcomer(2)).unwrap();
    let sent = |sim: &Sim, at| node(sim, at).gossip().stats().stream_sent;
    let before = sent(sim, 0);
    sim.join(2, 0);
    while node(sim, 2).gauges().shared_keys == 0 {
        assert!(sim.step(sim.now() + SECOND));
    }
    let source = if sent(sim, 0) > before + 10_000 { 0 } else { 1 };
    sim.power_off(source);

    assert!(sim.until(15 * SECOND, 10 * MS, |sim| node(sim, 2).value("k0").is_ok()));
    assert_eq!(node(sim, 2).values("").unwrap().count(), 1500);
    assert!(node(sim, 2).stats().state_repairs_failed > 0);
}

#[test]
fn nodes_that_start_at_once_catch_up_with_each_other() {
    for (nodes, loss) in [(2, 0.0), (3, 0.0), (30, 0.0), (30, 0.05)] {
        let sim = &mut Sim::new(1);
        sim.network.link = Link::lossy(loss);
        for at in 0..nodes {
            sim.add(newcomer(at)).unwrap();
        }
        put(sim, nodes - 1, "k", "v");
        for at in 1..nodes {
            sim.join(at, 0);
        }

        await_agreement(sim, if loss == 0.0 { 3 * SECOND } else { 10 * SECOND });
        assert_eq!(value(sim, 0, "k"), Some("v"));
    }
}

/// Starts a node with a state. It joins the first node.
fn start_next(sim: &mut Sim) {
    let at = sim.node_count();
    sim.add(newcomer(at)).unwrap();
    register(sim, at, "k", "v");
    if at > 0 {
        sim.join(at, 0);
    }
}

/// Starts ten nodes in each second, until there are this many.
fn start_slowly(sim: &mut Sim, nodes: usize) {
    while sim.node_count() < nodes {
        start_next(sim);
        sim.run(100 * MS);
    }
}

#[test]
fn large_cluster_catches_up_while_further_nodes_keep_starting() {
    let sim = &mut Sim::new(1);

    (0..40).for_each(|_| start_next(sim));
    start_slowly(sim, 80);
    let lacks_states = sim.nodes().all(|node| node.member_state(b"").is_err());
    assert!(lacks_states, "the next node may belong to a cluster that has kept running");
    assert!(sim.nodes().all(|node| node.value("k").is_err()), "the next node may have the newest values");

    start_slowly(sim, 160);
    assert!((0..30).all(|at| node(sim, at).member_state(b"").is_ok() && node(sim, at).value("k").is_ok()));
}

#[test]
fn large_cluster_waits_for_the_values_of_a_late_member_that_is_slow_to_send_them() {
    let sim = &mut Sim::new(1);
    start_slowly(sim, 40);

    // The value is too large for gossip.
    let late = sim.add(newcomer(40)).unwrap();
    put(sim, late, "k", &"v".repeat(4000));
    sim.network.faults.entry(late).or_default().refuses_streams = true;
    sim.join(late, 0);

    start_slowly(sim, 130);
    assert_eq!(sim.status(0, late), Status::Alive);
    assert!(sim.nodes().all(|node| node.value("k").is_err()));

    sim.network.heal();
    await_agreement(sim, 30 * SECOND);
    assert!(value(sim, 0, "k").is_some());
}

#[test]
fn half_of_a_large_cluster_waits_for_all_of_the_other_half_when_that_returns_at_once() {
    let sim = &mut cluster_with_disks(40);
    put(sim, 0, "k", "old");
    sim.run(15 * SECOND);
    (0..39).for_each(|at| sim.kill(at));
    put(sim, 39, "k", &"new".repeat(1500));
    sim.kill(39);

    (0..20).for_each(|at| restart(sim, at, 0));
    sim.run(15 * SECOND);
    sim.network.faults.entry(39).or_default().refuses_streams = true;
    (20..40).for_each(|at| restart(sim, at, 0));
    sim.run(4 * SECOND);

    assert_eq!(sim.status(0, 39), Status::Alive);
    assert!((0..39).all(|at| !status(sim, at).is_confirmed));
}

#[test]
fn nodes_that_start_at_once_catch_up_although_one_of_them_fails() {
    let sim = &mut Sim::new(1);
    for at in 0..5 {
        sim.add(newcomer(at)).unwrap();
    }
    for at in 1..5 {
        sim.join(at, 0);
    }
    while sim.status(0, 4) != Status::Alive {
        assert!(sim.step(sim.now() + SECOND));
    }
    sim.power_off(4);

    await_agreement(sim, 30 * SECOND);
}

#[test]
fn first_node_of_a_cluster_is_never_behind() {
    let sim = &mut Sim::new(1);
    sim.add(Sim::lan(0)).unwrap();
    put(sim, 0, "k", "v");
    for at in 1..4 {
        sim.add(newcomer(at)).unwrap();
        sim.join(at, 0);
    }

    let until = sim.now() + SECOND;
    while sim.step(until) {
        assert_eq!(value(sim, 0, "k"), Some("v"));
    }
    assert!(agrees(sim));
}
