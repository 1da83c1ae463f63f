//! A cluster whose hosts are short of processor time: it starts, loses a tenth, and gets it back.

use std::ops::Range;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::{Command, Config, Event, MemberEventKind, Node, Outcome, Readiness};
use serfdom_proto::swim::Severity;
use serfdom_sim::{NodeIndex, Sim};

use crate::bootstrap::alive_members;
use crate::sweep::{Row, Sweep, mean};

/// All nodes join this many of the first ones.
const SEEDS: usize = 3;
/// The size of three services.
const STATE_BYTES: usize = 150;
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// A step ends after this simulated time, even if the nodes do not agree.
const TIME_LIMIT: Duration = Duration::from_secs(120);
/// The costs of a step include this time after it.
const AFTERMATH: Duration = Duration::from_secs(15);

/// Start nodes that share a few cores, kill a tenth, and start it again. Measure each step
#[derive(Debug, Args)]
pub(crate) struct Fleet {
    /// Numbers of nodes
    #[arg(long, value_delimiter = ',', default_value = "100,300,1000", value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(10..))]
    sizes: Vec<usize>,
    /// Cores that all nodes share
    #[arg(long, default_value_t = 2.0, value_parser = parse_cores)]
    cores: f64,
    /// Time between the starts of two nodes
    #[arg(long, default_value = "5ms", value_parser = humantime::parse_duration)]
    pace: Duration,
    #[command(flatten)]
    sweep: Sweep,
}

fn parse_cores(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|cores| *cores >= 0.001).ok_or("expected a number of at least 0.001")
}

/// The result of one step.
#[derive(Debug)]
struct Step {
    /// Seconds from the last start or the kill until all running nodes have caught up, and have the same members and
    /// states. `None` after [`TIME_LIMIT`].
    agreement: Option<f64>,
    /// Seconds of processor time of all nodes.
    cpu: f64,
    /// What each node has sent.
    kilobytes: f64,
    datagrams: f64,
    full_states: f64,
    /// Reports of a failure of a running node.
    false_failures: usize,
    warnings: usize,
}

impl Fleet {
    pub(crate) fn run(&self) {
        self.sweep.sweep(&self.sizes, |nodes, seed| measure(seed, *nodes, self.cores, self.pace), columns);
    }
}

fn columns(nodes: &usize, runs: &[[Step; 3]]) -> Row {
    let false_failures: usize = runs.iter().flatten().map(|step| step.false_failures).sum();
    vec![
        ("nodes", json!(nodes)),
        ("start, s", mean(runs, |[start, ..]| start.agreement)),
        ("start, CPU s", mean(runs, |[start, ..]| Some(start.cpu))),
        ("start, kB/node", mean(runs, |[start, ..]| Some(start.kilobytes))),
        ("datagrams/node", mean(runs, |[start, ..]| Some(start.datagrams))),
        ("full states/node", mean(runs, |[start, ..]| Some(start.full_states))),
        ("kill, s", mean(runs, |[_, kill, _]| kill.agreement)),
        ("kill, CPU s", mean(runs, |[_, kill, _]| Some(kill.cpu))),
        ("return, s", mean(runs, |[.., back]| back.agreement)),
        ("return, CPU s", mean(runs, |[.., back]| Some(back.cpu))),
        ("return, kB/node", mean(runs, |[.., back]| Some(back.kilobytes))),
        ("false failures", json!(false_failures)),
        ("warnings", json!(runs.iter().flatten().map(|step| step.warnings).sum::<usize>())),
    ]
}

fn measure(seed: u64, nodes: usize, cores: f64, pace: Duration) -> [Step; 3] {
    let mut run = Run { sim: Sim::new(seed), pace, false_failures: 0, warnings: 0 };
    run.sim.share_cores(cores);

    let tenth = nodes - nodes / 10..nodes;
    [
        run.step(|run| run.start(0..nodes)),
        run.step(|run| tenth.clone().for_each(|at| run.sim.kill(at))),
        run.step(|run| run.start(tenth.clone())),
    ]
}

struct Run {
    sim: Sim,
    pace: Duration,
    false_failures: usize,
    warnings: usize,
}

