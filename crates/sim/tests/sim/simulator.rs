//! Tests of the simulator, and of clusters in it: reproducible runs, stalls, crashes and hostile messages.

use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::{Command, Event, MemberEventKind, Outcome, Status, Tags};
use serfdom_proto::swim::Instant;
use serfdom_sim::{Action, Attack, Base, Claim, Fault, Link, Number, Scenario, Sim, Stall, run_scenario};

const SECOND: Duration = Duration::from_secs(1);

fn cluster(seed: u64, nodes: usize, link: Link) -> Sim {
    let mut sim = Sim::new(seed);
    sim.network.link = link;
    for i in 0..nodes {
        sim.add(Sim::lan(i)).unwrap();
    }
    sim
}

fn formed(seed: u64, nodes: usize, link: Link) -> Sim {
    Sim::converged(seed, nodes, &Sim::lan(0), link).unwrap()
}

#[test]
fn cluster_forms_by_joins_despite_packet_loss() {
    let mut sim = cluster(3, 5, Link::lossy(0.2));
    let ids: Vec<_> = (1..5).map(|at| sim.join(at, 0)).collect();
    let mut joined = 0;
    let until = sim.now() + 60 * SECOND;
    while let Some((_, event)) = sim.advance(until) {
        if let Event::Done { id, outcome: Outcome::Joined { contacted, failed } } = event {
            assert!(ids.contains(&id) && contacted.len() == 1 && failed.is_empty());
            joined += 1;
        }
    }
    assert_eq!(joined, 4);
    assert!((0..5).all(|at| sim.node(at).unwrap().member_count() == 5));
    assert!(sim.traffic.lost > 0);
    // Nodes repeat push/pulls from time to time. Each of them ends.
    assert!((0..100).any(|_| {
        sim.run(SECOND);
        sim.connections() == 0
    }));
}

/// Datagrams are lost and processes pause, but no member is down.
#[test]
fn member_whose_firewall_refuses_connections_is_not_declared_failed() {
    let mut sim = cluster(5, 20, Link::lan());
    for at in 0..6 {
        sim.network.faults.insert(at, Fault { refuses_streams: true, ..Fault::default() });
    }
    (0..19).for_each(|at| {
        sim.join(at, 19);
    });
    sim.run(10 * SECOND);
    sim.network.link.loss = 0.1;
    for step in 0..150 {
        sim.stall_for(step % 6, Stall::Frozen, Duration::from_millis(1200));
        // A probe fails only if it begins early in a stall, so the stalls drift against the probes.
        let until = sim.now() + Duration::from_millis(2030);
        while let Some((at, event)) = sim.advance(until) {
            let is_failure =
                |event: &Event| matches!(event, Event::Member(m) if m.kind == MemberEventKind::Failed);
            assert!(!is_failure(&event), "{at}: {event:?}");
        }
    }
    assert!((0..20).any(|at| sim.node(at).unwrap().gossip().stats().failed_probes > 0));
}

#[test]
fn killed_member_is_failed_everywhere_within_two_seconds() {
    for seed in 0..10 {
        let mut sim = formed(seed, 20, Link::lan());
        // By then each node has connected to the members that it observes.
        sim.run(4 * SECOND + Duration::from_millis(100 * seed));
        sim.kill(7);
        sim.run(2 * SECOND);
        assert!((0..20).filter(|at| *at != 7).all(|at| sim.status(at, 7) == Status::Failed), "seed {seed}");
    }
}

#[test]
fn burst_of_events_reaches_every_member_by_gossip() {
    const EVENTS: usize = 1000;
    let mut received = vec![0; 30];
    let mut sim = formed(3, received.len(), Link::lan());
    for i in 0..EVENTS {
        let payload = i.to_string().into_bytes();
        sim.command(0, |id| Command::UserEvent { id, name: "deploy".into(), payload, coalesce: false });
    }
    let until = sim.now() + 5 * SECOND;
    while let Some((at, event)) = sim.advance(until) {
        received[at] += usize::from(matches!(event, Event::User(_)));
    }
    assert_eq!(received, vec![EVENTS; received.len()]);
}

