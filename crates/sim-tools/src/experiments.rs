//! The experiments. Each one names its cases, what it measures, and the columns of its table.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use serfdom_sim::measure::{Change, Rest, push_pull_interval, rest, spread, unreachable};
use serfdom_sim::{Link, Profile, Sim, profile};

use crate::sweep::{Sweep, max, mean};

/// The clusters of an experiment.
#[derive(Debug, Args)]
pub(crate) struct Clusters {
    /// Numbers of nodes
    #[arg(long, value_delimiter = ',', default_value = "10,100,1000", value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(2..))]
    pub(crate) sizes: Vec<usize>,
    /// Timings of the nodes: lan, wan, local or fast
    #[arg(long, default_value = "lan", value_parser = parse_profile)]
    profile: Profile,
}

fn parse_profile(name: &str) -> Result<Profile, &'static str> {
    profile(name).ok_or("expected lan, wan, local or fast")
}

impl Clusters {
    pub(crate) fn converged(&self, seed: u64, nodes: usize, link: Link) -> Sim {
        Sim::converged(seed, nodes, &Sim::profiled(0, self.profile), link).expect("profiles are valid")
    }

    /// Running nodes that list only themselves.
    pub(crate) fn unconnected(&self, seed: u64, nodes: usize, link: Link) -> Sim {
        let mut sim = Sim::new(seed);
        sim.network.link = link;
        for at in 0..nodes {
            sim.add(Sim::profiled(at, self.profile)).expect("profiles are valid");
        }
        sim
    }
}

/// All pairs of an element of `a` and one of `b`.
pub(crate) fn pairs<A: Copy, B: Copy>(a: &[A], b: &[B]) -> Vec<(A, B)> {
    a.iter().flat_map(|a| b.iter().map(move |b| (*a, *b))).collect()
}

