//! Simulates a cluster in several sites, and an outage of the link to one of them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serfdom::{ConfigError, Status};
use serfdom_sim::measure::{Forecast, Run, Spread};
use serfdom_sim::{Latency, Link, NodeIndex, Sim};

/// The longest wait for each change.
const TIME_LIMIT: Duration = Duration::from_secs(600);
/// The resolution of the times of an outage.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The sites of a cluster, and the links between them.
pub(super) struct Sites {
    /// The number of nodes in each site. There are at least two sites, and none is empty.
    pub(super) sizes: Vec<usize>,
    /// The time of a packet from one site to another, without jitter.
    pub(super) latency: Duration,
    /// The share of these packets that are lost.
    pub(super) loss: f64,
}

/// The times of an outage of the link to the last site.
pub(super) struct Outage {
    /// When each node has taken all members behind the cut out of service.
    pub(super) cut: Spread,
    /// When each node has them all in service again, after the link has returned.
    pub(super) recovery: Spread,
}

impl Sites {
    /// [`Forecast::run_in_full`] for a cluster in these sites.
    pub(super) fn measure(&self, forecast: &Forecast, seed: u64) -> Result<Run, ConfigError> {
        Ok(Run::of(&mut self.cluster(forecast, seed)?, forecast.rest, TIME_LIMIT))
    }

    /// Cuts the last site off until all nodes have detected it, and connects it again.
    pub(super) fn outage(&self, forecast: &Forecast, seed: u64) -> Result<Outage, ConfigError> {
        let mut sim = self.cluster(forecast, seed)?;
        let last_site = forecast.nodes - self.sizes[self.sizes.len() - 1]..forecast.nodes;

        // The nodes first measure round trips. Probes start at whole seconds, so the seed varies the fraction.
        let fraction = Duration::from_millis(seed.wrapping_mul(379) % 1000);
        sim.run(10 * forecast.node.gossip.probe_interval + fraction);

        sim.network.partitions.extend(last_site.clone().map(|at| (at, 1)));
        let cut = await_other_side(&mut sim, &last_site, false);

        sim.network.heal();
        let recovery = await_other_side(&mut sim, &last_site, true);
        Ok(Outage { cut, recovery })
    }

    /// A cluster in which all nodes list each other. The nodes of a site have consecutive indices.
    fn cluster(&self, forecast: &Forecast, seed: u64) -> Result<Sim, ConfigError> {
        let mut site_of = Vec::new();
        for (site, &size) in self.sizes.iter().enumerate() {
            site_of.resize(site_of.len() + size, site);
        }

        let mut sim = Sim::new(seed);
        for (at, site) in site_of.iter().enumerate() {
            let defaults = Sim::lan(at);
            let mut config = forecast.node_config();
            config.gossip.name = defaults.gossip.name;
            config.gossip.advertise = defaults.gossip.advertise;
            config.site = Some(format!("site-{}", site + 1));
            sim.add(config)?;
        }

        let between = Link { latency: Latency::Fixed(self.latency), loss: self.loss, ..forecast.link };
        let pair_link = move |from: NodeIndex, to: NodeIndex, within: Link| {
            if site_of[from] == site_of[to] { within } else { between }
        };
        sim.network.link = forecast.link;
        sim.network.pair_link = Some(Arc::new(pair_link));

        sim.introduce_all();
        Ok(sim)
    }
}

/// Waits until each node has all members on the other side of the link in service, or none of them.
fn await_other_side(sim: &mut Sim, last_site: &Range<NodeIndex>, in_service: bool) -> Spread {
    let began = sim.now();
    let mut waiting: Vec<NodeIndex> = (0..last_site.end).collect();
    let mut times = Vec::new();

    while !waiting.is_empty() && sim.now().since(began) < TIME_LIMIT {
        sim.run(POLL_INTERVAL);

        waiting.retain(|&at| {
            let mut others = if last_site.contains(&at) { 0..last_site.start } else { last_site.clone() };
            others.any(|of| is_in_service(sim, at, of) != in_service)
        });
        times.resize(last_site.end - waiting.len(), sim.now().since(began));
    }
    Spread { times, wanted: last_site.end }
}

fn is_in_service(sim: &Sim, at: NodeIndex, of: NodeIndex) -> bool {
    sim.status(at, of) == Status::Alive && !sim.is_unreachable(at, of)
}