/// These events fill every datagram that the nodes may send. 1 % of the datagrams is lost.
#[test]
fn event_reaches_every_member_within_a_second_under_sustained_load() {
    const EVENTS: usize = 1000;
    const INTERVAL: Duration = Duration::from_micros(2500);
    let mut received = vec![0; 30];
    let mut sim = formed(3, received.len(), Link::lossy(0.01));
    let began = sim.now();
    let fired = |i: usize| began + INTERVAL * i as u32;
    let mut count = |sim: &mut Sim, until| {
        while let Some((at, event)) = sim.advance(until) {
            if let Event::User(event) = event {
                let i = u32::from_be_bytes(event.payload[..4].try_into().unwrap()) as usize;
                assert!(sim.now().since(fired(i)) < SECOND, "event {i} at node {at}");
                received[at] += 1;
            }
        }
    };
    for i in 0..EVENTS {
        count(&mut sim, fired(i));
        let payload = [&(i as u32).to_be_bytes()[..], &[0; 60]].concat();
        sim.command(0, |id| Command::UserEvent { id, name: "deploy".into(), payload, coalesce: false });
    }
    count(&mut sim, fired(EVENTS) + 5 * SECOND);
    assert_eq!(received, vec![EVENTS; received.len()]);
}

/// Each node receives the data of a member separately. All tables must still point to one shared copy.
#[test]
fn nodes_share_one_copy_of_the_data_of_each_member() {
    const NODES: usize = 20;
    let mut sim = cluster(11, NODES, Link::lan());
    (1..NODES).for_each(|at| {
        sim.join(at, 0);
    });
    sim.run(30 * SECOND);
    let holders = |sim: &Sim, of: usize| {
        let known = |at| sim.node(at).unwrap().gossip().members().get(sim.name(of).as_bytes()).unwrap();
        assert!((0..NODES).all(|at| Arc::ptr_eq(&known(at).identity, &known(of).identity)));
        Arc::strong_count(&known(of).identity)
    };
    assert!((0..NODES).all(|of| holders(&sim, of) == 2 * NODES + 1), "both tables of all, and the pool");
    let tags = Tags::from([("role".to_owned(), "db".to_owned())]);
    sim.command(7, |id| Command::SetTags { id, tags });
    sim.run(30 * SECOND);
    assert!((0..NODES).all(|of| holders(&sim, of) == 2 * NODES + 1), "also after a change");
    assert!(sim.node(3).unwrap().member(sim.name(7).as_bytes()).unwrap().tags()["role"] == "db");
}

/// A node sends each message twice at most, and never back to its sender. With four nodes, the receiver of an
/// event therefore sends it to the two nodes that may not have it.
#[test]
fn event_reaches_all_of_four_nodes_with_two_transmissions() {
    for seed in 0..100 {
        let mut sim = Sim::new(seed);
        sim.network.link = Link::lan();
        (0..4).for_each(|at| {
            sim.add(Sim::profiled(at, serfdom_proto::swim::Config::local)).unwrap();
        });
        sim.introduce_all();
        sim.run(SECOND);
        sim.command(0, event);
        // The next push/pull is several seconds away.
        let until = sim.now() + SECOND;
        let mut heard = [false; 4];
        while let Some((at, event)) = sim.advance(until) {
            heard[at] |= matches!(event, Event::User(_));
        }
        assert_eq!(heard, [true; 4], "seed {seed}");
    }
}

