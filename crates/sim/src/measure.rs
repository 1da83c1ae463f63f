//! Measures clusters: how fast a change reaches all nodes, and what the nodes send at rest.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom_proto::serf::{Command, Config, ConfigError, Event, MemberEventKind, Status};
use serfdom_proto::swim::{Name, Stats, push_pull_scale};

use crate::outages::{Outages, rotation_change};
use crate::{Link, NodeIndex, Sim};

const SECOND: Duration = Duration::from_secs(1);

/// A change that the nodes of a cluster learn of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The first node fires a user event with a payload of 32 bytes.
    Event,
    /// The first node leaves.
    Leave,
    /// A new node with the LAN profile joins the first node.
    Join,
    /// The process of a node ends, and its host refuses connections.
    Kill,
    /// The host of a node loses power and does not respond.
    PowerLoss,
}

/// When nodes learned of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spread {
    /// The time at which each node learned of it, in ascending order. Nodes that exceeded the time limit are missing.
    pub times: Vec<Duration>,
    /// Number of nodes that should learn of it.
    pub wanted: usize,
}

impl Spread {
    /// Seconds until it reached this share of the nodes, from 0 (the first node) to 1 (all). `None` if it did not.
    pub fn until(&self, share: f64) -> Option<f64> {
        let count = (self.wanted as f64 * share).ceil() as usize;
        self.times.get(count.max(1) - 1).map(Duration::as_secs_f64)
    }
}

/// Changes the cluster, and waits until all other nodes have learned of it, or until the time limit.
///
/// # Panics
///
/// If there are fewer than two nodes.
pub fn spread(sim: &mut Sim, change: Change, limit: Duration) -> Spread {
    spread_and_outage(sim, change, limit).0
}

/// Also returns when the nodes took the subject of the change out of rotation, if they report their transitions.
fn spread_and_outage(sim: &mut Sim, change: Change, limit: Duration) -> (Spread, Spread) {
    let nodes = sim.node_count();
    if matches!(change, Change::Kill | Change::PowerLoss) {
        run_until_crash(sim);
    } else {
        sim.run(2 * SECOND);
    }
    let subject = match change {
        Change::Event | Change::Leave => 0,
        Change::Join => sim.add(Sim::lan(nodes)).expect("the LAN profile is valid"),
        Change::Kill | Change::PowerLoss => choose_victim(sim),
    };
    let (name, wanted) = (sim.name(subject), sim.node_count() - 1);
    while sim.take_event().is_some() {}
    match change {
        Change::Event => {
            let (name, payload) = ("deploy".into(), vec![0; 32]);
            sim.command(0, |id| Command::UserEvent { id, name, payload, coalesce: false });
        }
        Change::Leave => drop(sim.command(0, |id| Command::Leave { id })),
        Change::Join => drop(sim.join(subject, 0)),
        Change::Kill => sim.kill(subject),
        Change::PowerLoss => sim.power_off(subject),
    }
    let reports = |event: &Event, kind| members(event, kind).any(|member| *member == name);
    let is_report = |event: &Event| match change {
        Change::Event => matches!(event, Event::User(_)),
        Change::Leave => reports(event, MemberEventKind::Leave),
        Change::Join => reports(event, MemberEventKind::Join),
        Change::Kill | Change::PowerLoss => reports(event, MemberEventKind::Failed),
    };
    let (began, mut times) = (sim.now(), Vec::new());
    let (mut informed, mut outage_times) = (BTreeSet::new(), Vec::new());
    while times.len() < wanted
        && let Some((at, event)) = sim.advance(began + limit)
    {
        times.extend((at != subject && is_report(&event)).then(|| sim.now().since(began)));

        let is_out =
            rotation_change(&event) == Some((&name, true)) || reports(&event, MemberEventKind::Failed);
        if is_out && informed.insert(at) {
            outage_times.push(sim.now().since(began));
        }
    }
    (Spread { times, wanted }, Spread { times: outage_times, wanted })
}

/// Cuts the power of a host, and waits until all other nodes have taken it out of service, or until the time limit.
/// They list it as unreachable long before they report its failure.
///
/// # Panics
///
/// If there are fewer than two nodes.
pub fn unreachable(sim: &mut Sim, limit: Duration) -> Spread {
    run_until_crash(sim);
    let victim = choose_victim(sim);
    sim.power_off(victim);

    let began = sim.now();
    let wanted = sim.node_count() - 1;
    let mut informed = BTreeSet::new();
    let mut times = Vec::new();
    while times.len() < wanted && sim.step(began + limit) {
        while sim.take_event().is_some() {}

        let at = sim.last_recipient();
        let is_out_of_service = sim.is_unreachable(at, victim) || sim.status(at, victim) == Status::Failed;
        if is_out_of_service && informed.insert(at) {
            times.push(sim.now().since(began));
        }
    }
    Spread { times, wanted }
}

