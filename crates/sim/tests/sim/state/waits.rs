//! Nodes that must not take themselves for their cluster, and the ways out.

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::{Decision, StateError, Write};
use serfdom_proto::serf::{Command, Config};
use serfdom_proto::swim::{Address, Peer, SeedCommand, SeedOrigin, SeedPurpose, SeedSettings, SeedState};
use serfdom_sim::{Fault, NodeIndex, Sim};

use crate::state::{SECOND, await_agreement, decide, newcomer, node, put, status, value, with_disk, write};

pub(super) fn cluster_with_snapshots(nodes: usize) -> Sim {
    let mut sim = Sim::new(1);
    for at in 0..nodes {
        let snapshot = Some(Replay::new(false).finish());
        sim.add(Config { snapshot, awaits_join: true, ..with_disk(at) }).unwrap();
        sim.join(at, 0);
    }
    sim.run(SECOND);
    put(&mut sim, 0, "k", "v");
    sim.run(2 * SECOND);
    sim
}

/// Tells a node that these seeds have not answered its join.
pub(super) fn report_silent_seeds(sim: &mut Sim, at: NodeIndex, seeds: impl Iterator<Item = NodeIndex>) {
    let seeds = seeds.map(|seed| (sim.peer(seed), SeedState::Down)).collect();
    let settings = SeedSettings::new(SeedPurpose::Remainder, 30 * SECOND);
    let found = SeedCommand::Found { origin: SeedOrigin::Names, seeds, has_failed_lookup: false };
    for command in [SeedCommand::Follow(settings), found] {
        sim.command(at, |_| Command::Seeds(1, command));
    }
}

pub(super) fn force_leave(sim: &mut Sim, at: NodeIndex, of: NodeIndex) {
    let name = sim.name(of);
    sim.command(at, |id| Command::ForceLeave { id, name, prune: true });
}

#[test]
fn old_disk_and_a_new_node_serve_stale_values_until_the_cluster_is_back() {
    let sim = &mut cluster_with_snapshots(5);
    sim.kill(4);
    write(sim, 0, Write::delete("k").with_copies(4)).unwrap();
    (0..4).for_each(|at| sim.kill(at));

    sim.start(4).unwrap();
    let new = sim.add(newcomer(5)).unwrap();
    sim.join(new, 4);
    sim.run(15 * SECOND);

    assert_eq!((status(sim, 4).is_readable, status(sim, 4).is_confirmed), (true, false));
    assert_eq!(status(sim, 4).awaited.len(), 4);
    assert_eq!(node(sim, new).value("k").err(), Some(StateError::NotCaughtUp));

    sim.run(10 * SECOND);
    assert_eq!(value(sim, new, "k"), Some("v"));
    for at in [4, new] {
        assert!(status(sim, at).is_possibly_stale && !status(sim, at).is_confirmed);
        assert_eq!(status(sim, at).awaited.len(), 4);
    }

    (0..2).for_each(|at| sim.start(at).unwrap());
    assert!(sim.until(30 * SECOND, SECOND, |sim| sim.nodes().all(|node| !node.awaits_values())));
    assert_eq!(value(sim, new, "k"), None);
}

#[test]
fn two_new_nodes_wait_for_their_silent_seeds_until_an_operator_accepts() {
    let sim = &mut cluster_with_snapshots(3);
    (0..3).for_each(|at| sim.kill(at));
    for at in 3..5 {
        sim.add(newcomer(at)).unwrap();
        report_silent_seeds(sim, at, 0..3);
    }
    sim.join(4, 3);
    sim.run(60 * SECOND);
    assert!(node(sim, 3).value("k").is_err() && node(sim, 4).value("k").is_err());
    assert_eq!(status(sim, 3).awaited, ["10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946"]);

    decide(sim, 3, Decision::Accept).unwrap();

    await_agreement(sim, 3 * SECOND);
}

#[test]
fn last_machine_serves_after_the_others_are_removed() {
    // After a minute, the snapshot no longer names them.
    for pause in [0, 60] {
        let sim = &mut cluster_with_snapshots(3);
        (0..2).for_each(|at| sim.kill(at));
        sim.run(pause * SECOND);
        sim.start(2).unwrap();
        report_silent_seeds(sim, 2, 0..2);
        sim.run(5 * SECOND);

        force_leave(sim, 2, 0);
        assert!(node(sim, 2).gauges().awaits_state, "{pause}");
        force_leave(sim, 2, 1);

        assert!(!node(sim, 2).gauges().awaits_state && status(sim, 2).is_confirmed, "{pause}");
        assert!(node(sim, 2).member_states().is_ok());
    }
}

