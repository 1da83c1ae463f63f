//! Clusters that are short of processor time: dead hosts leave, and running ones stay. All times are simulated.

use std::ops::Range;
use std::time::Duration;

use serfdom_proto::serf::{Config, Event, Status};
use serfdom_proto::swim::Rng;
use serfdom_sim::{Link, NodeIndex, Sim, Stall};

const SECOND: Duration = Duration::from_secs(1);
const TICK_MS: usize = 5;

/// A CPU quota: each node runs for `running_ms` of every `period_ms`.
#[derive(Debug, Clone, Copy)]
struct Quota {
    running_ms: usize,
    period_ms: usize,
    /// Whether all nodes run at the same moments, as in one cgroup.
    is_shared: bool,
}

const QUARTER: Quota = Quota { running_ms: 50, period_ms: 200, is_shared: true };

/// A throttled cluster. It panics as soon as a node takes a running member out of service.
struct Cluster {
    sim: Sim,
    quota: Quota,
    /// How far each node is into its period, in milliseconds.
    phases: Vec<usize>,
    rng: Rng,
    label: String,
}

impl Cluster {
    fn new(seed: u8, nodes: usize, quota: Quota) -> Self {
        Self::with_sites(seed, nodes, quota, |_| None)
    }

    fn with_sites(seed: u8, nodes: usize, quota: Quota, site: fn(NodeIndex) -> Option<&'static str>) -> Self {
        let mut rng = Rng::from_seed([seed; 32]);
        let mut sim = Sim::new(seed.into());
        for at in 0..nodes {
            sim.add(Config { site: site(at).map(Into::into), report_transitions: true, ..Sim::lan(at) })
                .unwrap();
        }
        sim.introduce_all();
        sim.run(5 * SECOND + rng.duration(SECOND));

        let phase = |_| if quota.is_shared { 0 } else { rng.below(quota.period_ms / TICK_MS) * TICK_MS };
        let phases = (0..nodes).map(phase).collect();
        let mut cluster =
            Self { sim, quota, phases, rng, label: format!("seed {seed}, {nodes} nodes, {quota:?}") };
        cluster.run(15 * SECOND);
        cluster
    }

    fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() as usize / TICK_MS {
            self.tick();
        }
    }

    fn tick(&mut self) {
        for (at, phase) in self.phases.iter_mut().enumerate() {
            *phase = (*phase + TICK_MS) % self.quota.period_ms;
            if *phase == 0 {
                self.sim.resume(at);
            } else if *phase == self.quota.running_ms {
                self.sim.stall(at, Stall::Frozen);
            }
        }

        // With exact ticks, a node's timers would hit the same moment of each period, and might never be late.
        let tick = Duration::from_millis(TICK_MS as u64);
        let until = self.sim.now() + tick / 2 + self.rng.duration(tick);
        while let Some((at, event)) = self.sim.advance(until) {
            if let Event::Transition(change) = event
                && (change.condition.is_unreachable || change.member.status != Status::Alive)
            {
                let is_running = self.sim.nodes().any(|node| node.config().gossip.name == change.member.name);
                assert!(!is_running, "{}: {at} drops a running member: {change:?}", self.label);
            }
        }
    }

    /// Cuts the power of these hosts. Returns the time until no node has any of them in service.
    fn lose(&mut self, hosts: Range<NodeIndex>, limit: Duration) -> Duration {
        hosts.for_each(|at| self.sim.power_off(at));
        self.await_dead(limit, |sim, at, of| sim.is_unreachable(at, of) || has_failed(sim, at, of))
    }

    /// Returns the time until the condition holds for each running node and each dead member.
    fn await_dead(&mut self, limit: Duration, condition: fn(&Sim, NodeIndex, NodeIndex) -> bool) -> Duration {
        let began = self.sim.now();
        let (running, dead): (Vec<_>, Vec<_>) =
            (0..self.sim.node_count()).partition(|at| self.sim.is_up(*at));

        while !running.iter().all(|at| dead.iter().all(|of| condition(&self.sim, *at, *of))) {
            assert!(self.sim.now().since(began) < limit, "{}: {dead:?} stay for {limit:?}", self.label);
            self.run(SECOND / 10);
        }
        self.sim.now().since(began)
    }
}

