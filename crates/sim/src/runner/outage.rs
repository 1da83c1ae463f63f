//! Restarts and short outages of one node, and the rule that the node and its cluster agree soon afterwards.

use std::time::Duration;

use serfdom_proto::serf::Status;
use serfdom_proto::swim::Rng;

use super::{Runner, SECOND};
use crate::check::{Verdict, ensure};
use crate::{Action, Firewall, NodeIndex, Scenario, Sim, random};

/// Outages in each scenario.
const OUTAGES: usize = 3;
/// Time after an outage in which all nodes must agree.
const RECOVERY: Duration = Duration::from_secs(2);
/// The same if clocks differ or after hostile messages. With different clocks, a member can wait several intervals
/// for a probe. After false incarnations, a member needs several refutations.
const SLOW_RECOVERY: Duration = Duration::from_secs(90);

/// A fault of one node that ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outage {
    /// The process is killed. It starts again without a snapshot and without a join address.
    Crash,
    /// The same, after a power failure.
    Reboot,
    /// The firewall of the host rejects traffic.
    Rejection(Firewall),
    /// All packets from and to the node are lost.
    LinkDown,
}

fn draw(rng: &mut Rng) -> (Outage, Duration) {
    let outages = [
        Outage::Crash,
        Outage::Reboot,
        Outage::Rejection(Firewall::RejectsIncoming),
        Outage::Rejection(Firewall::RejectsAll),
        Outage::LinkDown,
    ];
    let outage = outages[rng.below(outages.len())];
    let longest = [Duration::from_millis(100), 3 * SECOND, 12 * SECOND, 45 * SECOND][rng.below(4)];
    (outage, rng.duration(longest))
}

/// Whether node `at` lists node `of` as alive, with its current tags.
fn lists(sim: &Sim, at: NodeIndex, of: NodeIndex) -> bool {
    let member = sim.node(at).and_then(|node| node.member(sim.name(of).as_bytes()));
    let tags = sim.node(of).map(|node| node.config().announced_tags(node.tags()));
    member.is_some_and(|member| member.status == Status::Alive && Some(member.tags()) == tags)
}

impl Runner<'_> {
    /// Lets random nodes of a healthy cluster have an outage, one after another. Then one restarts with a pause, and
    /// most restart at once.
    pub(super) fn outages(&mut self, scenario: &Scenario) -> Verdict {
        let live = self.live_nodes();
        if live.len() < 2 {
            return Ok(());
        }

        let slows =
            |action: &Action| matches!(action, Action::Pace(..) | Action::Attack(_) | Action::Replay(..));
        let is_slow = scenario.actions.iter().any(|(_, action)| slows(action));
        let limit = if is_slow { SLOW_RECOVERY } else { RECOVERY };
        let rng = &mut random(scenario.seed, 0x6f75_7467, 0);
        for _ in 0..OUTAGES {
            let at = live[rng.below(live.len())];
            let (outage, time) = draw(rng);
            self.write_state()?;
            self.perform_outage(at, outage, time)?;
            self.await_agreement(&live, limit)?;
            self.run(self.sim.now() + 10 * SECOND)?;
            self.await_state()?;
        }

        let is_exact = !is_slow && scenario.link.loss == 0.0;
        self.restart_with_pause(live[rng.below(live.len())], rng.duration(10 * SECOND), is_exact)?;
        self.await_agreement(&live, limit)?;
        self.await_state()?;

        self.restart_most(&live, rng)?;
        self.await_agreement(&live, limit)?;
        self.run(self.sim.now() + 10 * SECOND)?;
        self.await_state()
    }

    fn perform_outage(&mut self, at: NodeIndex, outage: Outage, time: Duration) -> Verdict {
        self.check.calm_since = None;
        match outage {
            Outage::Crash => self.sim.kill(at),
            Outage::Reboot => self.sim.power_off(at),
            Outage::Rejection(firewall) => self.sim.set_firewall(at, firewall),
            Outage::LinkDown => _ = self.sim.network.partitions.insert(at, 1),
        }
        self.trace_note(at, format_args!("outage begins: {outage:?} for {time:.3?}"));
        self.run(self.sim.now() + time)?;

        self.trace_note(at, format_args!("outage ends"));
        self.sim.set_firewall(at, Firewall::Open);
        self.sim.network.heal();
        self.check.calm_since = Some(self.sim.now());
        if !self.sim.is_up(at) {
            self.wipe(at);
            self.start_alone(at, self.sim.name(at))?;
        }
        Ok(())
    }

    /// Waits until these nodes list each other. Each of them must have a full state by then.
    fn await_agreement(&mut self, live: &[NodeIndex], limit: Duration) -> Verdict {
        let deadline = self.sim.now() + limit;
        self.run(self.sim.now() + RECOVERY)?;
        for &at in live {
            for &of in live {
                while !lists(&self.sim, at, of) && self.sim.now() < deadline {
                    self.run(self.sim.now() + SECOND)?;
                }
                let status = self.sim.status(at, of);
                ensure!(
                    lists(&self.sim, at, of),
                    [at, of],
                    "{at} lists {of} as {status}, {limit:?} after an outage"
                );
            }
            let awaits_state = self.sim.node(at).is_some_and(|node| node.gauges().awaits_state);
            ensure!(
                !awaits_state || limit > RECOVERY,
                [at],
                "{at} has no full state, {limit:?} after an outage"
            );
        }
        Ok(())
    }
}