#[test]
fn lone_node_with_a_damaged_disk_serves_but_does_not_vouch() {
    let sim = &mut Sim::new(1);
    let mut config = with_disk(0);
    config.stored_state.as_mut().unwrap().is_damaged = true;
    sim.add(config).unwrap();
    put(sim, 0, "k", "v");

    for _ in 0..2 {
        assert_eq!((value(sim, 0, "k"), status(sim, 0).is_confirmed), (Some("v"), false));
        assert!(node(sim, 0).member_states().is_ok());
        sim.start(0).unwrap();
    }

    decide(sim, 0, Decision::Accept).unwrap();
    sim.run(SECOND);
    sim.start(0).unwrap();
    assert!(status(sim, 0).is_confirmed);
}

#[test]
fn operator_ends_the_wait_for_a_live_member_that_sends_no_values() {
    let sim = &mut cluster_with_snapshots(2);
    sim.kill(0);
    write(sim, 1, Write::put("large", vec![0; 3000])).unwrap();
    sim.network.faults.insert(1, Fault { refuses_streams: true, ..Fault::default() });
    sim.start(0).unwrap();
    sim.join(1, 0);
    sim.run(120 * SECOND);
    assert!(!status(sim, 0).is_confirmed);

    decide(sim, 0, Decision::Accept).unwrap();

    assert!(sim.until(2 * SECOND, SECOND, |sim| status(sim, 0).is_confirmed));
}

#[test]
fn further_members_do_not_prolong_the_wait_after_an_acceptance() {
    let sim = &mut cluster_with_snapshots(2);
    sim.kill(0);
    write(sim, 1, Write::put("large", vec![0; 3000])).unwrap();
    sim.network.faults.insert(1, Fault { refuses_streams: true, ..Fault::default() });
    sim.start(0).unwrap();
    sim.join(1, 0);
    sim.run(SECOND);
    decide(sim, 0, Decision::Accept).unwrap();

    for at in 2..5 {
        assert!(!status(sim, 0).is_confirmed);
        sim.add(newcomer(at)).unwrap();
        sim.join(at, 0);
        sim.run(21 * SECOND);
    }

    assert!(status(sim, 0).is_confirmed);
}

/// Starts three new nodes whose join lists have all three, and three addresses that never answer.
fn cluster_with_dead_addresses(are_second_addresses: bool) -> Sim {
    let mut sim = Sim::new(1);
    (0..3).for_each(|at| _ = sim.add(newcomer(at)).unwrap());
    for at in 0..3 {
        let mut commands = vec![SeedCommand::Follow(SeedSettings::new(SeedPurpose::Remainder, 30 * SECOND))];
        let mut seeds = Vec::new();
        for seed in 0..3 {
            let addr = Address::new(&[10, 9, 9, seed as u8], 7946);
            commands.extend(
                are_second_addresses.then(|| SeedCommand::SameHost(vec![addr.clone(), sim.addr(seed)])),
            );
            seeds.extend([
                (sim.peer(seed), SeedState::Answered),
                (Peer { addr, name: None }, SeedState::Down),
            ]);
        }
        commands.push(SeedCommand::Found { origin: SeedOrigin::Names, seeds, has_failed_lookup: false });
        commands.into_iter().for_each(|command| _ = sim.command(at, |_| Command::Seeds(1, command)));
        sim.join(at, 0);
    }
    sim
}

#[test]
fn seed_with_two_addresses_counts_once() {
    let sim = &mut cluster_with_dead_addresses(true);
    assert!(sim.until(3 * SECOND, SECOND, |sim| sim.nodes().all(|node| !node.awaits_values())));
}

#[test]
fn new_cluster_serves_although_half_of_its_seeds_are_retired() {
    let sim = &mut cluster_with_dead_addresses(false);
    put(sim, 0, "k", "v");
    await_agreement(sim, 25 * SECOND);
    assert!(status(sim, 1).is_possibly_stale);
}
