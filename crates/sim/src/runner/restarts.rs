//! Restarts of most nodes at once, and restarts with a pause.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom_proto::serf::{Command, NodeState};
use serfdom_proto::swim::Rng;

use super::{Runner, SECOND};
use crate::NodeIndex;
use crate::check::{Verdict, ensure};

/// The time within which nodes restart together, and the time that a process needs to end or to start.
const TOGETHER: Duration = Duration::from_millis(100);
/// As the agent announces it.
const PAUSE: Duration = Duration::from_secs(15);
/// The agent goes on for this time after its announcement, so that gossip repeats it.
const ANNOUNCING: Duration = Duration::from_millis(200);

impl Runner<'_> {
    /// Lets all nodes but one or two leave together. Each returns without its snapshot, and joins one node that runs:
    /// often one that has just returned too, and has no record of its leave.
    pub(super) fn restart_most(&mut self, live: &[NodeIndex], rng: &mut Rng) -> Verdict {
        let mut running = live.to_vec();
        rng.shuffle(&mut running);
        let restarting = running.split_off((1 + rng.below(2)).min(live.len() - 1));

        self.check.calm_since = None;
        for &at in &restarting {
            self.trace_note(at, format_args!("leaves with most other nodes"));
            self.command(at, |id| Command::Leave { id })?;
            self.run(self.sim.now() + rng.duration(TOGETHER / restarting.len() as u32))?;
        }
        self.wait(30, &restarting, "has not left", |sim, at| {
            sim.node(at).is_none_or(|node| node.state() >= NodeState::Left)
        })?;
        restarting.iter().for_each(|at| self.sim.kill(*at));

        for at in restarting {
            self.run(self.sim.now() + rng.duration(TOGETHER / 4))?;
            self.wipe(at);
            self.start_alone(at, self.sim.name(at))?;
            let peers = vec![self.sim.peer(running[rng.below(running.len())])];
            self.command(at, |id| Command::Join { id, peers, ignore_old: false })?;
            running.push(at);
        }
        self.check.calm_since = Some(self.sim.now());
        Ok(())
    }

    /// Restarts a node with a pause, in which its host refuses connections. `is_exact` is false if packets get lost: a
    /// peer may then miss the announcement.
    pub(super) fn restart_with_pause(&mut self, at: NodeIndex, time: Duration, is_exact: bool) -> Verdict {
        self.trace_note(at, format_args!("restarts with a pause of {time:.3?}"));
        self.quiet = is_exact.then(|| (0, BTreeSet::new()));
        self.check.calm_since = None;
        self.command(at, |id| Command::Pause { id, duration: PAUSE })?;
        self.run(self.sim.now() + ANNOUNCING)?;

        let view =
            |runner: &Self| runner.sim.node(at).map(|node| (node.members(), node.member_states().ok()));
        let before = view(self);
        let tags = self.sim.node(at).map(|node| node.tags().clone()).unwrap_or_default();
        self.sim.suspend(at);
        self.run(self.sim.now() + time)?;
        for peer in self.live_nodes().into_iter().filter(|_| is_exact) {
            ensure!(
                !self.sim.is_unreachable(peer, at),
                [peer, at],
                "{peer} lists the paused {at} as unreachable"
            );
        }

        self.sim.start_with(at, |config| config.tags = tags).expect("the configuration was valid before");
        self.check.resume_process(&self.sim, at);
        if let Some(agreement) = &mut self.agreement {
            agreement.add_process(at);
        }
        self.check.check_node(&self.sim, at)?;
        ensure!(view(self) == before, [at], "{at} has other members or states after its restart");

        self.run(self.sim.now() + SECOND)?;
        self.quiet = None;
        self.check.calm_since = Some(self.sim.now());
        Ok(())
    }
}
