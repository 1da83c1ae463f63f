//! The changes of services that are not yet in the services file, or in the member state.

use std::collections::BTreeSet;
use std::mem;

/// The IDs of the services that have changed since the last successful write of a target.
#[derive(Default)]
pub(super) struct Backlog {
    waiting: BTreeSet<String>,
    /// The IDs in the write that is running.
    writing: BTreeSet<String>,
}

impl Backlog {
    pub(super) fn add(&mut self, ids: impl IntoIterator<Item = String>) {
        self.waiting.extend(ids);
    }

    /// Returns the IDs for a write.
    pub(super) fn begin_write(&mut self) -> &BTreeSet<String> {
        debug_assert!(self.writing.is_empty(), "the previous write must have ended");
        self.writing = mem::take(&mut self.waiting);
        &self.writing
    }

    pub(super) fn end_write(&mut self, has_failed: bool) {
        let written = mem::take(&mut self.writing);
        if has_failed {
            self.waiting.extend(written);
        }
    }
}
