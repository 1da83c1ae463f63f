//! A node and its cluster agree again within 2 s of a restart or of a short outage. All times are simulated.

use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::{Command, Config, Event, Status};
use serfdom_proto::swim::Address;
use serfdom_sim::{Firewall, Link, NodeIndex, Scenario, Sim, Stall, run_scenario};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(10);
const SIZES: [usize; 5] = [2, 3, 4, 5, 20];
const SEEDS: u64 = 3;

/// A cluster whose observers have tested the stream ports of their members.
fn formed(seed: u64, nodes: usize) -> Sim {
    let mut sim = Sim::converged(seed, nodes, &Sim::lan(0), Link::lan()).unwrap();
    sim.run(5 * SECOND + Duration::from_millis(197) * seed as u32);
    sim
}

/// Calls `test` with clusters of each size and seed, and with a text that names the cluster.
fn in_each_cluster(test: impl Fn(Sim, &str)) {
    for nodes in SIZES {
        for seed in 0..SEEDS {
            test(formed(seed, nodes), &format!("{nodes} nodes, seed {seed}"));
        }
    }
}

fn running(sim: &Sim) -> Vec<NodeIndex> {
    (0..sim.node_count()).filter(|at| sim.is_up(*at)).collect()
}

/// Whether all running nodes list each other as alive, at their current addresses.
fn all_agree(sim: &Sim) -> bool {
    let lists = |at: NodeIndex, of: NodeIndex| {
        let member = sim.node(at).unwrap().member(sim.name(of).as_bytes());
        member.is_some_and(|member| member.status == Status::Alive && member.addr == sim.addr(of))
    };
    let running = running(sim);
    running.iter().all(|at| running.iter().all(|of| lists(*at, *of)))
}

#[track_caller]
fn assert_agreement(sim: &mut Sim, what: &str) {
    sim.run(2 * SECOND);
    for step in 0..30 {
        assert!(all_agree(sim), "no agreement {:?} after the outage: {what}", 2 * SECOND + step * SECOND / 3);
        sim.run(SECOND / 3);
    }
}

fn is_failed_everywhere(sim: &Sim, of: NodeIndex) -> bool {
    running(sim).into_iter().all(|at| sim.status(at, of) == Status::Failed)
}

fn start_at_new_address(sim: &mut Sim, at: NodeIndex) {
    sim.start_with(at, |config| config.gossip.advertise = Address::new(&[10, 9, 9, 9], 7946)).unwrap();
}

#[test]
fn node_without_state_and_join_address_is_back_after_a_restart() {
    for pause in [0, 300, 2_000, 40_000, 200_000].map(Duration::from_millis) {
        in_each_cluster(|mut sim, what| {
            sim.kill(0);
            sim.run(pause);
            sim.start(0).unwrap();
            assert_agreement(&mut sim, &format!("{what}, down for {pause:?}"));
        });
    }
}

#[test]
fn unnoticed_restart_is_found_although_all_clocks_differ() {
    for seed in 0..40 {
        let mut sim = Sim::new(seed);
        for at in 0..7 {
            sim.add(Sim::lan(at)).unwrap();
            sim.set_clock(at, sim.now() + Duration::from_millis(1_370) * (at * at) as u32);
            sim.start(at).unwrap();
        }
        (1..7).for_each(|at| _ = sim.join(at, 0));
        sim.run(15 * SECOND + 3 * STEP * seed as u32);

        sim.start(seed as usize % 7).unwrap();

        assert_agreement(&mut sim, &format!("seed {seed}"));
    }
}

#[test]
fn last_survivor_finds_all_restarted_nodes() {
    let mut sim = formed(1, 5);
    (1..5).for_each(|at| sim.power_off(at));
    sim.run(120 * SECOND);
    (1..5).for_each(|at| sim.start(at).unwrap());
    assert_agreement(&mut sim, "four restarts");
}

#[test]
fn member_is_back_after_its_firewall_has_rejected_gossip() {
    for firewall in [Firewall::RejectsIncoming, Firewall::RejectsAll] {
        for seconds in [1, 3, 10] {
            in_each_cluster(|mut sim, what| {
                sim.set_firewall(0, firewall);
                sim.run(seconds * SECOND);
                sim.set_firewall(0, Firewall::Open);
                assert_agreement(&mut sim, &format!("{what}, {firewall:?} for {seconds} s"));
            });
        }
    }
}

#[test]
fn member_is_back_after_its_link_was_down() {
    for seconds in [3, 5, 10, 30, 100] {
        in_each_cluster(|mut sim, what| {
            sim.network.partitions.insert(0, 1);
            sim.run(seconds * SECOND);
            sim.network.heal();
            assert_agreement(&mut sim, &format!("{what}, down for {seconds} s"));
        });
    }
}

