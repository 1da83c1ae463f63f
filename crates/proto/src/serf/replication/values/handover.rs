//! Waits until peers have all shared values of this node: before it stops, and on request.
//!
//! A write that asks for no further copies is confirmed as soon as this node has stored it, and reaches the
//! others afterwards. Gossip can't carry all of a large import, and a repair only works while its source is
//! running. So a node that stopped at once could take confirmed writes with it.
//!
//! In the *handover*, a stopping node lets its last writes take effect, and then waits until one peer has
//! stored all its values (`comparison.rs`). The wait is bounded, because a service manager would kill the
//! process anyway. A *flush* is the same wait on a node that keeps running, for as many copies as the caller
//! wants.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::index::{Index, SETTLING};
use crate::serf::replication::messages::Question;
use crate::serf::replication::values::comparison::Comparison;
use crate::serf::replication::values::kinship::Kinship;
use crate::serf::state::StateError;
use crate::serf::state::write::Durability;
use crate::swim::{CommandId, Instant, Severity};

/// The longest handover. Service managers wait 30 s or more for the end of a process.
const TIME_MAX: Duration = Duration::from_secs(20);
/// A handover ends after this time without progress.
const PATIENCE: Duration = Duration::from_secs(5);
/// Replaces `PATIENCE` if a peer has had all values since their last change.
const SHORT_PATIENCE: Duration = Duration::from_secs(1);

/// The handover of a node, and its flushes.
#[derive(Debug, Default)]
pub(crate) struct ValueHandOver {
    stage: Stage,
    commands: Vec<CommandId>,
    /// Whether values have changed, or a member has left, since a peer last had all of them.
    has_news: bool,
    flushes: Vec<Flush>,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    NotBegun,
    /// The last writes of this node are not in effect yet.
    Draining {
        end: Instant,
    },
    Comparing {
        end: Instant,
        comparison: Comparison,
    },
    Ended {
        is_safe: bool,
    },
}

#[derive(Debug)]
struct Flush {
    command: CommandId,
    durability: Durability,
    patience: Duration,
    comparison: Comparison,
}

impl ValueHandOver {
    pub(crate) fn has_begun(&self) -> bool {
        !matches!(self.stage, Stage::NotBegun)
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Draining { .. } | Stage::Comparing { .. })
    }

    pub(super) fn set_news(&mut self, has_news: bool) {
        self.has_news = has_news;
    }

    pub(crate) fn flushes(&self) -> usize {
        self.flushes.len()
    }

    /// Begins the handover, unless it has begun. Its end completes the command.
    pub(super) fn begin(&mut self, cx: &Context, command: Option<CommandId>) {
        self.commands.extend(command);
        if !self.has_begun() {
            self.stage = Stage::Draining { end: cx.now() + TIME_MAX };
        }
    }

    pub(super) fn begin_flush(
        &mut self,
        cx: &mut Context,
        values: &Index,
        command: CommandId,
        durability: Durability,
        patience: Duration,
    ) {
        let comparison = compare(cx, values);
        self.flushes.push(Flush { command, durability, patience, comparison });
    }

    /// Ends the wait for the last writes. `has_values` is false if there is nothing to hand over.
    pub(super) fn record_idle_writer(&mut self, cx: &mut Context, values: &Index, has_values: bool) {
        if let Stage::Draining { end } = self.stage {
            self.stage = if has_values {
                Stage::Comparing { end, comparison: compare(cx, values) }
            } else {
                Stage::Ended { is_safe: true }
            };
        }
    }

    fn comparison(&mut self) -> Option<&mut Comparison> {
        if let Stage::Comparing { comparison, .. } = &mut self.stage { Some(comparison) } else { None }
    }

    /// The comparisons of the handover and of the flushes.
    pub(super) fn comparisons(&mut self) -> impl Iterator<Item = &mut Comparison> {
        let own =
            if let Stage::Comparing { comparison, .. } = &mut self.stage { Some(comparison) } else { None };
        own.into_iter().chain(self.flushes.iter_mut().map(|flush| &mut flush.comparison))
    }

    /// Chooses peers, and ends what has succeeded or timed out.
    pub(super) fn advance(&mut self, cx: &mut Context, table: &Table, kinship: &Kinship, is_confirmed: bool) {
        if let Some(is_safe) = self.find_end(cx, table, kinship, is_confirmed) {
            self.stage = Stage::Ended { is_safe };
            if !is_safe {
                cx.log(Severity::Error, format_args!("{}", StateError::NotHandedOver));
            }
        }
        if let Stage::Ended { is_safe } = self.stage {
            let failed = Outcome::Failed(Failure::State(StateError::NotHandedOver));
            for command in self.commands.drain(..) {
                cx.complete(command, if is_safe { Outcome::Ok } else { failed.clone() });
            }
        }

        self.flushes.retain_mut(|Flush { command, durability, patience, comparison }| {
            let demand = durability.demand(cx, table, kinship);
            comparison.add_any(cx, table, kinship, *durability, demand.wanted.saturating_sub(demand.own));

            let is_overdue = cx.now() >= comparison.last_progress() + *patience;
            let Some(outcome) = demand.outcome(demand.own + comparison.agreed(), is_overdue) else {
                return true;
            };
            cx.complete(*command, outcome);
            false
        });
    }

    /// Returns whether the values are safe, if the handover ends now.
    fn find_end(
        &mut self,
        cx: &mut Context,
        table: &Table,
        kinship: &Kinship,
        is_confirmed: bool,
    ) -> Option<bool> {
        let has_news = self.has_news;
        if let Some(comparison) = self.comparison() {
            if comparison.agreed() > 0 {
                return Some(true);
            }
            comparison.add_any(cx, table, kinship, Durability::Copies(2), 1);
            // A node that has not caught up may still find its cluster.
            if comparison.pending().is_none() && (is_confirmed || !has_news) {
                // With no peer left to ask, the cluster is ending. That is only a loss if members are absent.
                return Some(!has_news || !kinship.misses_members());
            }
        }
        cx.is_due(self.timeout()).then_some(!self.has_news)
    }

    fn timeout(&self) -> Option<Instant> {
        let patience = if self.has_news { PATIENCE } else { SHORT_PATIENCE };
        match &self.stage {
            Stage::Draining { end } => Some(*end),
            Stage::Comparing { end, comparison } => Some((comparison.last_progress() + patience).min(*end)),
            Stage::NotBegun | Stage::Ended { .. } => None,
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let own = if let Stage::Comparing { comparison, .. } = &self.stage { comparison.due() } else { None };
        let of_flushes = (self.flushes.iter()).flat_map(|flush| {
            [flush.comparison.due(), Some(flush.comparison.last_progress() + flush.patience)]
        });
        of_flushes.chain([own, self.timeout()]).flatten().min()
    }

    pub(super) fn cancel(&mut self, cx: &mut Context) {
        let flushes = mem::take(&mut self.flushes).into_iter().map(|flush| flush.command);
        for command in flushes.chain(self.commands.drain(..)) {
            cx.fail(command, Failure::Shutdown);
        }
    }
}

/// Compares the entries that exist now. Later ones don't count, or a key that a peer keeps rewriting would keep
/// its bucket open. A value that a peer has only in memory doesn't count either, because a crash would lose it.
fn compare(cx: &mut Context, values: &Index) -> Comparison {
    let until = values.highest_stamp().max(SETTLING + 1);
    Comparison::new(cx, Question { until, wants_stored: true, ..Question::default() })
}
