//! What operators learn about the values: the status, the gauges, and the warnings about room.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Progress, Values};
use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::set::check_mark;
use crate::serf::replication::values::demand::has_disks;
use crate::serf::replication::values::rounds::{has_many_deletions, is_worthwhile};
use crate::serf::state::limits::{DELETION_BYTES_MAX, DELETIONS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX};
use crate::serf::state::{Obstacle, Status};
use crate::serf::stats::Gauges;
use crate::swim::{Name, Severity};

/// The log warns above this percentage of a quota of values, or of the room for deletions.
const WARNING_PERCENT: usize = 80;

/// The pause between two warnings about room.
const WARNING_INTERVAL: Duration = Duration::from_secs(10 * 60);

impl Values {
    pub(super) fn warn_of_room(&mut self, cx: &mut Context, table: &Table, progress: Progress) {
        let usage = self.entries.store().usage();
        let is_high = |used: usize, max: usize| used > max / 100 * WARNING_PERCENT;
        let has_many_values = is_high(usage.keys, SHARED_KEYS_MAX) || is_high(usage.bytes, SHARED_BYTES_MAX);
        let has_many_deleted =
            is_high(usage.deletions, DELETIONS_MAX) || is_high(usage.deletion_bytes, DELETION_BYTES_MAX);
        if !(has_many_values || has_many_deleted) || cx.now() < self.next_warning {
            return;
        }
        self.next_warning = cx.now() + WARNING_INTERVAL;

        if has_many_values {
            let text = format_args!(
                "the key-value store uses {} of {SHARED_KEYS_MAX} keys and {} of {SHARED_BYTES_MAX} bytes: \
                 delete some keys",
                usage.keys, usage.bytes
            );
            cx.log(Severity::Warn, text);
        }
        if let Some(obstacle) = self.obstacle(cx, table, progress).filter(|_| has_many_deleted) {
            let text = format_args!(
                "{} of {DELETIONS_MAX} deleted keys, with {} of {DELETION_BYTES_MAX} bytes, still have \
                 tombstones, and new keys are rejected at either limit; {obstacle}",
                usage.deletions, usage.deletion_bytes
            );
            cx.log(Severity::Warn, text);
        }
    }

    fn obstacle(&self, cx: &Context, table: &Table, progress: Progress) -> Option<Obstacle> {
        let values = self.entries.store();
        if !has_many_deletions(cx, values) {
            return None;
        }

        if cx.verifier.is_some() {
            return Some(Obstacle::NeedsAdminKey);
        }

        let too_recent = Obstacle::TooRecent(cx.config().deletion_retention);
        let is_too_recent = self.next_floor(cx, progress).is_none_or(|until| !is_worthwhile(values, until));
        match self.find_own_obstacle(cx, table, progress) {
            Some(Obstacle::Delegated(_)) | None if is_too_recent => Some(too_recent),
            None => self.rounds.obstacle().cloned(),
            obstacle => obstacle,
        }
    }

    fn live_foreign<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = &'a Name> {
        self.kinship.foreign().filter(|name| table.is_present(name.as_bytes()))
    }

    pub(crate) fn is_apart(&self, table: &Table) -> bool {
        self.kinship.is_apart() && self.live_foreign(table).next().is_some()
    }

    pub(crate) fn status(
        &self,
        cx: &Context,
        table: &Table,
        progress: Progress,
        lag: Option<Duration>,
    ) -> Status {
        let is_marked = check_mark(cx, table).is_ok();
        let is_confirmed = is_marked && self.is_confirmed(progress);

        let lineage = self.kinship.lineage();
        let usage = self.entries.store().usage();
        let verifier = cx.verifier.as_ref();
        let of_admin =
            verifier.filter(|it| it.is_enforcing()).map(|verifier| verifier.credential().cluster());
        let floor = verifier
            .map_or(0, |it| it.records.floor.forgotten_until().max(it.records.collected.latest_stamp()))
            .max(lineage.floor);

        Status {
            is_confirmed,
            is_readable: is_marked && (progress.is_alone || progress.is_readable),
            is_possibly_stale: !is_confirmed && is_marked && progress.is_possibly_stale,
            is_off: !cx.config().exchanges_values,
            lacks_withheld_values: self.kinship.lacks_withheld_values(),
            is_only_in_memory: !has_disks(cx, table, &self.kinship),
            awaited: Vec::new(),
            lag,
            cluster: of_admin.or_else(|| lineage.is_settled.then_some(lineage.cluster)),
            foreign: self.live_foreign(table).cloned().collect(),
            foreign_cluster: self.kinship.foreign_cluster(),
            is_apart: self.is_apart(table),
            keys: usage.keys,
            bytes: usage.bytes,
            deletions: usage.deletions,
            deletion_bytes: usage.deletion_bytes,
            forgotten_until: (floor > 0).then_some(floor),
            obstacle: self.obstacle(cx, table, progress),
            wrong_clocks: self
                .clocks
                .wrong(cx.name())
                .map(|(name, seconds)| (name.clone(), seconds))
                .collect(),
            dropped: cx.stats.values_dropped,
            retained: self.entries.retention().count(),
            retained_elsewhere: Vec::new(),
        }
    }

    /// Adds the size of the values, and their condition.
    pub(crate) fn add_gauges(
        &self,
        cx: &Context,
        table: &Table,
        progress: Progress,
        gauges: Gauges,
    ) -> Gauges {
        let usage = self.entries.store().usage();
        // Such a node has nothing to catch up with, so no alert should fire for it.
        let is_unused = !cx.config().exchanges_values && !self.has_values();
        Gauges {
            shared_keys: usage.keys + usage.deletions,
            shared_bytes: usage.bytes + usage.deletion_bytes,
            deleted_keys: usage.deletions,
            deleted_bytes: usage.deletion_bytes,
            foreign_members: self.live_foreign(table).count(),
            wrong_clocks: self.clocks.wrong(cx.name()).count(),
            values_confirmed: (self.is_confirmed(progress) || is_unused) && check_mark(cx, table).is_ok(),
            ..gauges
        }
    }
}