/// There is no third node to which a message could be forwarded, so it leaves the queue at once.
#[test]
fn message_in_cluster_of_two_is_sent_back_only_as_an_echo() {
    for seed in 0..50 {
        let mut sim = formed(seed, 2, Link::lan());
        sim.run(2 * SECOND);
        sim.command(0, event);
        sim.command(1, |id| Command::SetTags { id, tags: Tags::from([("a".to_owned(), "b".to_owned())]) });
        let mut done = 0;
        let until = sim.now() + 10 * SECOND;
        while let Some((_, event)) = sim.advance(until) {
            done += usize::from(matches!(event, Event::Done { outcome: Outcome::Ok, .. }));
        }
        assert_eq!(done, 2, "both commands complete");
        for (at, times) in [(0, 3), (1, 1)] {
            let node = sim.node(at).unwrap();
            let gauges = node.gauges();
            assert_eq!((gauges.gossip_queue, gauges.event_queue), (0, 0), "node {at}, seed {seed}");
            assert_eq!(node.stats().messages_sent, times, "node {at}, seed {seed}");
        }
    }
}

fn event(id: serfdom_proto::swim::CommandId) -> Command {
    Command::UserEvent { id, name: "deploy".into(), payload: vec![1], coalesce: false }
}

#[test]
fn join_is_refused_by_killed_node_and_times_out_without_power() {
    let mut sim = cluster(4, 3, Link::lan());
    sim.kill(1);
    sim.power_off(2);
    sim.join(0, 1);
    let began = sim.now();
    let refused = until_joined(&mut sim);
    assert!(refused.0[0].contains("refused") && refused.1 < SECOND, "{refused:?}");
    sim.join(0, 2);
    let silent = until_joined(&mut sim);
    assert!(silent.0[0].contains("timeout") && silent.1 >= 9 * SECOND, "{silent:?}");
    assert!(sim.now() > began);
}

fn until_joined(sim: &mut Sim) -> (Vec<String>, Duration) {
    let began = sim.now();
    let until = began + 60 * SECOND;
    while let Some((_, event)) = sim.advance(until) {
        if let Event::Done { outcome: Outcome::Joined { failed, .. }, .. } = event {
            return (
                failed.into_iter().map(|(_, reason)| reason.to_string()).collect(),
                sim.now().since(began),
            );
        }
    }
    panic!("no answer");
}

#[test]
fn frozen_node_is_failed_and_returns_after_it_resumes() {
    let mut sim = formed(6, 10, Link::lan());
    sim.stall(3, Stall::Frozen);
    assert!(sim.until(60 * SECOND, SECOND, |sim| sim.status(0, 3) == Status::Failed));
    sim.resume(3);
    let back = sim.until(60 * SECOND, SECOND, |sim| (0..10).all(|at| sim.status(at, 3) == Status::Alive));
    assert!(back);
    // The node reads waiting datagrams before it checks its deadlines, so it suspects no member.
    assert!((0..10).all(|at| sim.status(3, at) == Status::Alive));
}

#[test]
fn blocked_node_fails_its_probe_and_frozen_node_does_not() {
    let mut sim = formed(6, 10, Link::lan());
    let probes = |sim: &Sim| sim.node(3).unwrap().gossip().stats().failed_probes;
    for (how, accused) in [(Stall::Frozen, 0), (Stall::Blocked, 1)] {
        let before = probes(&sim);
        sim.run(30 * SECOND);
        sim.stall(3, how);
        sim.run(5 * SECOND);
        assert_eq!(probes(&sim), before, "{how:?}: a stalled node does not count failed probes");
        sim.resume(3);
        sim.run(2 * SECOND);
        assert_eq!(probes(&sim), before + accused, "{how:?}");
        // The suspected member refutes the suspicion.
        sim.run(20 * SECOND);
        assert!((0..10).all(|at| sim.status(3, at) == Status::Alive), "{how:?}");
    }
}

#[test]
fn small_mtu_and_low_bandwidth_drop_datagrams() {
    let mut sim = formed(7, 10, Link { mtu: Some(20), ..Link::lan() });
    sim.run(5 * SECOND);
    assert!(sim.traffic.lost > 0 && sim.traffic.delivered == 0);
    let mut sim = formed(7, 10, Link { bandwidth: Some(50), ..Link::lan() });
    sim.run(60 * SECOND);
    assert!(sim.traffic.dropped > 0);
}

