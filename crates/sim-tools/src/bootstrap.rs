//! The birth of a cluster: all nodes start at about the same time, and join the same seed.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use serfdom_proto::serf::{Event, Node, Outcome};
use serfdom_proto::swim::Instant;
use serfdom_sim::{Link, NodeIndex, Sim};

use crate::experiments::{Clusters, pairs};
use crate::sweep::{Row, Sweep, max, mean};

/// The node that all others join.
const SEED_NODE: NodeIndex = 0;
/// A run ends after this simulated time, even if the nodes do not agree.
const TIME_LIMIT: Duration = Duration::from_secs(600);
/// The time after which a failed join is repeated: the default of the agent's `retry_interval`.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Start all nodes at once, and let them join one seed. Measure how long it takes until all list each other
#[derive(Debug, Args)]
pub(crate) struct Bootstrap {
    #[command(flatten)]
    clusters: Clusters,
    /// Time spans in which the joins begin, at equal distances
    #[arg(long, value_delimiter = ',', default_value = "0s,1s", value_parser = humantime::parse_duration)]
    within: Vec<Duration>,
    /// Share of lost packets
    #[arg(long, default_value_t = 0.0)]
    loss: f64,
    #[command(flatten)]
    sweep: Sweep,
}

/// The result of one run.
#[derive(Debug)]
struct Measured {
    /// Seconds from the first join until each node lists all nodes as alive. `None` after [`TIME_LIMIT`].
    agreement: Option<f64>,
    failed_joins: u32,
    /// Datagrams that each node has sent until then.
    datagrams: f64,
    /// Bytes that each node has sent on streams until then.
    stream_bytes: f64,
}

impl Bootstrap {
    pub(crate) fn run(&self) {
        self.sweep.sweep(
            &pairs(&self.within, &self.clusters.sizes),
            |(within, nodes), seed| {
                let mut sim = self.clusters.unconnected(seed, *nodes, Link::lossy(self.loss));
                measure(&mut sim, *within)
            },
            columns,
        );
    }
}

fn columns((within, nodes): &(Duration, usize), runs: &[Measured]) -> Row {
    vec![
        ("joins within", json!(humantime::format_duration(*within).to_string())),
        ("nodes", json!(nodes)),
        ("all agree, s", mean(runs, |run| run.agreement)),
        ("longest run, s", max(runs, |run| run.agreement)),
        ("failed joins", mean(runs, |run| Some(run.failed_joins.into()))),
        ("datagrams/node", mean(runs, |run| Some(run.datagrams))),
        ("streams, KiB/node", mean(runs, |run| Some(run.stream_bytes / 1024.0))),
    ]
}

/// Lets all nodes join the seed `within` this time, and runs until they agree.
fn measure(sim: &mut Sim, within: Duration) -> Measured {
    let nodes = sim.node_count();
    let began = sim.now();
    let limit = began + TIME_LIMIT;

    let join_time = |at: NodeIndex| began + within.mul_f64(at as f64 / nodes as f64);
    let mut joins: BTreeSet<(Instant, NodeIndex)> = (1..nodes).map(|at| (join_time(at), at)).collect();
    let mut complete = BTreeSet::new();
    let mut failed_joins = 0;

    while complete.len() < nodes && sim.now() < limit {
        let next_join = joins.first().map_or(limit, |(time, _)| limit.min(*time));
        match sim.advance(next_join) {
            Some((at, Event::Member(_))) => {
                if sim.node(at).map(alive_members) == Some(nodes) {
                    complete.insert(at);
                } else {
                    complete.remove(&at);
                }
            }
            Some((at, Event::Done { outcome: Outcome::Joined { contacted, .. }, .. })) => {
                if contacted.is_empty() {
                    failed_joins += 1;
                    joins.insert((sim.now() + RETRY_INTERVAL, at));
                }
            }
            Some(_) => {}
            None => {
                if let Some((_, at)) = joins.pop_first() {
                    sim.join(at, SEED_NODE);
                }
            }
        }
    }

    let has_agreed = complete.len() == nodes;
    Measured {
        agreement: has_agreed.then(|| sim.now().since(began).as_secs_f64()),
        failed_joins,
        datagrams: sim.traffic.datagrams as f64 / nodes as f64,
        stream_bytes: sim.traffic.stream_bytes as f64 / nodes as f64,
    }
}

pub(crate) fn alive_members(node: &Node) -> usize {
    let gauges = node.gauges();
    gauges.members - gauges.leaving - gauges.failed - gauges.left
}

#[cfg(test)]
mod tests {
    use serfdom_proto::serf::Status;

    use super::*;

    fn unconnected(nodes: usize) -> Sim {
        let mut sim = Sim::new(1);
        sim.network.link = Link::lan();
        for at in 0..nodes {
            sim.add(Sim::lan(at)).unwrap();
        }
        sim
    }

    #[test]
    fn run_ends_when_all_nodes_list_each_other() {
        let mut sim = unconnected(20);

        let measured = measure(&mut sim, Duration::from_secs(1));

        assert!((0.95..3.0).contains(&measured.agreement.unwrap()), "{measured:?}");
        assert_eq!(measured.failed_joins, 0);
        assert!((0..20).all(|at| (0..20).all(|of| sim.status(at, of) == Status::Alive)));
    }

    #[test]
    fn all_nodes_join_a_seed_that_accepts_only_half_of_them_at_once() {
        let mut sim = unconnected(40);
        sim.start_with(SEED_NODE, |config| config.gossip.limits.max_streams = 20).unwrap();

        let measured = measure(&mut sim, Duration::ZERO);

        assert!(sim.node(SEED_NODE).unwrap().gossip().stats().dropped_streams > 0);
        assert!(measured.failed_joins == 0 && measured.agreement.unwrap() < 3.0, "{measured:?}");
    }

    #[test]
    fn joins_are_repeated_until_the_time_limit_if_the_seed_is_down() {
        let mut sim = unconnected(2);
        sim.kill(SEED_NODE);

        let measured = measure(&mut sim, Duration::ZERO);

        assert_eq!((measured.agreement, measured.failed_joins), (None, 20));
    }
}