impl Run {
    fn step(&mut self, change: impl FnOnce(&mut Self)) -> Step {
        let cpu_before = self.sim.cpu_time();
        let datagrams_before = self.sim.traffic.datagrams;
        let bytes_before = self.sim.traffic.bytes;
        let states_before = self.full_states();
        (self.false_failures, self.warnings) = (0, 0);

        change(self);
        let began = self.sim.now();
        while !self.agrees() && self.sim.now().since(began) < TIME_LIMIT {
            self.wait(POLL_PAUSE);
        }
        let agreement = self.agrees().then(|| self.sim.now().since(began).as_secs_f64());
        self.wait(AFTERMATH);

        let nodes = self.sim.node_count() as f64;
        Step {
            agreement,
            cpu: (self.sim.cpu_time() - cpu_before).as_secs_f64(),
            kilobytes: (self.sim.traffic.bytes - bytes_before) as f64 / 1000.0 / nodes,
            datagrams: (self.sim.traffic.datagrams - datagrams_before) as f64 / nodes,
            full_states: self.full_states().saturating_sub(states_before) as f64 / nodes,
            false_failures: self.false_failures,
            warnings: self.warnings,
        }
    }

    fn full_states(&self) -> u64 {
        self.sim.nodes().map(|node| node.gossip().stats().states_sent).sum()
    }

    fn start(&mut self, nodes: Range<NodeIndex>) {
        for at in nodes {
            if at < self.sim.node_count() {
                self.sim.start(at).expect("the node has run before");
            } else {
                self.sim.add(Config { awaits_join: true, ..Sim::lan(at) }).expect("the profile is valid");
            }

            let write = Write::member_state([("services".to_owned(), Some(vec![b's'; STATE_BYTES]))]);
            self.sim.command(at, |id| Command::Write { id, write });
            if at > 0 {
                self.join(at);
            }
            self.wait(self.pace);
        }
    }

    fn join(&mut self, at: NodeIndex) {
        let peers = (0..SEEDS.min(at)).map(|seed| self.sim.peer(seed)).collect();
        self.sim.command(at, |id| Command::Join { id, peers, ignore_old: false });
    }

    fn wait(&mut self, time: Duration) {
        let until = self.sim.now() + time;
        while let Some((at, event)) = self.sim.advance(until) {
            match event {
                Event::Member(event) if event.kind == MemberEventKind::Failed => {
                    let is_reported =
                        |node: &&Node| event.members.iter().any(|it| it.name == node.config().gossip.name);
                    self.false_failures += self.sim.nodes().filter(is_reported).count();
                }
                Event::Done { outcome: Outcome::Joined { contacted, .. }, .. } if contacted.is_empty() => {
                    self.join(at);
                }
                Event::Notice(notice) if matches!(notice.severity, Severity::Warn | Severity::Error) => {
                    self.warnings += 1;
                }
                _ => {}
            }
        }
    }

    fn agrees(&self) -> bool {
        let running = self.sim.nodes().count();
        let digests = self.sim.nodes().next().map(Node::state_digests);
        self.sim.nodes().all(|node| {
            alive_members(node) == running
                && Some(node.state_digests()) == digests
                && node.readiness(self.sim.now()) == Readiness::HasState
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overloaded_nodes_agree_without_a_false_failure() {
        let steps = measure(1, 100, 0.06, Duration::from_millis(5));

        assert!(steps.iter().all(|step| step.agreement.is_some() && step.false_failures == 0), "{steps:#?}");
    }

    #[test]
    fn long_start_ends_soon_after_the_last_node_and_nobody_warns() {
        // The start lasts longer than `stale_after`.
        let [start, _, back] = measure(1, 200, 200.0, Duration::from_millis(125));

        for step in [start, back] {
            assert!(step.agreement.unwrap() < 6.0 && step.warnings == 0, "{step:?}");
        }
    }

    #[test]
    fn start_costs_a_node_fewer_datagrams_than_there_are_members() {
        let [start, _, back] = measure(1, 200, 2.0, Duration::from_millis(5));

        assert!(start.datagrams < 200.0 && start.full_states < 16.0, "{start:?}");
        assert!(start.agreement.unwrap() < 6.0 && back.agreement.unwrap() < 6.0, "{start:?} {back:?}");
    }
}
