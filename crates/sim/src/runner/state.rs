//! Writes of replicated state beside the actions of a scenario, with wrong clocks and bad disks.

use std::time::Duration;

use serfdom_proto::serf::state::{Decision, Status, Write};
use serfdom_proto::serf::{Command, Node};
use serfdom_proto::swim::{Instant, Rng};

use super::{Runner, SECOND};
use crate::agreement::{Change, KEYS};
use crate::check::Verdict;
use crate::{NodeIndex, Sim, random};

/// Time in which nodes that list each other must agree on the state. It covers the retry after a full disk.
const AGREEMENT: Duration = Duration::from_secs(15);
/// How far the clock of a process is ahead.
const CLOCK_ERRORS: [Duration; 5] = [
    Duration::ZERO,
    Duration::ZERO,
    Duration::from_secs(3),
    Duration::from_secs(3600),
    Duration::from_secs(365 * 24 * 3600),
];
/// The last size does not fit into a datagram.
const VALUE_SIZES: [usize; 4] = [8, 8, 600, 3000];

/// Whether the nodes of a scenario use replicated state. In half of all scenarios they do.
pub(super) fn uses_state(seed: u64) -> bool {
    random(seed, 0x7573_6573, 0).below(2) == 0
}

impl Runner<'_> {
    /// Random numbers for one purpose at this time. They stay the same if other actions are removed.
    fn state_rng(&self, purpose: usize) -> Rng {
        random(self.sim.seed(), 0x7374_6174 + purpose as u64, self.sim.now().as_nanos())
    }

    /// The time of the clock for the next process of a node.
    pub(super) fn draw_clock(&self, at: NodeIndex) -> Instant {
        if self.agreement.is_none() {
            return self.sim.now();
        }
        self.sim.now() + CLOCK_ERRORS[self.state_rng(100 + at).below(CLOCK_ERRORS.len())]
    }

    /// Sets the clock of a node that is about to start. Its disk may be lost.
    pub(super) fn prepare_restart(&mut self, at: NodeIndex) {
        let clock = self.draw_clock(at);
        let loses_disk = self.state_rng(200 + at).below(4) == 0;
        let Some(agreement) = &mut self.agreement else { return };

        agreement.add_process(at);
        self.sim.set_clock(at, clock);
        if loses_disk {
            agreement.record_lost_disk(at);
            self.sim.state_disk_mut(at).erase();
            self.trace_note(at, format_args!("the disk for state is lost"));
        }
    }

    /// Deletes all files of a node that is down.
    pub(super) fn wipe(&mut self, at: NodeIndex) {
        self.sim.wipe(at);
        if let Some(agreement) = &mut self.agreement {
            agreement.record_lost_disk(at);
        }
    }

    /// Makes a random disk full, slow or healthy.
    pub(super) fn change_disk(&mut self) {
        if self.agreement.is_none() {
            return;
        }
        let rng = &mut self.state_rng(0);
        let at = rng.below(self.sim.node_count());

        let disk = self.sim.state_disk_mut(at);
        disk.is_full = rng.below(5) == 0;
        disk.write_time = Duration::from_millis([2, 2, 50, 2000][rng.below(4)]);
    }

    pub(super) fn repair_disks(&mut self) {
        for at in 0..self.sim.node_count() {
            let disk = self.sim.state_disk_mut(at);
            disk.is_full = false;
            disk.write_time = crate::disk::WRITE_TIME;
        }
    }

    /// Begins a few writes at random nodes. A fault that follows at once interrupts them.
    pub(super) fn write_state(&mut self) -> Verdict {
        if self.agreement.is_none() {
            return Ok(());
        }

        let rng = &mut self.state_rng(1);
        for _ in 0..rng.below(4) {
            let at = rng.below(self.sim.node_count());
            let key = KEYS[rng.below(KEYS.len())];
            let size = VALUE_SIZES[rng.below(VALUE_SIZES.len())];
            let is_deletion = rng.below(3) == 0;
            let is_shared = rng.below(3) != 0;
            let copies = 1 + rng.below(3);
            if !self.sim.is_responsive(at) {
                continue;
            }

            let serial = self.serial();
            let value = if is_deletion { None } else { Some(format!("{serial:size$}").into_bytes()) };
            let verb = if is_deletion { "deletes" } else { "sets" };
            if is_shared {
                self.trace_note(at, format_args!("write {serial} {verb} '{key}' with {copies} copies"));
                self.write_value(at, Change { key, value, copies })?;
            } else {
                let part = (copies - 1) as u8;
                self.trace_note(
                    at,
                    format_args!("write {serial} {verb} '{key}' in part {part} of the member state"),
                );
                let write = Write::member_state_parts([(part, key.to_owned(), value)]);
                self.command(at, |id| Command::Write { id, write })?;
            }
        }

        // Some writes end at once. The rules need their events before a restart.
        self.step_until(self.sim.now())
    }

    fn write_value(&mut self, at: NodeIndex, change: Change) -> Verdict {
        let Some(agreement) = &mut self.agreement else { return Ok(()) };
        let write = change.to_write();
        let pending = agreement.begin_write(&self.sim, at, change);

        let id = self.sim.command(at, |id| self.check.add_command(at, id, Command::Write { id, write }));
        agreement.add_write(id, pending);
        self.check.check_node(&self.sim, at)
    }

    /// Waits until all live nodes agree on the state. They must list each other already.
    pub(super) fn await_state(&mut self) -> Verdict {
        let verdict = self.await_state_by_itself();
        if verdict.is_ok() || self.decisions >= self.sim.node_count() {
            return verdict;
        }
        self.decisions += 1;

        if let Some((at, seed)) = self.find_undecided() {
            self.trace_note(at, format_args!("an operator joins it to {seed}"));
            let peers = vec![self.sim.peer(seed)];
            self.command(at, |id| Command::Join { id, peers, ignore_old: true })?;
        } else if let Some((at, decision)) = self.find_decision() {
            self.trace_note(at, format_args!("an operator decides: {decision:?}"));
            self.command(at, |id| Command::Decide { id, decision })?;
        } else {
            return verdict;
        }
        self.await_state()
    }

    fn values_status(&self, at: NodeIndex) -> Status {
        self.sim.node(at).map(Node::values_status).unwrap_or_default()
    }

    /// A new node that cannot tell which of two clusters is its own, and a seed that shows it.
    fn find_undecided(&self) -> Option<(NodeIndex, NodeIndex)> {
        let live = self.live_nodes();
        let statuses = || live.iter().map(|at| (*at, self.values_status(*at)));

        let is_undecided =
            |status: &Status| !status.is_confirmed && status.cluster.is_none() && !status.foreign.is_empty();
        let (at, _) = statuses().find(|(_, status)| is_undecided(status))?;
        let (seed, _) = statuses().find(|(_, status)| status.is_readable && status.cluster.is_some())?;
        Some((at, seed))
    }

    /// What the manual asks of an operator, in the three cases in which nodes must not go on by themselves.
    fn find_decision(&self) -> Option<(NodeIndex, Decision)> {
        let live = self.live_nodes();

        // A node without its disk can begin a cluster of its own. So can a side that an operator has made the majority.
        if self.agreement.as_ref()?.lost_disks() > 0 || self.has_forced_leave {
            let apart = live.iter().find(|at| self.values_status(**at).is_apart);
            if let Some(&at) = apart {
                return Some((at, Decision::Merge));
            }
        }

        // A restarted disk has settled an ID, and no witness is left. To the others it looks like a disk from elsewhere.
        let is_guarded =
            |status: Status| status.is_confirmed && status.cluster.is_none() && !status.foreign.is_empty();
        if let Some(&at) = live.iter().find(|at| is_guarded(self.values_status(**at))) {
            return Some((at, Decision::Merge));
        }

        // All copies are on machines that are gone, so "empty" would be a lie.
        let has_copy = live.iter().any(|at| self.sim.state_disk(*at).is_complete());
        live.first().filter(|_| !self.has_majority() && !has_copy).map(|at| (*at, Decision::Accept))
    }

    fn has_majority(&self) -> bool {
        2 * self.live_nodes().len() > self.sim.node_count() + self.replacements
    }

    fn await_state_by_itself(&mut self) -> Verdict {
        // Without a majority, nodes first wait for the absent members.
        let wait = if self.has_majority() { Duration::ZERO } else { Sim::lan(0).stale_after };
        let deadline = self.sim.now() + wait + AGREEMENT;
        while let Some(agreement) = &self.agreement {
            let verdict = agreement.check_at_rest(&self.sim);
            if verdict.is_ok() || self.sim.now() >= deadline {
                return verdict;
            }
            self.run(self.sim.now() + SECOND)?;
        }
        Ok(())
    }
}