fn has_failed(sim: &Sim, at: NodeIndex, of: NodeIndex) -> bool {
    sim.status(at, of) == Status::Failed
}

#[test]
fn forty_nodes_drop_a_dead_host_within_twice_the_time_that_thirty_need() {
    for seed in 0..4 {
        let time = Cluster::new(seed, 30, QUARTER).lose(0..1, 15 * SECOND);

        Cluster::new(seed, 40, QUARTER).lose(0..1, 2 * time);
    }
}

#[test]
fn only_dead_hosts_leave_under_random_quotas() {
    for seed in 0..12 {
        let mut rng = Rng::from_seed([seed; 32]);
        let quota = Quota {
            running_ms: [10, 25, 50][rng.below(3)],
            period_ms: [100, 200, 400][rng.below(3)],
            is_shared: rng.below(2) == 0,
        };
        let mut cluster = Cluster::new(seed, [16, 33, 48, 64][usize::from(seed % 4)], quota);

        cluster.lose(0..1 + rng.below(4), 20 * SECOND);
        cluster.sim.kill(5);
        cluster.await_dead(45 * SECOND, has_failed);
        cluster.run(10 * SECOND);
    }
}

#[test]
fn dead_hosts_leave_although_most_of_their_observers_have_died_too() {
    for seed in 0..3 {
        Cluster::new(seed, 40, QUARTER).lose(0..32, 100 * SECOND);
    }
}

#[test]
fn dead_site_and_dead_neighbours_leave_under_a_quota() {
    for (seed, dead) in [(0, 10), (1, 10), (2, 9), (3, 9)] {
        let site = |at| Some(if at < 10 { "ams" } else { "fra" });

        Cluster::with_sites(seed, 40, QUARTER, site).lose(0..dead, 15 * SECOND);
    }
}

#[test]
fn a_few_joins_are_gossiped_although_the_nodes_are_overloaded() {
    let mut cluster = Cluster::new(1, 100, Quota { is_shared: false, ..QUARTER });
    let push_pulls = |sim: &Sim| sim.nodes().map(|node| node.gossip().stats().push_pulls).sum::<u64>();
    let before = push_pulls(&cluster.sim);

    for at in 100..112 {
        cluster.sim.add(Sim::lan(at)).unwrap();
        cluster.sim.join(at, 0);
        cluster.run(SECOND / 5);
    }
    cluster.run(2 * SECOND);

    let sim = &cluster.sim;
    assert!((0..100).all(|at| (100..112).all(|of| sim.status(at, of) == Status::Alive)));
    // Both sides count an exchange, so the joins alone make 24.
    let count = push_pulls(sim) - before;
    assert!(count < 60, "{count} push/pulls");
}

#[test]
fn nodes_that_stall_together_do_not_list_each_other_as_failed() {
    for seed in 0..5 {
        let mut sim = Sim::converged(seed, 40, &Sim::lan(0), Link::lan()).unwrap();
        sim.run(5 * SECOND);

        // They get the processor back one after the other.
        for at in 0..40 {
            sim.stall_for(at, Stall::Frozen, 2 * SECOND + at as u32 * SECOND / 10);
        }
        sim.run(20 * SECOND);

        assert!(sim.nodes().all(|node| node.stats().failed == 0), "seed {seed}");
    }
}

#[test]
fn quota_causes_little_further_traffic() {
    let mut cluster = Cluster::new(0, 40, Quota { is_shared: false, ..QUARTER });

    let before = cluster.sim.traffic.datagrams;
    cluster.run(20 * SECOND);

    // An idle node sends a ping and an ack in each second.
    let sent = cluster.sim.traffic.datagrams - before;
    assert!(sent < 40 * 20 * 5 / 2, "{sent} datagrams");
}