#[test]
fn node_with_fast_clock_probes_more_often() {
    let sent = |ppm| {
        let mut sim = formed(8, 20, Link::lan());
        sim.set_pace(0, ppm);
        sim.run(100 * SECOND);
        sim.node(0).unwrap().gossip().stats().packets_sent
    };
    // The node sends twice as many pings, and as many acks as before.
    let (usual, fast) = (sent(0), sent(1_000_000));
    assert!((usual * 13 / 10..usual * 17 / 10).contains(&fast), "{usual} {fast}");
}

#[test]
fn random_scenarios_break_no_rule_and_are_reproducible() {
    for seed in 1..=4 {
        let scenario = Scenario::draw(seed, 7);
        let first = run_scenario(&scenario, None);
        assert!(first.is_ok(), "seed {seed}: {first:?}");
        assert_eq!(run_scenario(&scenario, None), first);
    }
}

#[test]
fn scenarios_that_once_broke_a_rule_of_values_break_none() {
    for seed in [
        301,
        3445,
        11_002_862,
        11_003_995,
        12_001_833,
        12_003_715,
        13_003_872,
        14_000_151,
        14_007_222,
        15_000_665,
        15_001_620,
        15_002_259,
        15_003_264,
        28_000_167,
        1_798_616_736,
        1_798_616_917,
        1_798_801_732,
        1_798_803_599,
        1_798_804_705,
        1_798_808_156,
        1_798_903_991,
        1_799_708_174,
    ] {
        let result = run_scenario(&Scenario::draw(seed, 9), None);
        assert!(result.is_ok(), "seed {seed}: {result:?}");
    }
}

/// The search over random scenarios found these. Unit tests cover the causes.
#[test]
fn scenarios_that_once_failed_break_no_rule() {
    for (seed, kept) in [
        (19, &[18, 19, 20, 23, 25][..]),
        (49, &[3]),
        (70, &[1, 12, 13]),
        (23_001_521, &[0, 1, 2, 4, 5, 6, 7, 8, 9, 10, 12, 13, 14]),
    ] {
        let scenario = Scenario::draw(seed, 9).keeping(kept);
        assert_eq!(run_scenario(&scenario, None).err(), None, "seed {seed}");
    }
}

/// Nodes joined a seed that had just restarted too, and an older member dropped their events or queries.
#[test]
fn scenarios_with_chains_of_joins_that_once_failed_break_no_rule() {
    for seed in [24_001_211, 24_002_984, 25_001_828, 30_006_452] {
        assert_eq!(run_scenario(&Scenario::draw(seed, 9), None).err(), None, "seed {seed}");
    }
}

/// A warning missed a small site, and a refutation the other side of a cut.
#[test]
fn scenarios_with_sites_that_once_failed_break_no_rule() {
    for seed in [22_001_253, 22_008_969, 22_001_836, 22_009_041] {
        assert_eq!(run_scenario(&Scenario::draw(seed, 9), None).err(), None, "seed {seed}");
    }
}

/// Sends the two highest values of each counter in each message to all nodes, with each node as the sender.
#[test]
fn cluster_works_after_the_highest_value_of_any_counter() {
    for claim in Claim::ALL {
        let mut scenario = Scenario::draw(1, 3);
        (scenario.forgetful, scenario.actions) = (false, Vec::new());
        for from in 0..3 {
            for offset in [0, -1] {
                let number = Number { base: Base::Highest, offset };
                let attack = Attack { to: 0, to_all: true, from: Some(from), about: Some(1), claim, number };
                scenario
                    .actions
                    .push((Instant::ZERO + (20 + 2 * from as u32) * SECOND, Action::Attack(attack)));
            }
        }
        assert_eq!(run_scenario(&scenario, None).err(), None, "{claim:?}");
    }
}

#[test]
fn recorded_streams_can_be_replayed() {
    let mut sim = cluster(12, 3, Link::lan());
    sim.record();
    (1..3).for_each(|at| {
        sim.join(at, 0);
    });
    sim.run(10 * SECOND);
    let [datagrams, streams] = sim.recorded().map(<[_]>::to_vec);
    assert!(datagrams.len() > 20 && streams.len() >= 2);
    // A node without any state learns of a member from the recorded streams.
    sim.kill(2);
    sim.wipe(2);
    sim.start(2).unwrap();
    assert_eq!(sim.node(2).unwrap().member_count(), 1);
    streams.into_iter().for_each(|recorded| sim.inject(2, recorded));
    assert_eq!(sim.status(2, 1), Status::Alive);
}

