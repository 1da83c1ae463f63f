//! The verdict "unreachable", its guards, and the causes of member states. All times are simulated.

use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::{Cause, Command, Config, Event, Status};
use serfdom_proto::swim;
use serfdom_sim::measure::{rest, unreachable};
use serfdom_sim::{Fault, Latency, Link, NodeIndex, Sim, Stall};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
const STEP: Duration = Duration::from_millis(10);
const SEEDS: u64 = 4;

/// A cluster whose observers have tested the stream ports of their members.
fn formed(seed: u64, nodes: usize) -> Sim {
    formed_with(seed, nodes, Link::lan(), Sim::lan)
}

fn formed_with(seed: u64, nodes: usize, link: Link, config: impl Fn(NodeIndex) -> Config) -> Sim {
    let mut sim = Sim::new(seed);
    sim.network.link = link;
    for at in 0..nodes {
        sim.add(config(at)).unwrap();
    }
    sim.introduce_all();
    sim.run(5 * SECOND + 263 * MS * seed as u32);
    sim
}

/// Like HashiCorp's agent, this node has no mark, makes no inquiry, and passes on no report.
fn without_verdicts(at: NodeIndex) -> Config {
    let mut config = Sim::lan(at);
    config.gossip.observers = 0;
    config
}

fn with_latency(latency: Duration) -> Link {
    Link { latency: Latency::Fixed(latency), ..Link::lan() }
}

fn others(sim: &Sim, of: NodeIndex) -> Vec<NodeIndex> {
    (0..sim.node_count()).filter(|at| *at != of && sim.is_up(*at)).collect()
}

fn is_unreachable_for_all(sim: &Sim, of: NodeIndex) -> bool {
    others(sim, of).into_iter().all(|at| sim.is_unreachable(at, of))
}

fn is_in_service_for_all(sim: &Sim, of: NodeIndex) -> bool {
    others(sim, of).into_iter().all(|at| sim.status(at, of) == Status::Alive && !sim.is_unreachable(at, of))
}

/// How often any node has listed a member as unreachable.
fn verdicts(sim: &Sim) -> u64 {
    sim.nodes().map(|node| node.stats().unreachable).sum()
}

fn cause(sim: &Sim, at: NodeIndex, of: NodeIndex) -> Cause {
    sim.node(at).unwrap().condition(sim.name(of).as_bytes()).unwrap().cause
}

/// Cuts a node off until all others list it as unreachable. Returns how long its return to service takes.
fn short_outage(sim: &mut Sim, of: NodeIndex) -> Duration {
    sim.network.partitions.insert(of, 1);
    assert!(sim.until(2 * SECOND, STEP, |sim| {
        others(sim, of).into_iter().all(|at| cause(sim, at, of).as_str() == "silent")
    }));

    sim.network.heal();
    let healed = sim.now();
    assert!(sim.until(60 * SECOND, STEP, |sim| is_in_service_for_all(sim, of)));
    sim.now().since(healed)
}

#[test]
fn host_without_power_is_unreachable_for_all_within_a_second_on_average() {
    for nodes in [3, 4, 10, 60] {
        let times: Vec<f64> = (0..12)
            .map(|seed| unreachable(&mut formed(seed, nodes), 60 * SECOND).until(1.0).unwrap())
            .collect();

        assert!(times.iter().all(|time| *time <= 1.6), "{nodes} nodes: {times:?}");
        assert!(times.iter().sum::<f64>() <= 12.0, "{nodes} nodes: {times:?}");
    }
}

#[test]
fn unreachable_member_stays_alive_and_causes_no_event_until_its_suspicion_ends() {
    let mut sim = formed(1, 10);
    sim.power_off(3);

    let until = sim.now() + 4900 * MS;
    while let Some((at, event)) = sim.advance(until) {
        assert!(matches!(event, Event::Notice(_)), "{at} reports {event:?}");
    }
    assert!(is_unreachable_for_all(&sim, 3));
    assert!(others(&sim, 3).into_iter().all(|at| sim.status(at, 3) == Status::Alive));

    sim.run(3 * SECOND);
    assert_eq!((sim.status(0, 3), sim.is_unreachable(0, 3)), (Status::Failed, false));
    assert_eq!(sim.node(0).unwrap().gauges().unreachable, 0);
}

#[test]
fn member_returns_as_soon_as_it_answers_and_accuses_no_peer_meanwhile() {
    for (seed, nodes) in (0..SEEDS).zip([3, 4, 10, 30]) {
        let mut sim = formed(seed, nodes);

        assert!(short_outage(&mut sim, 1) <= 600 * MS, "{nodes} nodes");
        assert_eq!(cause(&sim, 0, 1), Cause::Answered);
        assert_eq!(verdicts(&sim), nodes as u64 - 1, "only the node that was cut off is accused");
    }
}

