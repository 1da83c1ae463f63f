//! Checks each write that asks for two disks, at the moment of its acknowledgement.
//!
//! The audit reads the simulated disks, and counts the members by what the scenario has done. What a writer believes
//! excuses nothing.

use std::collections::BTreeSet;
use std::iter::Sum;

use serfdom_proto::serf::state::StateError;
use serfdom_proto::serf::{Failure, Outcome, Status};
use serfdom_proto::swim::CommandId;

use super::ledger::Ledger;
use crate::check::{Verdict, ensure};
use crate::network::NodeIndex;
use crate::sim::Sim;

/// How the writes of a scenario have ended. Those whose node has crashed meanwhile don't count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, derive_more::Display)]
#[display(
    "writes: {acknowledged} acknowledged, of which {excused} are excused from a second disk; {refused} refused; {timed_out} timed out"
)]
pub struct WriteCounts {
    /// The writes that have succeeded.
    pub acknowledged: u64,
    /// Those of them that were on a single disk, in a cluster that allows for it.
    pub excused: u64,
    /// The writes that were refused before they took effect.
    pub refused: u64,
    /// The writes that took effect, but were not confirmed in time.
    pub timed_out: u64,
}

impl Sum for WriteCounts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, counts| Self {
            acknowledged: sum.acknowledged + counts.acknowledged,
            excused: sum.excused + counts.excused,
            refused: sum.refused + counts.refused,
            timed_out: sum.timed_out + counts.timed_out,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Audit {
    /// The nodes that have a disk.
    pub(super) disks: Vec<NodeIndex>,
    /// The nodes that have begun to leave since the cluster was last at rest.
    pub(super) left: BTreeSet<NodeIndex>,
    /// The nodes that have been down, slow or on a faulty network since then.
    pub(super) troubled: BTreeSet<NodeIndex>,
    pub(super) counts: WriteCounts,
}

impl Audit {
    /// Checks the outcome of a command, if the ledger awaits it as a write.
    pub(super) fn end_write(
        &mut self,
        sim: &Sim,
        ledger: &mut Ledger,
        at: NodeIndex,
        id: CommandId,
        outcome: &Outcome,
    ) -> Verdict {
        let Some(holders) = ledger.holders(sim, id) else { return Ok(()) };

        match outcome {
            Outcome::Ok if holders.len() >= 2 => {
                self.counts.acknowledged += 1;
                ledger.protect(id);
            }
            Outcome::Ok => {
                ensure!(!holders.is_empty(), [at], "{at} has acknowledged a write that is on no disk");
                self.check_excuse(sim, at, holders[0])?;
                self.counts.acknowledged += 1;
                self.counts.excused += 1;
            }
            Outcome::Failed(Failure::State(
                StateError::NoDisk
                | StateError::TooFewDisks { .. }
                | StateError::NotCaughtUp
                | StateError::Left,
            )) => {
                self.counts.refused += 1;
                ledger.take_back(id);
            }
            _ => {
                let is_late =
                    matches!(outcome, Outcome::Failed(Failure::State(StateError::TooFewCopies { .. })));
                ensure!(is_late, [at], "a write of {at} ends with {outcome:?}");
                self.counts.timed_out += 1;
            }
        }
        Ok(())
    }

    /// Checks that the cluster is small enough for a write that only the disk of `holder` has.
    fn check_excuse(&self, sim: &Sim, at: NodeIndex, holder: NodeIndex) -> Verdict {
        let members: Vec<NodeIndex> =
            self.disks.iter().copied().filter(|disk| !self.left.contains(disk)).collect();
        let may_be_silent = |disk: &NodeIndex| self.troubled.contains(disk) || self.troubled.contains(&at);
        let is_excused = match members.len() {
            0 | 1 => true,
            2 => members.iter().filter(|disk| **disk != holder).any(may_be_silent),
            _ => false,
        };

        // A writer that lacks members has another bug than one that miscounts them, so the two rules differ.
        let absent = sim.node(at).map(|node| node.absent_members()).unwrap_or_default();
        let is_unknown =
            |disk: &NodeIndex| sim.status(at, *disk) == Status::None && !absent.contains(&sim.name(*disk));
        let unknown: Vec<NodeIndex> = members.iter().copied().filter(is_unknown).collect();
        ensure!(
            is_excused || unknown.is_empty(),
            [at],
            "{at} has acknowledged a write on the disk of {holder} alone, and does not know of {unknown:?}"
        );
        ensure!(
            is_excused,
            [at],
            "{at} has acknowledged a write on the disk of {holder} alone, out of {members:?}"
        );
        Ok(())
    }
}