#[test]
fn scenario_that_ends_with_killed_node_breaks_no_rule() {
    let mut scenario = Scenario::draw(1, 5);
    // The scenario ends by repairing the network. It does not restart the killed node.
    scenario.actions = vec![(Instant::ZERO + 30 * SECOND, Action::Kill(0))];
    assert!(run_scenario(&scenario, None).is_ok());
}

/// Its former peers try to reconnect to the failed member, by name, for as long as the cluster runs.
#[test]
fn address_of_a_reaped_member_does_not_merge_two_clusters() {
    let mut sim = Sim::new(10);
    (0..6).for_each(|at| {
        sim.add(serfdom_proto::serf::Config { reconnect_timeout: 60 * SECOND, ..Sim::lan(at) }).unwrap();
    });
    [(1, 0), (2, 0), (4, 3), (5, 3)].into_iter().for_each(|(at, to)| {
        sim.join(at, to);
    });
    sim.run(10 * SECOND);
    sim.power_off(2);
    let reaped = |sim: &Sim| (0..2).all(|at| sim.status(at, 2) == Status::None);
    assert!(sim.until(600 * SECOND, SECOND, reaped));
    sim.start_with(2, |config| config.gossip.name = "other".into()).unwrap();
    sim.join(2, 3);
    let calls = |sim: &Sim| (0..2).map(|at| sim.node(at).unwrap().stats().reconnects).sum::<u64>();
    let before = calls(&sim);
    sim.run(1800 * SECOND);
    assert!(calls(&sim) > before + 50);
    let sizes: Vec<usize> = (0..6).map(|at| sim.node(at).unwrap().member_count()).collect();
    assert_eq!(sizes, [2, 2, 4, 4, 4, 4]);
}

#[test]
fn node_rejoins_from_snapshot_file_after_power_loss() {
    for wiped in [false, true] {
        let mut sim = Sim::new(9);
        for i in 0..4 {
            let mut config = Sim::lan(i);
            config.snapshot = Some(serfdom_proto::serf::snapshot::Replay::new(false).finish());
            sim.add(config).unwrap();
        }
        (1..4).for_each(|at| {
            sim.join(at, 0);
        });
        // By then the operating system has written the file to disk.
        sim.run(40 * SECOND);
        sim.power_off(3);
        assert!(sim.until(60 * SECOND, SECOND, |sim| sim.status(0, 3) == Status::Failed));
        if wiped {
            sim.wipe(3);
        }
        sim.start(3).unwrap();
        assert_eq!(sim.remembers_others(3), !wiped);
        sim.run(2 * SECOND);
        // The peers find a node that has no snapshot.
        assert_eq!(sim.node(3).unwrap().member_count(), 4);
    }
}

#[test]
fn node_with_invalid_configuration_is_not_added() {
    let mut sim = cluster(1, 1, Link::lan());
    let mut invalid = Sim::lan(1);
    invalid.tags.insert("long".into(), "x".repeat(1000));

    assert!(sim.add(invalid).is_err());
    assert_eq!(sim.node_count(), 1);
    assert_eq!(sim.add(Sim::lan(1)), Ok(1));
}

#[test]
fn node_stays_reachable_when_former_owner_of_its_address_moves() {
    let mut sim = cluster(1, 2, Link::lan());
    sim.kill(1);
    let mut config = Sim::lan(2);
    config.gossip.advertise = sim.addr(1);
    let successor = sim.add(config).unwrap();

    sim.start_with(1, |config| config.gossip.advertise = Sim::lan(3).gossip.advertise).unwrap();

    sim.join(0, successor);
    let (failures, _) = until_joined(&mut sim);
    assert!(failures.is_empty(), "{failures:?}");
}
