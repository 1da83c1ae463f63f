//! The experiment for replicated state.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::{Command, Event};
use serfdom_sim::measure::{Rest, Spread, rest};
use serfdom_sim::{Link, NodeIndex, Sim};

use crate::experiments::Clusters;
use crate::sweep::{Sweep, max, mean};

/// How long the cluster is measured at rest.
const REST: Duration = Duration::from_secs(10);
/// How often the nodes are compared after a partition.
const STEP: Duration = Duration::from_millis(100);
const LIMIT: Duration = Duration::from_secs(600);
/// The writes of shared values in each half of a partition. As many members change their states.
const WRITES: usize = 10;

/// Measure replicated state: the spread of a write, the traffic at rest, and the repair after a partition
#[derive(Debug, Args)]
pub(crate) struct State {
    #[command(flatten)]
    clusters: Clusters,
    /// Bytes of each value
    #[arg(long, default_value_t = 32, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(..=60_000))]
    bytes: usize,
    /// Duration of the partition. 0s skips it
    #[arg(long = "for", default_value = "1m", value_parser = humantime::parse_duration)]
    time: Duration,
    /// Share of lost packets
    #[arg(long, default_value_t = 0.0)]
    loss: f64,
    #[command(flatten)]
    sweep: Sweep,
}

struct Run {
    unused: Rest,
    write: Spread,
    used: Rest,
    /// Seconds from the agreement on the members to that on the state.
    repair: Option<f64>,
}

impl State {
    pub(crate) fn run(&self) {
        self.sweep.sweep(
            &self.clusters.sizes,
            |nodes, seed| {
                let sim = &mut self.clusters.converged(seed, *nodes, Link::lossy(self.loss));
                let unused = rest(sim, REST);
                let write = self.spread(sim);

                self.write(sim, 0, "before");
                // The first values settle the cluster ID. Its streams would count as those of a push/pull.
                sim.run(Duration::from_secs(5));
                let used = rest(sim, REST);
                Run { unused, write, used, repair: self.partition(sim) }
            },
            |nodes, runs| {
                let millis = |run: &Run, share| Some(run.write.until(share)? * 1000.0);
                vec![
                    ("nodes", json!(nodes)),
                    ("write at 99 %, ms", mean(runs, |run| millis(run, 0.99))),
                    ("at all, ms", mean(runs, |run| millis(run, 1.0))),
                    ("datagrams/s/node unused", mean(runs, |run| Some(run.unused.datagrams))),
                    ("with state", mean(runs, |run| Some(run.used.datagrams))),
                    ("bytes/s/node unused", mean(runs, |run| Some(run.unused.bytes))),
                    ("bytes with state", mean(runs, |run| Some(run.used.bytes))),
                    ("agreed after members, s", mean(runs, |run| run.repair)),
                    ("longest run, s", max(runs, |run| run.repair)),
                ]
            },
        );
    }

    /// Measures when the other nodes report a write of the first one.
    fn spread(&self, sim: &mut Sim) -> Spread {
        let write = Write::put("flags/deploy", vec![1; self.bytes]);
        sim.command(0, |id| Command::Write { id, write });

        let began = sim.now();
        let wanted = sim.node_count() - 1;
        let mut times = Vec::new();
        while times.len() < wanted
            && let Some((at, event)) = sim.advance(began + LIMIT)
        {
            if at != 0 && matches!(event, Event::ValueChanged(_)) {
                times.push(sim.now().since(began));
            }
        }
        Spread { times, wanted }
    }

    /// Sets a shared value, and the same key in the state of the writer.
    fn write(&self, sim: &mut Sim, at: NodeIndex, key: &str) {
        let value = vec![at as u8; self.bytes];
        let member_state = Write::member_state([("key".to_owned(), Some(value.clone()))]);
        for write in [Write::put(key, value), member_state] {
            sim.command(at, |id| Command::Write { id, write });
        }
    }

    /// Splits the cluster into halves, writes in both, and heals it.
    fn partition(&self, sim: &mut Sim) -> Option<f64> {
        if self.time.is_zero() {
            return None;
        }

        let nodes = sim.node_count();
        sim.network.partitions = (0..nodes / 2).map(|at| (at, 1)).collect();
        for i in 0..WRITES {
            let offset = i % (nodes / 2);
            self.write(sim, offset, &format!("first/{i}"));
            self.write(sim, nodes - 1 - offset, &format!("second/{i}"));
        }
        sim.run(self.time);
        sim.network.heal();

        let lists_all = |sim: &Sim| {
            sim.nodes().map(|node| node.gauges()).all(|all| all.members - all.failed - all.left == nodes)
        };
        if !sim.until(LIMIT, STEP, lists_all) {
            return None;
        }

        let began = sim.now();
        let agrees = |sim: &Sim| {
            let first = sim.node(0).map(|node| node.state_digests());
            sim.nodes().all(|node| Some(node.state_digests()) == first)
        };
        sim.until(LIMIT, STEP, agrees).then(|| sim.now().since(began).as_secs_f64())
    }
}
