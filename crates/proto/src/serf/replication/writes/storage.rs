//! Which entries the driver's disk still lacks.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;
use core::{iter, mem};

use crate::serf::replication::set::Set;
use crate::serf::replication::sets::Sets;
use crate::serf::state::{Entry, Lineage, Stored};
use crate::swim::{Instant, Name};

/// Most entries of peers in one write.
const ENTRIES_PER_WRITE: usize = 4096;
/// Most bytes of the versions that were replaced before they were stored. Further ones are only in memory.
const REPLACED_BYTES_MAX: usize = 1 << 20;
/// Entries of peers wait this long, so that one write takes several of them.
const DELAY: Duration = Duration::from_millis(100);
/// The pause after a failed write.
const RETRY: Duration = Duration::from_secs(5);
/// A collection counts as complete after this long without a new record. Its many records then share one
/// rewrite of the disk.
const COLLECTION_CALM: Duration = Duration::from_secs(2);

/// What a node has to store beside its entries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Standing {
    /// Whether the node has all values that its cluster had at some time.
    pub(crate) is_complete: bool,
    /// Whether it has compared them with a cluster since its start.
    pub(crate) is_caught_up: bool,
    pub(crate) lineage: Lineage,
}

/// The state of the driver's disk.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    /// The keys with an entry from a peer that is not stored yet.
    dirty: BTreeSet<Name>,
    /// The former entries of dirty keys, for the history.
    replaced: Vec<Entry>,
    replaced_bytes: usize,
    /// `Some` if the disk has entries that the node has removed, with the values among them.
    dropped: Option<Vec<Entry>>,
    /// When to replace the whole content, because the disk still has deletions that were collected.
    cleanup: Option<Instant>,
    /// Whether the disk may lack records. They rarely change, so an addition has all of them.
    lacks_records: bool,
    writing: Option<RunningWrite>,
    is_complete: bool,
    lineage: Lineage,
    /// When the next write to the disk is due, even if this node writes no entry of its own.
    due: Option<Instant>,
}

/// What a write changes, or what is due again after its failure.
#[derive(Debug)]
struct RunningWrite {
    /// Sorted.
    keys: Vec<Name>,
    dropped: Option<Vec<Entry>>,
    has_records: bool,
    is_complete: bool,
    lineage: Option<Lineage>,
}