#[test]
fn killed_member_returns_at_a_new_address() {
    for pause in [0, 2, 40].map(Duration::from_secs) {
        in_each_cluster(|mut sim, what| {
            sim.kill(0);
            sim.run(pause);
            // Another host has the old address, and refuses connections.
            let mut vacant = Sim::lan(0);
            start_at_new_address(&mut sim, 0);
            vacant.gossip.name = "vacant".into();
            let vacant = sim.add(vacant).unwrap();
            sim.kill(vacant);
            sim.join(0, 1);
            assert_agreement(&mut sim, &format!("{what}, down for {pause:?}"));
        });
    }
}

#[test]
fn member_returns_at_a_new_address_when_the_silent_old_one_has_failed() {
    in_each_cluster(|mut sim, what| {
        sim.power_off(0);
        start_at_new_address(&mut sim, 0);
        sim.join(0, 1);
        let until = sim.now() + 30 * SECOND;
        while let Some((at, event)) = sim.advance(until) {
            assert!(!matches!(event, Event::NameLost { .. }), "{what}");
            if at != 0 && matches!(event, Event::Member(_)) {
                break;
            }
        }
        assert_agreement(&mut sim, what);
    });
}

#[test]
fn node_that_does_not_remember_its_former_address_disputes_its_name_only_until_it_is_accepted() {
    for seed in 0..SEEDS {
        let sim = &mut formed(seed, 5);
        let disputed = |sim: &Sim| sim.node(0).unwrap().gauges().disputed_names;
        sim.power_off(0);
        sim.wipe(0);
        start_at_new_address(sim, 0);
        sim.join(0, 1);
        assert!(sim.until(SECOND, STEP / 100, |sim| disputed(sim) == 1), "seed {seed}");

        assert!(sim.until(30 * SECOND, STEP, all_agree), "seed {seed}");
        sim.run(2 * SECOND);

        assert_eq!(disputed(sim), 0, "seed {seed}");
    }
}

/// Moves node 0 to a new address while node 2 is frozen, so that only node 2 still lists the old one.
fn cluster_with_a_missed_move(seed: u64) -> Sim {
    let mut sim = formed(seed, 5);
    sim.stall(2, Stall::Frozen);
    sim.network.partitions.insert(2, 1);
    sim.kill(0);
    sim.wipe(0);
    assert!(
        sim.until(30 * SECOND, STEP, |sim| [1, 3, 4].iter().all(|at| sim.status(*at, 0) == Status::Failed))
    );

    start_at_new_address(&mut sim, 0);
    sim.join(0, 1);
    sim.run(5 * SECOND);
    sim
}

/// Lets node 2 pass on the old address, and checks that this is no dispute for the listener.
fn assert_no_dispute_by_old_address(sim: &mut Sim, listener: NodeIndex, seed: u64) {
    sim.network.heal();
    sim.resume(2);
    sim.join(2, listener);

    assert!(sim.until(SECOND, STEP, |sim| sim.node(listener).unwrap().stats().conflicts > 0), "seed {seed}");
    assert!(sim.until(60 * SECOND, STEP, all_agree), "seed {seed}");
    assert_eq!(sim.node(listener).unwrap().gauges().disputed_names, 0, "seed {seed}");
}

#[test]
fn old_address_of_a_member_is_no_dispute_for_a_node_that_started_after_the_move() {
    for seed in 0..SEEDS {
        let sim = &mut cluster_with_a_missed_move(seed);
        let newcomer = sim.add(Sim::lan(5)).unwrap();
        sim.join(newcomer, 1);
        sim.run(SECOND);

        assert_no_dispute_by_old_address(sim, newcomer, seed);
    }
}

#[test]
fn old_address_is_no_dispute_for_the_member_that_has_forgotten_it() {
    for seed in 0..SEEDS {
        assert_no_dispute_by_old_address(&mut cluster_with_a_missed_move(seed), 0, seed);
    }
}

/// Lets a second node claim the name of node 0 from another address, until node 1 has noticed. Returns that node.
fn add_twin(sim: &mut Sim) -> NodeIndex {
    let mut config = Sim::lan(sim.node_count());
    config.gossip.name = sim.name(0).clone();
    let twin = sim.add(config).unwrap();
    sim.join(twin, 1);
    assert!(sim.until(SECOND, STEP / 100, |sim| disputed_names(sim) == 1));
    twin
}

fn disputed_names(sim: &Sim) -> usize {
    sim.node(1).unwrap().gauges().disputed_names
}

