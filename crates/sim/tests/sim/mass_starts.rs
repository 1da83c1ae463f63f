//! Many nodes that join at once, and full states that are handled in steps.

use std::time::Duration;

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::{Command, Config, Node, Readiness, Status};
use serfdom_proto::swim::State;
use serfdom_proto::wire::packet::pack_compound;
use serfdom_proto::wire::swim::{Accusation, Kind, put};
use serfdom_sim::{Fault, Link, NodeIndex, RawMessage, Sim, Stall};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
/// More joins than a node passes on at once.
const NODES: usize = 80;

/// Starts all nodes within half a second. Each has a state, and joins an earlier one.
fn mass_start(mut sim: Sim, seed_of: fn(NodeIndex) -> NodeIndex, change: fn(NodeIndex, &mut Config)) -> Sim {
    for at in 0..NODES {
        let mut config = Config { awaits_join: true, ..Sim::lan(at) };
        change(at, &mut config);
        sim.add(config).unwrap();

        let write = Write::member_state([("service".to_owned(), Some(b"web".to_vec()))]);
        sim.command(at, |id| Command::Write { id, write });
        if at > 0 {
            sim.join(at, seed_of(at));
        }
        sim.run(5 * MS);
    }
    sim
}

fn lists_all(sim: &Sim) -> bool {
    (0..sim.node_count()).all(|at| (0..sim.node_count()).all(|of| sim.status(at, of) == Status::Alive))
}

fn agrees(sim: &Sim) -> bool {
    let digests = sim.nodes().next().map(Node::state_digests);
    let is_ready = |node: &Node| node.readiness(sim.now()) == Readiness::HasState;
    lists_all(sim) && sim.nodes().all(|node| Some(node.state_digests()) == digests && is_ready(node))
}

#[test]
fn nodes_agree_with_one_seed_and_with_many() {
    for seed_of in [|_| 0, |at| at / 2, |at| at - 1] {
        let mut sim = mass_start(Sim::new(1), seed_of, |_, _| {});
        assert!(sim.until(12 * SECOND, 500 * MS, agrees), "node 9 joins {}", seed_of(9));
    }
}

#[test]
fn seed_sends_few_full_states_beyond_those_of_the_joins() {
    let mut sim = Sim::new(10);
    for at in 0..2 * NODES {
        sim.add(Sim::lan(at)).unwrap();
        sim.join(at, 0);
        sim.run(5 * MS);
    }

    assert!(sim.until(9 * SECOND, 500 * MS, lists_all));

    let further = sim.node(0).unwrap().gossip().stats().states_sent - sim.node_count() as u64;
    assert!(further < 40, "{further} further states");
}

#[test]
fn nodes_agree_before_a_periodic_push_pull_although_packets_are_lost() {
    let mut sim = Sim::new(2);
    sim.network.link = Link::lossy(0.05);
    assert!(mass_start(sim, |_| 0, |_, _| {}).until(40 * SECOND, SECOND, agrees));
}

#[test]
fn nodes_of_other_programs_or_without_periodic_push_pulls_miss_no_join() {
    let changes: [fn(NodeIndex, &mut Config); 3] = [
        |at, config| config.protocol_version = if at % 20 == 1 { 2 } else { 5 },
        |at, config| config.protocol_version = if at % 2 == 0 { 2 } else { 5 },
        |_, config| config.gossip.push_pull_interval = Duration::ZERO,
    ];
    for (case, change) in changes.into_iter().enumerate() {
        assert!(mass_start(Sim::new(3), |_| 0, change).until(12 * SECOND, 500 * MS, lists_all), "{case}");
    }
}

#[test]
fn only_probes_remain_after_a_mass_start_and_the_next_join_is_gossiped() {
    let mut sim = mass_start(Sim::new(4), |_| 0, |_, _| {});
    sim.run(20 * SECOND);

    let before = sim.traffic.datagrams;
    sim.run(5 * SECOND);
    assert!((sim.traffic.datagrams - before).abs_diff(5 * 2 * NODES as u64) <= 2);

    let late = sim.add(Sim::lan(NODES)).unwrap();
    sim.join(late, 0);
    assert!(sim.until(30 * MS, 10 * MS, lists_all));
}

#[test]
fn joins_of_a_rack_are_gossiped_and_those_of_many_racks_are_fetched() {
    for (joins, time) in [(30, 50 * MS), (150, 3 * SECOND)] {
        let mut sim = Sim::converged(12, 200, &Sim::lan(0), Link::lan()).unwrap();
        for at in 200..200 + joins {
            sim.add(Sim::lan(at)).unwrap();
            sim.join(at, 0);
            sim.run(MS);
        }

        let old_ones_list_all =
            |sim: &Sim| (0..200).all(|at| (200..200 + joins).all(|of| sim.status(at, of) == Status::Alive));
        assert!(sim.until(time, time / 5, old_ones_list_all), "{joins} joins");
    }
}

