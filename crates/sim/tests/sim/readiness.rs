//! The phases of a node after its start. All times are simulated.

use std::time::Duration;

use serfdom_proto::serf::Readiness::{self, HasState, Joining, Settling};
use serfdom_proto::serf::{Config, Status};
use serfdom_sim::{Link, NodeIndex, Sim};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(10);

fn phase(sim: &Sim, at: NodeIndex) -> Readiness {
    sim.node(at).unwrap().readiness(sim.now())
}

fn formed(seed: u64) -> Sim {
    let mut sim = Sim::converged(seed, 5, &Sim::lan(0), Link::lan()).unwrap();
    sim.run(5 * SECOND + 7 * STEP * seed as u32);
    sim
}

#[test]
fn single_node_settles_without_a_deadline() {
    let mut sim = Sim::new(1);
    sim.add(Sim::lan(0)).unwrap();
    let end = sim.now() + SECOND * 3 / 2;
    assert_eq!((phase(&sim, 0), sim.node(0).unwrap().expected_end(Settling)), (Settling, end));

    assert!(!sim.step(end), "the node was woken");

    assert_eq!(phase(&sim, 0), HasState);
}

#[test]
fn node_that_expects_a_cluster_joins_until_a_peer_answers_and_then_settles() {
    let mut sim = formed(1);
    let mut config: Config = Sim::lan(5);
    config.awaits_join = true;
    let node = sim.add(config).unwrap();
    sim.run(60 * SECOND);
    assert_eq!(phase(&sim, node), Joining);

    sim.join(node, 0);
    sim.run(SECOND);
    assert_eq!(phase(&sim, node), Settling);

    sim.run(SECOND);
    assert_eq!(phase(&sim, node), HasState);
}

#[test]
fn node_that_a_peer_recognizes_does_not_settle() {
    let mut sim = formed(1);
    sim.start(0).unwrap();

    sim.join(0, 1);

    assert!(sim.until(SECOND / 2, STEP, |sim| phase(sim, 0) == HasState));
}

#[test]
fn restarted_node_reports_no_short_list_as_complete() {
    for seed in 0..15 {
        for pause in [Duration::ZERO, 10 * SECOND] {
            let mut sim = formed(seed);
            sim.kill(0);
            sim.run(pause);
            sim.start(0).unwrap();

            assert!(sim.until(2 * SECOND, STEP, |sim| phase(sim, 0) > Settling), "seed {seed}");

            assert!((1..5).all(|of| sim.status(0, of) == Status::Alive), "seed {seed}, down for {pause:?}");
        }
    }
}