#[test]
fn name_is_no_longer_disputed_when_its_member_has_failed() {
    let sim = &mut formed(0, 3);
    let twin = add_twin(sim);

    sim.power_off(twin);
    sim.power_off(0);

    assert!(sim.until(30 * SECOND, SECOND, |sim| is_failed_everywhere(sim, 0)));
    assert_eq!(disputed_names(sim), 0);
}

#[test]
fn name_is_no_longer_disputed_five_minutes_after_its_twin_has_stopped() {
    let sim = &mut formed(0, 3);
    let twin = add_twin(sim);

    sim.power_off(twin);

    sim.run(240 * SECOND);
    assert_eq!(disputed_names(sim), 1);
    sim.run(120 * SECOND);
    assert_eq!(disputed_names(sim), 0);
}

#[test]
fn node_that_has_missed_a_move_accepts_the_new_address_soon_after_it_sees_it() {
    for seed in 0..SEEDS {
        let mut sim = formed(seed, 40);
        sim.power_off(0);
        sim.network.partitions.insert(2, 1);
        start_at_new_address(&mut sim, 0);
        sim.join(0, 1);
        sim.run(18 * SECOND);

        sim.network.heal();
        sim.run(2 * SECOND);
        sim.join(2, 1);
        sim.run(10 * SECOND);

        assert_agreement(&mut sim, &format!("seed {seed}"));
    }
}

#[test]
fn killed_member_is_detected_soon_after_another_one_is_gone() {
    for (nodes, seed) in [3, 4, 5, 10].into_iter().flat_map(|nodes| (0..10).map(move |seed| (nodes, seed))) {
        for leaves in [false, true] {
            let mut sim = formed(seed, nodes);
            if leaves {
                sim.command(0, |id| Command::Leave { id });
                sim.run(3 * SECOND);
            }
            sim.kill(0);
            sim.run(3 * SECOND);
            sim.kill(1);
            let is_detected = sim.until(SECOND * 3 / 2, STEP, |sim| is_failed_everywhere(sim, 1));
            assert!(is_detected, "{nodes} nodes, seed {seed}, the first one leaves: {leaves}");
        }
    }
}

#[test]
fn two_members_that_are_killed_together_are_detected_soon() {
    for (nodes, seed) in [3, 4, 5].into_iter().flat_map(|nodes| (0..300).map(move |seed| (nodes, seed))) {
        let mut sim = formed(seed, nodes);
        sim.kill(0);
        sim.kill(1);
        let both = |sim: &Sim| is_failed_everywhere(sim, 0) && is_failed_everywhere(sim, 1);
        assert!(sim.until(SECOND * 5 / 2, STEP, both), "{nodes} nodes, seed {seed}");
    }
}

#[test]
fn node_whose_firewall_rejects_everything_for_seconds_lists_no_member_as_failed() {
    for seed in 0..SEEDS {
        let mut sim = formed(seed, 6);
        sim.set_firewall(0, Firewall::RejectsAll);
        sim.run(3 * SECOND);
        assert_eq!(sim.node(0).unwrap().gauges().failed, 0, "seed {seed}");
    }
}

fn with_snapshot(at: NodeIndex) -> Config {
    let mut config = Sim::lan(at);
    config.snapshot = Some(Replay::new(false).finish());
    config
}

#[test]
fn silent_members_of_the_snapshot_do_not_delay_the_rejoin() {
    for seed in 0..SEEDS {
        let mut sim = Sim::new(seed);
        (0..6).for_each(|at| _ = sim.add(with_snapshot(at)).unwrap());
        (1..6).for_each(|at| _ = sim.join(at, 0));
        sim.run(10 * SECOND);
        (0..6).for_each(|at| sim.kill(at));
        (2..6).for_each(|at| sim.power_off(at));
        sim.start(0).unwrap();
        sim.run(50 * SECOND);
        sim.wipe(1);
        sim.start(1).unwrap();
        assert_agreement(&mut sim, &format!("seed {seed}"));
    }
}

fn fire(sim: &mut Sim, at: NodeIndex, name: &str) {
    sim.command(at, |id| Command::UserEvent { id, name: name.into(), payload: Vec::new(), coalesce: false });
}

/// Joins as `start_join` and `retry_join` do.
fn join_without_replay(sim: &mut Sim, at: NodeIndex, to: NodeIndex) {
    let peers = vec![serfdom_proto::swim::Peer { addr: sim.addr(to), name: None }];
    sim.command(at, |id| Command::Join { id, peers, ignore_old: true });
}

