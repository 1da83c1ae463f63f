//! Frees the memory that a large deletion or import has left behind: former versions and tombstones.
//!
//! Both are worth keeping while they are few: a former version can undo a mistake, and forgetting tombstones can make a
//! returning node drop values. So only large numbers expire, and only after operators have had time to notice a mistake.

use core::time::Duration;

use super::{Progress, Values};
use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::values::floor::Removal;
use crate::serf::replication::values::rounds::deletions_until;
use crate::swim::Instant;

/// Up to this many old versions stay, and as many old tombstones. Each kind then takes about 6 MiB.
const LEFTOVERS_MAX: usize = 10_000;
/// A version is old this long after it was replaced, and a tombstone this long after the deletion.
const AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// How often this node checks for old entries. Each check reads all entries.
const INTERVAL: Duration = Duration::from_secs(3600);

impl Values {
    /// Drops the old versions, and proposes to forget the old tombstones, if these are many.
    pub(crate) fn expire(&mut self, cx: &mut Context, table: &Table, progress: Progress) -> Option<Removal> {
        let leftovers = self.entries.history().len().max(self.store().usage().deletions);
        if leftovers <= LEFTOVERS_MAX || !cx.is_alive() {
            self.next_expiry = None;
            return None;
        }

        if cx.now() < *self.next_expiry.get_or_insert_with(|| cx.now() + INTERVAL) {
            return None;
        }
        self.next_expiry = Some(cx.now() + INTERVAL);

        let until = (Instant::from_nanos(self.date(cx.now())) - AGE).as_nanos();
        self.forget_old_deletions(cx, table, progress, until);
        self.entries.drop_versions_replaced_until(until, LEFTOVERS_MAX).then(Removal::of_history)
    }

    fn forget_old_deletions(&mut self, cx: &mut Context, table: &Table, progress: Progress, until: u64) {
        // With invitations, only the admin key raises the floor.
        let floor = self.next_floor(cx, progress).filter(|_| cx.verifier.is_none());
        if let Some(until) = floor.map(|floor| floor.min(until))
            && deletions_until(self.store(), until) > LEFTOVERS_MAX
            && self.may_begin_round(cx, table, progress)
        {
            self.rounds.begin(cx, &self.kinship, until, None);
        }
    }
}