#[test]
fn seed_that_stalls_in_a_mass_start_does_not_fail_but_dead_members_do() {
    let mut sim = mass_start(Sim::new(6), |_| 0, |_, _| {});
    sim.stall_for(0, Stall::Frozen, 4 * SECOND);
    sim.run(15 * SECOND);
    assert!(sim.nodes().all(|node| node.stats().failed == 0));

    sim.kill(1);
    sim.power_off(2);
    sim.stall(3, Stall::Frozen);
    let have_failed = |sim: &Sim| (4..NODES).all(|at| (1..4).all(|of| sim.status(at, of) == Status::Failed));
    assert!(sim.until(12 * SECOND, SECOND, have_failed));
}

#[test]
fn lists_that_differ_for_good_cause_no_lasting_traffic() {
    let mut sim = Sim::new(14);
    for at in 0..6 {
        let mut config = Sim::lan(at);
        config.gossip.push_pull_interval = Duration::ZERO;
        if at == 3 {
            config.gossip.limits.max_members = 4;
        }
        sim.add(config).unwrap();
        sim.join(at, 0);
        sim.run(10 * MS);
    }
    sim.run(20 * SECOND);

    let states = |sim: &Sim| sim.nodes().map(|node| node.gossip().stats().states_sent).sum::<u64>();
    let before = states(&sim);
    sim.run(60 * SECOND);

    assert_eq!((sim.node(3).unwrap().member_count(), states(&sim)), (4, before));
}

#[test]
fn node_that_misses_a_refutation_does_not_list_the_member_as_failed() {
    let mut config = Sim::lan(0);
    config.gossip.push_pull_interval = Duration::ZERO;
    let mut sim = Sim::converged(9, 40, &config, Link::lan()).unwrap();
    let accuse = |sim: &mut Sim, to, by: &[u8]| {
        let (mut bytes, accusation) = (Vec::new(), Accusation { incarnation: 1, node: b"n0001", from: by });
        put(&mut bytes, Kind::Suspect, |writer| accusation.write(writer));
        sim.inject(to, RawMessage { from: sim.addr(2), bytes, stream: false });
    };

    // The gossip of the refutation ends before node 0 receives the suspicion.
    sim.network.faults.insert(0, Fault { loss_in: 1.0, ..Fault::default() });
    accuse(&mut sim, 1, b"n0002");
    sim.run(3 * SECOND);
    sim.network.faults.clear();
    for accuser in [b"n0002", b"n0003", b"n0004"] {
        accuse(&mut sim, 0, accuser);
    }
    assert_eq!(sim.gossip_member(0, 1).unwrap().state, State::Suspect);

    sim.run(10 * SECOND);

    assert_eq!(sim.gossip_member(0, 1).unwrap().state, State::Alive);
    assert_eq!(sim.node(0).unwrap().stats().failed, 0);
}

#[test]
fn large_state_is_merged_in_steps() {
    const MEMBERS: usize = 500;

    for is_compressed in [true, false] {
        let mut config = Sim::lan(0);
        config.gossip.compression = is_compressed;
        config.tags.insert("text".into(), "x".repeat(450));
        let mut sim = Sim::converged(5, MEMBERS, &config, Link::lan()).unwrap();
        let at = sim.add(Sim::lan(MEMBERS)).unwrap();
        sim.join(at, 0);

        let mut counts = Vec::new();
        for _ in 0..150 {
            sim.run(MS);
            counts.push(sim.node(at).unwrap().member_count());
        }

        assert!(counts.windows(2).all(|pair| pair[1] - pair[0] <= 200), "{counts:?}");
        let node = sim.node(at).unwrap();
        assert_eq!((node.member_count(), node.gossip().stats().push_pulls), (MEMBERS + 1, 1));
    }
}

/// Delivers one datagram with this many copies of a digest in the name of node 1.
fn forge_digests(sim: &mut Sim, to: NodeIndex, members: u8, copies: usize) {
    let digest = [&[Kind::Nack as u8][..], b"\x82\xa4From\xa5n0001\xa7Members\xcc", &[members]].concat();
    let mut bytes = Vec::new();
    pack_compound(&vec![&digest[..]; copies], &mut bytes);
    sim.inject(to, RawMessage { from: sim.addr(1), bytes, stream: false });
}

#[test]
fn forged_digests_do_not_keep_a_stalled_member_from_failing() {
    let mut sim = Sim::converged(7, 40, &Sim::lan(0), Link::lan()).unwrap();
    sim.stall(1, Stall::Frozen);

    for _ in 0..20 {
        (0..40).for_each(|to| forge_digests(&mut sim, to, 200, 1));
        sim.run(SECOND);
    }

    assert_eq!(sim.status(0, 1), Status::Failed);
}

#[test]
fn datagram_with_many_digests_gets_one_reply() {
    let mut sim = Sim::converged(8, 3, &Sim::lan(0), Link::lan()).unwrap();
    let before = sim.traffic.datagrams;

    forge_digests(&mut sim, 0, 1, 100);

    assert_eq!(sim.traffic.datagrams - before, 1);
}