#[test]
fn third_of_the_hosts_without_power_is_unreachable_within_seconds() {
    for seed in 0..SEEDS {
        let mut sim = formed(seed, 30);
        (0..10).for_each(|at| sim.power_off(at));

        assert!(
            sim.until(2500 * MS, STEP, |sim| (0..10).all(|of| is_unreachable_for_all(sim, of))),
            "seed {seed}"
        );
        assert_eq!(verdicts(&sim), 10 * 20);
    }
}

#[test]
fn verdict_reaches_all_marked_nodes_among_others() {
    for (seed, marked) in (0..SEEDS).zip([1, 2, 3, 10]) {
        let config = |at| if at < marked { Sim::lan(at) } else { without_verdicts(at) };
        let mut sim = formed_with(seed, 40, Link::lan(), config);

        sim.power_off(39);
        assert!(
            sim.until(4 * SECOND, STEP, |sim| (0..marked).all(|at| sim.is_unreachable(at, 39))),
            "{marked} marked"
        );
        assert_eq!(verdicts(&sim), marked as u64);

        sim.start(39).unwrap();
        assert!(sim.until(1500 * MS, STEP, |sim| is_in_service_for_all(sim, 39)), "{marked} marked");
    }
}

#[test]
fn paused_member_stays_reachable() {
    for (seed, how) in (0..).zip([Stall::Frozen, Stall::Blocked, Stall::Deaf]) {
        for marked in [1, 10] {
            let config = |at| if at < marked { Sim::lan(at) } else { without_verdicts(at) };
            let mut sim = formed_with(seed, 10, Link::lossy(0.05), config);

            for at in 0..10 {
                sim.stall_for(at, how, 2 * SECOND);
                sim.run(3 * SECOND);
            }
            assert_eq!(verdicts(&sim), 0, "{how:?}, {marked} marked");
        }
    }
}

#[test]
fn stalling_majority_accuses_no_healthy_member() {
    for (seed, how) in (0..).zip([Stall::Frozen, Stall::Blocked, Stall::Deaf]) {
        let mut sim = formed_with(seed, 8, Link::lossy(0.1), Sim::lan);

        for round in 0..100 {
            (0..6).for_each(|at| sim.stall_for(at, how, (60 + 7 * round) * MS));
            sim.run((90 + 7 * round) * MS);
        }
        assert_eq!(verdicts(&sim), 0, "{how:?}");
    }
}

#[test]
fn member_that_one_observer_reaches_stays_reachable() {
    let mut sim = formed(1, 5);
    sim.network.cuts.extend([(1, 0), (2, 0), (3, 0)]);

    sim.run(60 * SECOND);

    assert_eq!(verdicts(&sim), 0);
}

#[test]
fn packet_loss_causes_no_verdict_and_little_traffic() {
    for loss in [0.1, 0.3] {
        let mut sim = formed_with(1, 30, Link::lossy(loss), Sim::lan);

        let rest = rest(&mut sim, 120 * SECOND);

        assert_eq!(verdicts(&sim), 0, "{loss}");
        assert!(rest.datagrams < 10.0, "{loss}: {rest:?}");
    }
}

#[test]
fn far_member_stays_reachable_and_is_unreachable_without_power() {
    let mut sim = Sim::new(1);
    sim.network.pair_link =
        Some(Arc::new(|from, to, link| if from == 0 || to == 0 { with_latency(220 * MS) } else { link }));
    for at in 0..30 {
        sim.add(Sim::lan(at)).unwrap();
    }
    sim.introduce_all();

    sim.run(90 * SECOND);
    assert_eq!(verdicts(&sim), 0);

    sim.power_off(0);
    assert!(sim.until(4 * SECOND, STEP, |sim| is_unreachable_for_all(sim, 0)));
}

#[test]
fn observers_learn_a_longer_round_trip() {
    for latency in [200 * MS, 300 * MS] {
        let mut sim = formed(1, 30);
        let far = with_latency(latency);
        sim.network.pair_link =
            Some(Arc::new(move |from, to, link| if from == 0 || to == 0 { far } else { link }));
        sim.run(20 * SECOND);
        let at_first = verdicts(&sim);

        sim.run(60 * SECOND);

        assert!(is_in_service_for_all(&sim, 0), "{latency:?}");
        assert_eq!(verdicts(&sim), at_first, "{latency:?}");
    }
}

#[test]
fn wan_cluster_sends_no_more_at_rest_and_finds_a_host_without_power() {
    let mut sim = formed_with(1, 12, with_latency(300 * MS), |at| Sim::profiled(at, swim::Config::wan));
    sim.run(30 * SECOND);

    let rest = rest(&mut sim, 300 * SECOND);
    assert_eq!(verdicts(&sim), 0);
    assert!(rest.datagrams < 0.401, "one ping and one ack in 5 s: {rest:?}");

    let time = unreachable(&mut sim, 60 * SECOND).until(1.0).unwrap();
    assert!(time < 13.0 && sim.is_unreachable(0, 6), "{time} s");
}

