//! Compares the values with the live peers, before an admin's record takes rights away.
//!
//! A revocation, a narrower role or a floor makes some stored values invalid, so the admin's node signs
//! those again first (`writes/batch/records.rs`). It can only sign the values that it has, and its signatures
//! must survive if it dies halfway. A *preparation* covers both, by waiting until this node and each live
//! peer have stored the same values.
//!
//! A peer that doesn't agree in time is reported as unconfirmed. That stops a floor unless it's forced,
//! but not a revocation, because a stolen machine could otherwise keep its rights by answering slowly.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::Values;
use crate::serf::command::Failure;
use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::index::SETTLING;
use crate::serf::replication::messages::Question;
use crate::serf::replication::values::comparison::Comparison;
use crate::serf::state::StateError;
use crate::serf::state::record_write::{RecordStage, RecordWrite};
use crate::swim::{CommandId, Instant, Name, Peer};

/// A comparison ends after this time without progress.
const PATIENCE: Duration = Duration::from_secs(3);

/// The patience for a floor that fails on a timeout. A slow peer shows no progress while it verifies signatures.
const LONG_PATIENCE: Duration = Duration::from_secs(15);

/// The patience grows by a second for this many entries, as no bucket agrees until the peers have finished their repairs.
const ENTRIES_PER_SECOND: usize = 2000;

/// The longest comparison before a revocation or a narrower role. A thief could otherwise keep its rights by answering slowly.
const TIME_MAX: Duration = Duration::from_secs(10);

/// One comparison for a record.
#[derive(Debug)]
pub(super) struct Preparation {
    pub(super) command: CommandId,
    pub(super) comparison: Comparison,
    write: Box<RecordWrite>,
    peers: Vec<Name>,
    patience: Duration,
    end: Option<Instant>,
}

impl Preparation {
    fn timeout(&self) -> Instant {
        let stalled = self.comparison.last_progress() + self.patience;
        self.end.map_or(stalled, |end| end.min(stalled))
    }

    pub(super) fn next_deadline(&self) -> Instant {
        self.comparison.due().map_or_else(|| self.timeout(), |due| due.min(self.timeout()))
    }
}

impl Values {
    pub(crate) fn begin_preparation(
        &mut self,
        cx: &mut Context,
        command: CommandId,
        write: Box<RecordWrite>,
        mut peers: Vec<Name>,
    ) {
        // Compare up to the current date at least, to include writes that this node has missed.
        let index = self.store().index();
        let until = index.highest_stamp().max(self.date(cx.now())).max(SETTLING + 1);
        let mut comparison =
            Comparison::new(cx, Question { until, wants_stored: true, ..Question::default() });
        for peer in &peers {
            comparison.add(cx, peer);
        }

        // A member that is absent now stays unconfirmed even if it returns meanwhile, because it isn't compared.
        peers.extend(self.kinship.first_absent().filter(|_| write.needs_absent).cloned());

        let base = if write.is_floor() && !write.is_forced { LONG_PATIENCE } else { PATIENCE };
        let patience = base + Duration::from_secs((index.len() / ENTRIES_PER_SECOND) as u64);
        let end = (!write.is_floor()).then(|| cx.now() + TIME_MAX);
        self.preparations.push(Preparation { command, comparison, write, peers, patience, end });
    }

    /// Sends the questions that are due. Returns the asked peers.
    pub(crate) fn ask_for_preparations(&mut self, cx: &mut Context, table: &Table) -> Vec<Peer> {
        let digest = self.store().index().digest();
        let mut asked = Vec::new();
        for preparation in &mut self.preparations {
            asked.extend(preparation.comparison.ask(cx, table, &self.kinship, digest));
        }
        asked
    }

    /// Takes a write whose comparison has ended.
    pub(crate) fn take_prepared(&mut self, cx: &mut Context) -> Option<(CommandId, Box<RecordWrite>)> {
        // What this node signs after its handover has begun might never reach a peer.
        if self.handover.has_begun() {
            for preparation in self.preparations.drain(..) {
                cx.fail(preparation.command, Failure::State(StateError::Left));
            }
        }

        let has_ended = |it: &Preparation| it.comparison.pending().is_none() || cx.now() >= it.timeout();
        let position = self.preparations.iter().position(has_ended)?;
        let Preparation { command, comparison, mut write, peers, .. } = self.preparations.remove(position);

        let absent = self.kinship.first_absent().filter(|_| write.needs_absent);
        write.unconfirmed = peers.iter().find(|peer| !comparison.has_agreed(peer)).or(absent).cloned();
        write.comparisons += 1;
        write.stage = RecordStage::Prepare;
        Some((command, write))
    }
}