/// Within three probes, each node has connected to the members that it observes. The crash comes at a random
/// fraction of a second, because probes start at whole seconds.
fn run_until_crash(sim: &mut Sim) {
    let probes = sim.node(0).map_or(Duration::ZERO, |node| 3 * node.gossip().config().probe_interval);
    let fraction = sim.seed().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54;
    sim.run(probes.max(3 * SECOND) + Duration::from_millis(fraction));
}

/// A node that all nodes have in rotation, if there is one.
fn choose_victim(sim: &Sim) -> NodeIndex {
    let nodes = sim.node_count();
    let is_alive = |of: &NodeIndex| {
        (0..nodes).all(|at| sim.status(at, *of) == Status::Alive && !sim.is_unreachable(at, *of))
    };
    (0..nodes).map(|i| (nodes / 2 + i) % nodes).find(is_alive).unwrap_or(nodes / 2)
}

/// The names of the members in an event, if it is a member event of this kind.
pub fn members(event: &Event, kind: MemberEventKind) -> impl Iterator<Item = &Name> {
    let event = if let Event::Member(event) = event { Some(event) } else { None };
    event.filter(|event| event.kind == kind).into_iter().flat_map(|event| &event.members).map(|m| &m.name)
}

/// What the nodes of a cluster without changes send and report.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rest {
    /// Datagrams that each node sends per second.
    pub datagrams: f64,
    /// Bytes that each node sends per second for probes, acks and gossip, headers included.
    pub bytes: f64,
    /// Bytes of one push/pull, both directions together, headers included.
    pub push_pull_bytes: u64,
    /// Number of probes without an ack, neither direct nor indirect. Each one starts a suspicion.
    pub failed_probes: u64,
    /// How often a node reported another node as failed.
    pub failure_reports: usize,
    /// Number of different nodes that were reported as failed.
    pub reported_members: usize,
}

/// Measures the cluster for this time, after one push/pull. No node may be changing.
///
/// # Panics
///
/// If there are fewer than two nodes.
pub fn rest(sim: &mut Sim, time: Duration) -> Rest {
    rest_and_outages(sim, time).0
}

fn rest_and_outages(sim: &mut Sim, time: Duration) -> (Rest, Outages) {
    // Without packet loss, because retransmitted data would be counted twice.
    let loss = std::mem::take(&mut sim.network.link.loss);
    let push_pull_bytes = sim.measure_join(0, 1, sim.now() + 60 * SECOND);
    sim.network.link.loss = loss;
    // The gossip that the push/pull causes ends in this time.
    sim.run(10 * SECOND);

    let counters = |sim: &Sim| {
        let sum = |counter: fn(&Stats) -> u64| sim.nodes().map(|node| counter(node.gossip().stats())).sum();
        let push_pulls = sum(|stats| stats.push_pull_time.count());
        [
            sim.traffic.datagrams,
            sim.traffic.bytes,
            sim.traffic.stream_bytes,
            push_pulls,
            sum(|stats| stats.failed_probes),
        ]
    };
    let (before, until, mut reports) = (counters(sim), sim.now() + time, Vec::new());
    let mut outages = Outages::default();
    while let Some((at, event)) = sim.advance(until) {
        outages.record(sim.now(), at, &event);
        reports.extend(members(&event, MemberEventKind::Failed).cloned());
    }
    let after = counters(sim);
    let [datagrams, bytes, stream_bytes, push_pulls, failed_probes] =
        std::array::from_fn(|i| after[i] - before[i]);
    // Push/pulls are unevenly distributed, and a short run may have any number of them. So the rate excludes them.
    let bytes = bytes - stream_bytes.min(push_pulls * push_pull_bytes);
    let rate = |count: u64| count as f64 / time.as_secs_f64() / sim.node_count() as f64;
    let [datagrams, bytes] = [datagrams, bytes].map(rate);
    let (failure_reports, reported_members) = (reports.len(), BTreeSet::from_iter(reports).len());
    (Rest { datagrams, bytes, push_pull_bytes, failed_probes, failure_reports, reported_members }, outages)
}

/// The interval at which a node starts push/pulls in a cluster of this size. Zero if push/pull is disabled.
pub fn push_pull_interval(node: &Config, nodes: usize) -> Duration {
    node.gossip.push_pull_interval.saturating_mul(push_pull_scale(nodes))
}

/// A cluster to predict the behaviour of.
#[derive(Debug, Clone)]
pub struct Forecast {
    /// The configuration of each node, except for its name and address. Coalescing of events
    /// ([`Config::coalesce_period`]) is disabled, because the forecast measures when nodes learn of a change.
    pub node: Config,
    /// Number of nodes, at least 2.
    pub nodes: usize,
    /// The link between all nodes.
    pub link: Link,
    /// How long the cluster is measured at rest.
    pub rest: Duration,
}