#[test]
fn flapping_member_returns_with_growing_delays() {
    let mut sim = formed(1, 6);

    for least in [0, 500, 1000, 2000, 4000].map(Duration::from_millis) {
        let delay = short_outage(&mut sim, 1);
        assert!((least..least + 600 * MS).contains(&delay), "{delay:?} instead of {least:?}");
    }

    sim.run(10 * SECOND);
    assert!(short_outage(&mut sim, 1) < 500 * MS);
}

#[test]
fn each_node_has_the_cause_of_each_state() {
    let mut sim = formed(1, 10);
    let causes =
        |sim: &Sim, of| -> Vec<_> { others(sim, of).into_iter().map(|at| cause(sim, at, of)).collect() };
    let all_are = |sim: &Sim, of, word| causes(sim, of).iter().all(|cause| cause.as_str() == word);
    assert!(all_are(&sim, 1, "joined"));

    sim.kill(1);
    sim.run(2 * SECOND);
    assert_eq!(sim.status(0, 1), Status::Failed);
    assert!(all_are(&sim, 1, "refused"), "{:?}", causes(&sim, 1));
    let reporter = cause(&sim, 0, 1).reporter().cloned();
    assert!(others(&sim, 1).into_iter().any(|at| Some(sim.name(at)) == reporter));

    sim.power_off(2);
    sim.run(10 * SECOND);
    assert_eq!(sim.status(0, 2), Status::Failed);
    assert!(all_are(&sim, 2, "silent"), "{:?}", causes(&sim, 2));

    sim.command(3, |id| Command::Leave { id });
    sim.run(2 * SECOND);
    sim.kill(3);
    assert!(all_are(&sim, 3, "left"), "{:?}", causes(&sim, 3));

    // One member has failed already, the other one is only unreachable.
    sim.power_off(4);
    sim.run(2 * SECOND);
    for name in [sim.name(2), sim.name(4)] {
        sim.command(0, |id| Command::ForceLeave { id, name, prune: false });
    }
    sim.run(10 * SECOND);
    assert_eq!([2, 4].map(|of| sim.status(0, of)), [Status::Left; 2]);
    assert!(all_are(&sim, 2, "forced") && all_are(&sim, 4, "forced"), "{:?}", causes(&sim, 4));
}

#[test]
fn member_returns_although_its_first_refutation_was_lost() {
    for (seed, is_marked) in (0..SEEDS).zip([true, false, true, false]) {
        let config = |at| if at > 0 || is_marked { Sim::lan(at) } else { without_verdicts(at) };
        let mut sim = formed_with(seed, 10, Link::lan(), config);
        sim.network.faults.insert(0, Fault { loss_out: 1.0, ..Fault::default() });
        assert!(sim.until(2 * SECOND, STEP, |sim| is_unreachable_for_all(sim, 0)));
        assert!(sim.until(SECOND, STEP, |sim| sim.node(0).unwrap().gossip().stats().refuted > 0));
        assert!(sim.until(SECOND, STEP, |sim| sim.node(0).unwrap().gossip().queued() == 0));

        sim.network.heal();

        assert!(sim.until(1500 * MS, STEP, |sim| is_in_service_for_all(sim, 0)), "seed {seed}");
    }
}

#[test]
fn two_nodes_that_receive_only_from_each_other_accuse_no_member() {
    for seed in 0..SEEDS {
        let mut sim = formed(seed, 10);
        sim.network.cuts.extend((2..10).flat_map(|from| [(from, 0), (from, 1)]));

        sim.run(4 * SECOND);

        for (at, of) in (0..10).flat_map(|at| (2..10).map(move |of| (at, of))) {
            assert_eq!(cause(&sim, at, of), Cause::Joined, "{of} at {at}, seed {seed}");
        }
    }
}

#[test]
fn pause_tolerance_also_holds_among_observers_without_it() {
    let config = |at| {
        let mut config = if at < 2 { Sim::lan(at) } else { without_verdicts(at) };
        config.gossip.pause_tolerance = 2 * SECOND;
        config
    };
    let mut sim = formed_with(1, 6, Link::lan(), config);

    for _ in 0..10 {
        sim.network.partitions.insert(5, 1);
        sim.run(1900 * MS);
        sim.network.heal();
        sim.run(3 * SECOND);
    }

    assert_eq!(verdicts(&sim), 0);
}

#[test]
fn last_node_keeps_its_silent_peers_until_the_reconnect_timeout() {
    let config = |at| Config { reconnect_timeout: 600 * SECOND, ..Sim::lan(at) };
    let mut sim = formed_with(1, 4, Link::lan(), config);
    let kept = |sim: &Sim| sim.node(0).unwrap().silent_members().len();

    (1..4).for_each(|at| sim.power_off(at));
    sim.run(600 * SECOND);
    assert_eq!(kept(&sim), 3);

    assert!(sim.until(60 * SECOND, SECOND, |sim| kept(sim) == 0));
}