/// Measure how fast a crash, an event, a leave and a join reach all nodes
#[derive(Debug, Args)]
pub(crate) struct Spread {
    #[command(flatten)]
    clusters: Clusters,
    /// Changes. After `kill`, the host refuses connections. After `power-loss`, it does not respond. `unreachable`
    /// is a power loss, too, but measures the first verdict instead of the failure
    #[arg(long, value_delimiter = ',', default_value = "kill,unreachable,power-loss,event,leave,join", value_parser = parse_change)]
    changes: Vec<(&'static str, Subject)>,
    /// Share of lost packets
    #[arg(long, default_value_t = 0.0)]
    loss: f64,
    #[command(flatten)]
    sweep: Sweep,
}

/// What the nodes learn of.
#[derive(Debug, Clone, Copy)]
enum Subject {
    Change(Change),
    Unreachable,
}

const CHANGES: [(&str, Subject); 6] = [
    ("kill", Subject::Change(Change::Kill)),
    ("unreachable", Subject::Unreachable),
    ("power-loss", Subject::Change(Change::PowerLoss)),
    ("event", Subject::Change(Change::Event)),
    ("leave", Subject::Change(Change::Leave)),
    ("join", Subject::Change(Change::Join)),
];

fn parse_change(name: &str) -> Result<(&'static str, Subject), &'static str> {
    let change = CHANGES.into_iter().find(|(known, _)| *known == name);
    change.ok_or("expected kill, unreachable, power-loss, event, leave or join")
}

impl Spread {
    pub(crate) fn run(&self) {
        self.sweep.sweep(
            &pairs(&self.changes, &self.clusters.sizes),
            |((_, subject), nodes), seed| {
                let mut sim = self.clusters.converged(seed, *nodes, Link::lossy(self.loss));
                let limit = Duration::from_secs(600);
                match subject {
                    Subject::Change(change) => spread(&mut sim, *change, limit),
                    Subject::Unreachable => unreachable(&mut sim, limit),
                }
            },
            |((change, _), nodes), runs| {
                vec![
                    ("change", json!(change)),
                    ("nodes", json!(nodes)),
                    ("first, s", mean(runs, |run| run.until(0.0))),
                    ("half, s", mean(runs, |run| run.until(0.5))),
                    ("99 %, s", mean(runs, |run| run.until(0.99))),
                    ("all, s", mean(runs, |run| run.until(1.0))),
                    ("all in longest run, s", max(runs, |run| run.until(1.0))),
                ]
            },
        );
    }
}

/// Split a cluster into halves and heal it. Measure how long it takes until all nodes list each other again
#[derive(Debug, Args)]
pub(crate) struct Partition {
    #[command(flatten)]
    clusters: Clusters,
    /// Durations of the partition
    #[arg(long = "for", value_delimiter = ',', default_value = "10m", value_parser = humantime::parse_duration)]
    times: Vec<Duration>,
    #[command(flatten)]
    sweep: Sweep,
}

impl Partition {
    pub(crate) fn run(&self) {
        self.sweep.sweep(
            &pairs(&self.clusters.sizes, &self.times),
            |(nodes, time), seed| {
                let mut sim = self.clusters.converged(seed, *nodes, Link::lan());
                sim.run(Duration::from_secs(5));
                sim.network.partitions = (0..nodes / 2).map(|at| (at, 1)).collect();
                sim.run(*time);
                sim.network.heal();
                // Number of pairs of nodes of which the first lists the second as alive.
                let alive = |sim: &Sim| -> usize {
                    sim.nodes().map(|node| node.gauges()).map(|all| all.members - all.failed - all.left).sum()
                };
                let (split, began) = (alive(&sim), sim.now());
                let mut wait = |done: &dyn Fn(usize) -> bool| {
                    let (limit, step) = (Duration::from_secs(3600), Duration::from_millis(500));
                    sim.until(limit, step, |sim| done(alive(sim)))
                        .then(|| sim.now().since(began).as_secs_f64())
                };
                [wait(&|alive| alive > split), wait(&|alive| alive == nodes * nodes)]
            },
            |(nodes, time), runs| {
                vec![
                    ("nodes", json!(nodes)),
                    ("split for", json!(humantime::format_duration(*time).to_string())),
                    ("first contact, s", mean(runs, |run| run[0])),
                    ("all agree, s", mean(runs, |run| run[1])),
                    ("longest run, s", max(runs, |run| run[1])),
                ]
            },
        );
    }
}

/// Measure a cluster without changes: its traffic, false failure reports, and the speed of the simulation
#[derive(Debug, Args)]
pub(crate) struct Steady {
    #[command(flatten)]
    clusters: Clusters,
    /// Measure for this simulated time
    #[arg(long = "for", default_value = "1m", value_parser = humantime::parse_duration)]
    time: Duration,
    /// Share of lost packets
    #[arg(long, default_value_t = 0.0)]
    loss: f64,
    #[command(flatten)]
    sweep: Sweep,
}

struct SteadyRun {
    rest: Rest,
    /// How often a node has listed another one as unreachable.
    unreachable: u64,
    /// Simulated seconds per second of CPU time.
    speed: Option<f64>,
}

impl Steady {
    pub(crate) fn run(&self) {
        self.sweep.sweep(
            &self.clusters.sizes,
            |nodes, seed| {
                let mut sim = self.clusters.converged(seed, *nodes, Link::lossy(self.loss));
                let (cpu, began) = (cpu_seconds(), sim.now());
                let rest = rest(&mut sim, self.time);
                let simulated = sim.now().since(began).as_secs_f64();
                let speed = cpu_seconds().zip(cpu).map(|(now, before)| simulated / (now - before));
                let unreachable = sim.nodes().map(|node| node.stats().unreachable).sum();
                SteadyRun { rest, unreachable, speed }
            },
            |nodes, runs| {
                let interval = push_pull_interval(&Sim::profiled(0, self.clusters.profile), *nodes);
                let push_pulls = |bytes: u64| Some(bytes as f64 / interval.as_secs_f64());
                vec![
                    ("nodes", json!(nodes)),
                    ("datagrams/s/node", mean(runs, |run| Some(run.rest.datagrams))),
                    ("bytes/s/node", mean(runs, |run| Some(run.rest.bytes))),
                    ("push/pulls, bytes/s/node", mean(runs, |run| push_pulls(run.rest.push_pull_bytes))),
                    ("false failure reports", mean(runs, |run| Some(run.rest.failure_reports as f64))),
                    ("false unreachable reports", mean(runs, |run| Some(run.unreachable as f64))),
                    ("simulated s/CPU s", mean(runs, |run| run.speed)),
                ]
            },
        );
    }
}

/// The CPU time of this thread. `None` if the system does not report it.
fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    Some(stat.split_whitespace().next()?.parse::<f64>().ok()? / 1e9)
}
