//! Which entries the driver's disk still lacks.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;
use core::{iter, mem};

use crate::serf::replication::store::Store;
use crate::serf::state::Stored;
use crate::swim::{Instant, Name};

/// Most entries of peers in one write.
const ENTRIES_PER_WRITE: usize = 4096;
/// Entries of peers wait this long, so that one write takes several of them.
const DELAY: Duration = Duration::from_millis(100);
/// The pause after a failed write.
const RETRY: Duration = Duration::from_secs(5);

/// The state of the driver's disk.
#[derive(Debug, Default)]
pub(super) struct Storage {
    /// The keys whose entries of peers are not stored yet.
    dirty: BTreeSet<Name>,
    /// The dirty keys in the running write. `None` if no write is running.
    writing: Option<Vec<Name>>,
    /// Whether the running write has [`Stored::is_complete`].
    is_completing: bool,
    is_complete: bool,
    /// The time of the next write for dirty keys alone.
    due: Option<Instant>,
}

impl Storage {
    pub(super) fn new(is_complete: bool) -> Self {
        Self { is_complete, ..Self::default() }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Whether the disk may lack the current entry of this key.
    pub(super) fn lacks(&self, key: &Name) -> bool {
        self.dirty.contains(key) || self.writing.as_ref().is_some_and(|keys| keys.binary_search(key).is_ok())
    }

    pub(super) fn mark_dirty(&mut self, now: Instant, key: Name) {
        self.dirty.insert(key);
        self.due.get_or_insert(now + DELAY);
    }

    /// Lets the next write begin at once, because a peer waits for it.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.due = Some(now);
    }

    /// Schedules a write that only records that the disk is complete.
    pub(super) fn record_completion(&mut self, now: Instant) {
        if !self.is_complete {
            self.due.get_or_insert(now);
        }
    }

    /// The time of the next write without a write of this node.
    pub(super) fn due(&self) -> Option<Instant> {
        if self.is_writing() { None } else { self.due }
    }

    /// Begins a write. Adds dirty entries to what this node has written itself.
    pub(super) fn begin_write(&mut self, values: &Store, mut addition: Stored, is_caught_up: bool) -> Stored {
        let keys: Vec<Name> = iter::from_fn(|| self.dirty.pop_first()).take(ENTRIES_PER_WRITE).collect();
        addition.values.extend(keys.iter().filter_map(|key| values.get(key.as_bytes())).cloned());
        // A node without values may be about to join a cluster that has some.
        let has_values = values.len() > 0 || !addition.values.is_empty();
        addition.is_complete = is_caught_up && has_values && self.dirty.is_empty();

        if self.dirty.is_empty() {
            self.due = None;
        }
        self.is_completing = addition.is_complete;
        self.writing = Some(keys);
        addition
    }

    /// Takes all entries that the disk may lack, also those of a running write. `None` if there are none.
    pub(super) fn last_write(&mut self, values: &Store, is_caught_up: bool) -> Option<Stored> {
        if self.dirty.is_empty() {
            return None;
        }

        self.due = None;
        let keys = mem::take(&mut self.dirty).into_iter().chain(self.writing.iter().flatten().cloned());
        let values = keys.filter_map(|key| values.get(key.as_bytes()).cloned()).collect();
        Some(Stored { values, is_complete: is_caught_up, ..Stored::default() })
    }

    pub(super) fn end_write(&mut self, now: Instant, is_stored: bool) {
        let keys = self.writing.take().unwrap_or_default();
        if is_stored {
            self.is_complete |= self.is_completing;
        } else {
            self.dirty.extend(keys);
            self.due = Some(now + RETRY);
        }
    }
}