/// Runs for longer than a push/pull interval. Returns the user events that a node has reported.
fn events_of(sim: &mut Sim, node: NodeIndex) -> Vec<String> {
    let until = sim.now() + 70 * SECOND;
    let mut names = Vec::new();
    while let Some((at, event)) = sim.advance(until) {
        if let (true, Event::User(event)) = (at == node, event) {
            names.push(event.name.to_string());
        }
    }
    names
}

#[test]
fn restarted_node_receives_missed_events_but_none_from_before_its_first_start() {
    for joins_again in [false, true] {
        let mut sim = formed(1, 2);
        fire(&mut sim, 0, "before");
        sim.run(10 * SECOND);
        let node = sim.add(with_snapshot(2)).unwrap();
        join_without_replay(&mut sim, node, 0);
        assert_eq!(events_of(&mut sim, node), [""; 0]);

        sim.kill(node);
        sim.run(10 * SECOND);
        fire(&mut sim, 0, "missed");
        sim.run(60 * SECOND);
        sim.start(node).unwrap();
        if joins_again {
            join_without_replay(&mut sim, node, 0);
        }
        assert_eq!(events_of(&mut sim, node), ["missed"], "joins again: {joins_again}");
    }
}

#[test]
fn node_that_joins_again_after_a_partition_receives_missed_events() {
    let mut sim = formed(1, 3);
    sim.network.partitions.insert(2, 1);
    sim.run(60 * SECOND);
    fire(&mut sim, 0, "missed");
    sim.run(60 * SECOND);
    sim.network.heal();
    join_without_replay(&mut sim, 2, 0);
    assert_eq!(events_of(&mut sim, 2), ["missed"]);
}

#[test]
fn node_without_state_runs_no_old_event_after_joining_an_empty_seed() {
    for joins_first in [false, true] {
        let mut sim = formed(1, 4);
        fire(&mut sim, 3, "old");
        sim.run(10 * SECOND);
        sim.kill(0);
        sim.start(1).unwrap();
        if !joins_first {
            sim.run(3 * SECOND);
        }
        sim.start(0).unwrap();
        join_without_replay(&mut sim, 1, 0);
        assert_eq!(events_of(&mut sim, 1), [""; 0], "joins first: {joins_first}");
    }
}

#[test]
fn restarted_node_receives_the_first_event_of_its_cluster() {
    let mut sim = formed(1, 2);
    let node = sim.add(with_snapshot(2)).unwrap();
    join_without_replay(&mut sim, node, 0);
    sim.run(10 * SECOND);
    sim.kill(node);
    sim.run(10 * SECOND);
    fire(&mut sim, 0, "missed");
    sim.run(60 * SECOND);
    sim.start(node).unwrap();
    join_without_replay(&mut sim, node, 0);
    assert_eq!(events_of(&mut sim, node), ["missed"]);
}

#[test]
fn first_event_reaches_all_nodes_of_a_cluster_that_has_just_formed() {
    for seed in 0..40 {
        let mut sim = Sim::new(seed);
        (0..5).for_each(|at| _ = sim.add(Sim::lan(at)).unwrap());
        for at in 1..5 {
            join_without_replay(&mut sim, at, at - 1);
            sim.run(Duration::from_millis(3));
        }
        sim.run(STEP * seed as u32);
        fire(&mut sim, 4, "first");
        assert_eq!(events_of(&mut sim, 0), ["first"], "seed {seed}");
    }
}

#[test]
fn only_peer_finds_a_node_that_reboots_during_a_long_probe() {
    for seed in 0..20 {
        let mut sim = formed(seed, 2);
        sim.power_off(0);
        sim.run(SECOND + 10 * STEP * seed as u32);
        sim.start(0).unwrap();
        assert_agreement(&mut sim, &format!("seed {seed}"));
    }
}

#[test]
fn scenarios_with_a_late_recovery_break_no_rule() {
    for (seed, cause) in [
        (900_058, "wrong clocks"),
        (900_369, "wrong clocks"),
        (7_312_064, "a restart during the long probe of an unhealthy peer"),
        (7_313_631, "a member that has failed only for a node that was cut off"),
        (7_311_753, "a forged incarnation that a restarted peer lags behind"),
        (8_425_510, "a refutation that gossip does not bring to the caller"),
        (9_646_459, "a member that has failed only for a node behind a rejecting firewall"),
        (2243, "the refutation of a death that gossip does not bring to one member"),
        (11_001_224, "the same after a push/pull"),
    ] {
        let result = run_scenario(&Scenario::draw(seed, 9), None);
        assert!(result.is_ok(), "seed {seed}, with {cause}: {result:?}");
    }
}