impl Storage {
    pub(crate) fn new(stored: &Stored) -> Self {
        Self {
            is_complete: stored.is_complete,
            lineage: stored.lineage.unwrap_or_default(),
            ..Self::default()
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Whether the disk may lack the current entry of this key.
    pub(super) fn lacks(&self, key: &Name) -> bool {
        self.dirty.contains(key)
            || self.writing.as_ref().is_some_and(|write| write.keys.binary_search(key).is_ok())
    }

    /// The keys whose current entries the disk may lack.
    pub(super) fn lacking(&self) -> impl Iterator<Item = &Name> {
        self.dirty.iter().chain(self.writing.iter().flat_map(|write| &write.keys))
    }

    /// Records that the entry of a peer has replaced `old`.
    pub(super) fn mark_dirty(&mut self, now: Instant, key: Name, old: Option<Entry>) {
        let was_dirty = !self.dirty.insert(key);
        if let Some(old) =
            old.filter(|old| was_dirty && self.replaced_bytes + old.size() <= REPLACED_BYTES_MAX)
        {
            self.replaced_bytes += old.size();
            self.replaced.push(old);
        }
        self.due.get_or_insert(now + DELAY);
    }

    /// Lets the next write replace the whole content, because the node has removed entries.
    pub(super) fn record_removal(&mut self, now: Instant, dropped: Vec<Entry>) {
        self.dropped.get_or_insert_default().extend(dropped);
        self.hurry(now);
    }

    /// Like [`Self::record_removal`], for deletions that a record names. The node would drop them again after a crash.
    pub(super) fn postpone_removal(&mut self, now: Instant) {
        self.cleanup = Some(now + COLLECTION_CALM);
    }

    /// Lets the next write have the records, at once: a revocation must survive a crash.
    pub(super) fn mark_records(&mut self, now: Instant) {
        self.lacks_records = true;
        self.hurry(now);
    }

    /// Lets the next write begin at once, because a peer waits for it.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.due = Some(now);
    }

    /// Schedules a write if a cleanup is due, or if the standing of a node with values differs from the stored one.
    pub(super) fn schedule(&mut self, now: Instant, sets: &Sets, standing: Standing) {
        if self.cleanup.take_if(|due| *due <= now).is_some() {
            self.record_removal(now, Vec::new());
        }

        let is_completed = standing.is_complete && !self.is_complete && is_worth_recording(sets, standing);
        if is_completed {
            self.due.get_or_insert(now);
        } else if self.changed_lineage(standing).is_some() {
            self.due.get_or_insert(now + DELAY);
        }
    }

    fn changed_lineage(&self, standing: Standing) -> Option<Lineage> {
        Some(standing.lineage).filter(|lineage| lineage.cluster != 0 && *lineage != self.lineage)
    }

    /// When the next write to the disk is due, even if this node writes no entry of its own.
    pub(super) fn due(&self) -> Option<Instant> {
        if self.is_writing() { None } else { self.due.into_iter().chain(self.cleanup).min() }
    }

    /// Begins a write. Adds what the disk lacks to what this node has written itself.
    pub(super) fn begin_write(&mut self, sets: &Sets, own: Stored, standing: Standing) -> Stored {
        let keys_max = if self.dropped.is_some() { usize::MAX } else { ENTRIES_PER_WRITE };
        let keys: Vec<Name> = iter::from_fn(|| self.dirty.pop_first()).take(keys_max).collect();
        let dropped = self.dropped.take();

        let mut addition = self.addition(sets, &keys, dropped.clone(), standing);
        addition.is_complete |= standing.is_complete && !own.values.is_empty() && self.dirty.is_empty();
        // The first value needs a lineage at once. Without one, the disk would pass for one that has met peers.
        if self.lineage.cluster == 0 && !own.values.is_empty() {
            addition.lineage = Some(standing.lineage);
        }
        addition.values.extend(own.values);
        addition.member_state = own.member_state;
        addition.records.extend(own.records);

        if self.dirty.is_empty() {
            self.due = None;
        }
        let Stored { is_complete, lineage, .. } = addition;
        self.writing = Some(RunningWrite {
            keys,
            dropped,
            has_records: !addition.records.is_empty(),
            is_complete,
            lineage,
        });
        addition
    }

    /// Takes all that the disk may lack, also the content of a running write. `None` if there is nothing.
    pub(super) fn last_write(&mut self, sets: &Sets, own: &[Entry], standing: Standing) -> Option<Stored> {
        let lacks_entries = !self.dirty.is_empty() || self.lacks_records;
        if !lacks_entries && self.dropped.is_none() && self.changed_lineage(standing).is_none() {
            return None;
        }

        self.due = None;
        let keys: Vec<Name> = self.lacking().cloned().collect();
        self.dirty.clear();
        self.lacks_records |= self.writing.as_ref().is_some_and(|write| write.has_records);
        // Repeat a running replacement. If it fails, the disk would get the new floor but keep the removed entries.
        let is_replacing = self.writing.as_ref().is_some_and(|write| write.dropped.is_some());
        let dropped = self.dropped.take().or_else(|| is_replacing.then(Vec::new));

        let mut addition = self.addition(sets, &keys, dropped, standing);
        if addition.is_whole {
            addition.values.extend_from_slice(own);
        }
        self.lineage = standing.lineage;
        Some(addition)
    }

    fn addition(
        &mut self,
        sets: &Sets,
        keys: &[Name],
        dropped: Option<Vec<Entry>>,
        standing: Standing,
    ) -> Stored {
        let store = sets.values.store();
        let mut addition = Stored {
            values: mem::take(&mut self.replaced),
            is_complete: standing.is_complete && is_worth_recording(sets, standing) && self.dirty.is_empty(),
            lineage: self.changed_lineage(standing),
            ..Stored::default()
        };
        self.replaced_bytes = 0;
        if mem::take(&mut self.lacks_records) || dropped.is_some() {
            addition.records = sets.store(Set::Records).with_prefix(b"").cloned().collect();
        }

        let Some(dropped) = dropped else {
            addition.values.extend(keys.iter().filter_map(|key| store.get(key.as_bytes())).cloned());
            return addition;
        };
        Stored {
            values: store.with_prefix(b"").cloned().collect(),
            history: sets.values.entries().history().iter().cloned().collect(),
            lineage: Some(standing.lineage),
            is_whole: true,
            dropped,
            ..addition
        }
    }

    pub(super) fn end_write(&mut self, now: Instant, is_stored: bool) {
        let Some(write) = self.writing.take() else { return };
        if is_stored {
            self.is_complete = write.is_complete || (self.is_complete && write.dropped.is_none());
            self.lineage = write.lineage.unwrap_or(self.lineage);
            return;
        }

        self.dirty.extend(write.keys);
        self.lacks_records |= write.has_records;
        if let Some(dropped) = write.dropped {
            self.dropped.get_or_insert_default().splice(..0, dropped);
        }
        self.due = Some(now + RETRY);
    }
}

/// Whether to mark the disk as complete. A node that has never had a value or a peer may yet join a cluster with values.
fn is_worth_recording(sets: &Sets, standing: Standing) -> bool {
    sets.values.store().len() > 0 || standing.lineage.floor > 0 || standing.is_caught_up
}
