//! The run of a scenario with sites. It has the same faults, and then the link of one site is cut.

use std::time::Duration;

use serfdom_proto::serf::Status;

use super::{Runner, SECOND};
use crate::check::{Verdict, ensure};
use crate::{NodeIndex, Scenario, Sim, random};

/// Time in which both sides of a cut must drop each other. One probe interval is a reserve for lost packets, and for
/// an interval in which a tiny cluster probes no other site.
const LOSS: Duration = Duration::from_secs(4);
/// The same for a node whose probes are slow after earlier faults.
const SLOW_LOSS: Duration = Duration::from_secs(20);

/// The site of each node, or `None` if the scenario has no run with sites.
pub(super) fn draw(scenario: &Scenario) -> Option<Vec<usize>> {
    let rng = &mut random(scenario.seed, 0x7369_7465, 0);
    let count = 2 + rng.below(2);
    (rng.below(3) == 0).then(|| (0..scenario.nodes).map(|_| rng.below(count)).collect())
}

pub(super) fn name(site: usize) -> String {
    ["ams", "fra", "lon"][site].to_owned()
}

fn is_in_service(sim: &Sim, at: NodeIndex, of: NodeIndex) -> bool {
    sim.status(at, of) == Status::Alive && !sim.is_unreachable(at, of)
}

impl Runner<'_> {
    pub(super) fn note_sites(&mut self) {
        for (at, site) in self.sites.clone().into_iter().enumerate() {
            self.trace_note(
                at,
                format_args!("the scenario begins again, with this node in the site {}", name(site)),
            );
        }
    }

    /// Cuts the site of a random node off. Each side drops the other, keeps its own members, and takes the other back.
    pub(super) fn cut_site(&mut self, scenario: &Scenario) -> Verdict {
        let live = self.live_nodes();
        if self.sites.is_empty() || live.is_empty() {
            return Ok(());
        }

        let rng = &mut random(scenario.seed, 0x7369_7465, 1);
        let site = self.sites[live[rng.below(live.len())]];
        let (inside, outside): (Vec<_>, Vec<_>) = live.iter().partition(|at| self.sites[**at] == site);
        if inside.len() < 2 || outside.len() < 2 {
            return Ok(());
        }

        // Members that have flapped in the outages return late.
        let all_serve = |sim: &Sim, at| live.iter().all(|of| is_in_service(sim, at, *of));
        self.wait(60, &live, "has not returned all members to service", all_serve)?;
        let is_healthy = self.sim.nodes().all(|node| node.gossip().health() == 0);

        self.trace_note(inside[0], format_args!("the link of the site {} is cut", name(site)));
        self.check.calm_since = None;
        self.sim.network.partitions = inside.iter().map(|at| (*at, 1)).collect();
        self.run(self.sim.now() + if is_healthy { LOSS } else { SLOW_LOSS })?;

        let end = self.sim.now() + rng.duration(30 * SECOND);
        while self.sim.now() <= end {
            self.check_sides(&inside, &outside)?;
            self.check_sides(&outside, &inside)?;
            self.run(self.sim.now() + SECOND)?;
        }

        self.trace_note(inside[0], format_args!("the link returns"));
        self.sim.network.heal();
        self.check.calm_since = Some(self.sim.now());
        self.wait(60, &live, "has not returned the other site to service", all_serve)?;
        let running: Vec<String> = live.iter().map(|at| name(self.sites[*at])).collect();
        self.wait(1, &live, "lists a site that answers as lost", |sim, at| {
            sim.node(at).is_some_and(|node| !node.lost_sites().iter().any(|site| running.contains(site)))
        })?;
        self.settle()
    }

    fn check_sides(&self, near: &[NodeIndex], far: &[NodeIndex]) -> Verdict {
        for &at in near {
            for &of in far {
                let is_out = !is_in_service(&self.sim, at, of);
                ensure!(
                    is_out,
                    [at, of],
                    "{at} has {of} in service, although the link between their sites is cut"
                );
            }
            for &of in near.iter().filter(|of| self.sites[**of] == self.sites[at]) {
                let is_listed = self.sim.status(at, of) == Status::Alive;
                ensure!(is_listed, [at, of], "{at} has dropped {of} of its own site");
            }
        }
        Ok(())
    }
}
