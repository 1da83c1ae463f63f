//! The writes of an admin: records, and new signatures for the values that they affect.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::serf::state::entry::Entry;
use crate::serf::trust::Record;
use crate::serf::trust::record::Content;
use crate::swim::Name;

/// A write that adds a record. Without a record, it adopts retained values by signing them.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecordWrite {
    pub(crate) record: Option<Record>,
    /// The stamp that the stored record of its key must still have, or 0 if there must be none.
    pub(crate) base: Option<u64>,
    /// Whether a floor is added although a peer may have other values.
    pub(crate) is_forced: bool,
    /// Whether an absent member also counts as a peer that may have other values.
    pub(crate) needs_absent: bool,
    /// The entries to sign before the stage begins.
    pub(crate) pending: Vec<Entry>,
    pub(crate) stage: RecordStage,
    pub(crate) comparisons: u32,
    /// A peer that has not agreed in the last comparison.
    pub(crate) unconfirmed: Option<Name>,
    /// The keys of the live values that have new signatures.
    pub(crate) keys: Vec<Name>,
}

/// What a [`RecordWrite`] does next. A crash before `Publish` leaves nothing but new signatures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum RecordStage {
    /// Waits until the live peers have stored the same values as this node.
    Compare,
    /// Finds the values that the record would make invalid.
    Prepare,
    Publish,
    /// Finds the affected values that have arrived meanwhile.
    Finish,
    #[default]
    Done,
}

impl RecordWrite {
    pub(crate) fn new(record: Record) -> Box<Self> {
        Box::new(Self { record: Some(record), stage: RecordStage::Compare, ..Self::default() })
    }

    pub(crate) fn content(&self) -> Option<Content> {
        self.record.as_ref()?.content()
    }

    pub(crate) fn is_floor(&self) -> bool {
        matches!(self.content(), Some(Content::Floor(_)))
    }

    pub(crate) fn is_revocation(&self) -> bool {
        matches!(self.content(), Some(Content::Revocation(_)))
    }

    /// Whether the write may sign values. Any member can add the other records.
    pub(crate) fn signs_values(&self) -> bool {
        !matches!(self.content(), Some(Content::Invitation(_) | Content::Intent(_) | Content::Collection(_)))
    }
}