/// The result of one run of a [`Forecast`].
#[derive(Debug, Clone, PartialEq)]
pub struct Measured {
    /// The cluster at rest.
    pub rest: Rest,
    /// When the nodes received a user event.
    pub event: Spread,
    /// When the nodes learned of a power loss.
    pub crash: Spread,
    /// The digest of the run: see [`Sim::digest`].
    pub digest: u64,
}

/// [`Measured`], and what the clients of the members would notice.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Run {
    pub measured: Measured,
    /// When the nodes took the member that lost power out of rotation.
    pub out_of_rotation: Spread,
    /// How often a live member was out of rotation at any node, while the cluster was at rest.
    pub false_outages: u64,
    /// The sum of the durations of those outages.
    pub false_outage_time: Duration,
}

impl Run {
    /// Measures a converged cluster whose nodes have [`Forecast::node_config`].
    ///
    /// # Panics
    ///
    /// If there are fewer than two nodes.
    pub fn of(sim: &mut Sim, rest: Duration, crash_limit: Duration) -> Self {
        let (rest, outages) = rest_and_outages(sim, rest);
        let (false_outages, false_outage_time) = (outages.count(), outages.time(sim.now()));

        // A node that gossip misses waits for a push/pull, which may take minutes.
        let event = spread(sim, Change::Event, 600 * SECOND);
        let (crash, out_of_rotation) = spread_and_outage(sim, Change::PowerLoss, crash_limit);
        let measured = Measured { rest, event, crash, digest: sim.digest() };
        Self { measured, out_of_rotation, false_outages, false_outage_time }
    }
}

impl Forecast {
    /// Simulates a converged cluster: first at rest, then with an event, then with a crash.
    ///
    /// # Errors
    ///
    /// If the configuration is invalid.
    ///
    /// # Panics
    ///
    /// If there are fewer than two nodes.
    pub fn run(&self, seed: u64) -> Result<Measured, ConfigError> {
        Ok(self.run_in_full(seed)?.measured)
    }

    /// Like [`Forecast::run`], with all results.
    #[doc(hidden)]
    pub fn run_in_full(&self, seed: u64) -> Result<Run, ConfigError> {
        let mut sim = Sim::converged(seed, self.nodes, &self.node_config(), self.link)?;
        Ok(Run::of(&mut sim, self.rest, self.crash_limit()))
    }

    /// The configuration with which a node reports each change at once.
    #[doc(hidden)]
    pub fn node_config(&self) -> Config {
        let mut node = self.node.clone();
        (node.coalesce_period, node.user_coalesce_period) = (Duration::ZERO, Duration::ZERO);
        node.report_transitions = true;
        node
    }

    /// The time limit for the detection of a crash: twice the longest suspicion, from 5 minutes to a day.
    fn crash_limit(&self) -> Duration {
        let gossip = &self.node.gossip;
        let scale = libm::log10(self.nodes as f64).max(1.0)
            * f64::from(gossip.suspicion_mult)
            * f64::from(gossip.suspicion_max_timeout_mult);
        let longest = Duration::try_from_secs_f64(2.0 * scale * gossip.probe_interval.as_secs_f64());
        longest.unwrap_or(Duration::MAX).clamp(300 * SECOND, 24 * 3600 * SECOND)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(nodes: usize, loss: f64, seed: u64) -> Measured {
        let (node, link, rest) = (Sim::lan(0), Link::lossy(loss), Duration::from_secs(20));
        Forecast { node, nodes, link, rest }.run(seed).unwrap()
    }

    #[test]
    fn forecast_is_complete_and_reproducible() {
        let measured = run(40, 0.0, 3);
        let (event, crash) = (measured.event.until(1.0).unwrap(), measured.crash.until(1.0).unwrap());
        assert!(event < measured.crash.until(0.0).unwrap() && crash < 60.0, "{measured:?}");
        let rest = measured.rest;
        assert_eq!((rest.failure_reports, rest.failed_probes), (0, 0));
        assert!((1.0..4.0).contains(&rest.datagrams) && rest.push_pull_bytes > 40 * 20, "{rest:?}");
        assert_eq!(run(40, 0.0, 3), measured);
        assert_ne!(run(40, 0.0, 4).digest, measured.digest);
    }

    #[test]
    fn packet_loss_causes_failed_probes_and_more_datagrams() {
        let (without, with) = (run(30, 0.0, 3).rest, run(30, 0.6, 3).rest);
        assert!(with.failed_probes > 0 && with.datagrams > without.datagrams, "{with:?}");
    }
}
