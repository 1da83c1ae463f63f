//! A change that this node makes.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::state::entry::Entry;
use crate::serf::state::record_write::RecordWrite;
use crate::serf::trust::Record;
use crate::swim::Instant;

/// How long a write waits for its copies by default.
const COPIES_TIMEOUT: Duration = Duration::from_secs(5);

/// A change of the replicated state, for [`Command::Write`](crate::serf::Command::Write).
///
/// ```
/// use serfdom_proto::serf::state::Write;
///
/// let write = Write::put("flags/dark-mode", "on").with_copies(3);
/// ```
#[derive(Debug, Clone)]
pub struct Write {
    pub(crate) operation: Operation,
    pub(crate) flags: u64,
    durability: Durability,
    pub(crate) timeout: Duration,
    pub(crate) is_restore: bool,
    pub(crate) repetition: Repetition,
    pub(crate) client: Option<String>,
}

/// Who must have a write before it is confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    Copies(usize),
    Disks(usize),
}

/// What a write knows from its earlier attempts.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Repetition {
    pub(crate) count: u32,
    /// When the first attempt took effect.
    pub(crate) began: Option<Instant>,
    /// The stamp of the last attempt.
    pub(crate) stamp: u64,
    /// The stamp that it has lost against.
    pub(crate) above: u64,
}

#[derive(Debug, Clone)]
pub(crate) enum Operation {
    Value {
        key: String,
        value: Option<Arc<[u8]>>,
    },
    DeletePrefix(String),
    Flush,
    /// Each change has the number of its part.
    MemberState(Vec<(u8, String, Option<Vec<u8>>)>),
    /// The rest of a deleted prefix. Each deletion has the stamp of the entry that it replaces.
    Deletions(Vec<Entry>),
    Record(Box<RecordWrite>),
    /// Records that need no preparation, because another node has published them.
    Records(Vec<Record>),
}

impl Write {
    /// Sets a shared value. If the key already has this value, it is written again, but no change is reported.
    pub fn put(key: impl Into<String>, value: impl Into<Vec<u8>>) -> Self {
        Self::new(Operation::Value { key: key.into(), value: Some(value.into().into()) })
    }

    /// Deletes a shared value. The key stays deleted, however long a node with the old value was away.
    pub fn delete(key: impl Into<String>) -> Self {
        Self::new(Operation::Value { key: key.into(), value: None })
    }

    /// Deletes the shared values with this prefix that this node has. A key that a peer writes at the same time stays.
    pub fn delete_prefix(prefix: impl Into<String>) -> Self {
        Self::new(Operation::DeletePrefix(prefix.into()))
    }

    /// Sets keys in the state of this node, or removes those with `None`. Peers see all of these changes at once.
    pub fn member_state(changes: impl IntoIterator<Item = (String, Option<Vec<u8>>)>) -> Self {
        Self::member_state_parts(changes.into_iter().map(|(key, value)| (0, key, value)))
    }

    /// Like [`Write::member_state`], with the number of a [part](super::MemberState::part) for each key. Peers see the
    /// changes of one part at once.
    pub fn member_state_parts(changes: impl IntoIterator<Item = (u8, String, Option<Vec<u8>>)>) -> Self {
        Self::new(Operation::MemberState(changes.into_iter().collect()))
    }

    /// Changes nothing, but waits until its [copies](Write::with_copies) have all values and deletions that this node
    /// has now. The [timeout](Write::with_timeout) begins again whenever a member has got further.
    pub fn flush() -> Self {
        Self::new(Operation::Flush)
    }

    /// Adds a record of the admin key. The write ends with [`Outcome::Rewritten`](crate::serf::Outcome::Rewritten).
    #[doc(hidden)]
    pub fn record(record: Record) -> Self {
        Self::new(Operation::Record(RecordWrite::new(record)))
    }

    /// Like [`Write::record`]. It fails unless the stored record of its key still has the stamp `base`, or 0 if there was
    /// none. A floor also fails while a member is absent, and one that `is_forced` needs no peer at all.
    #[doc(hidden)]
    pub fn record_with(record: Record, base: Option<u64>, is_forced: bool) -> Self {
        let mut write = RecordWrite::new(record);
        (write.base, write.is_forced, write.needs_absent) = (base, is_forced, true);
        Self::new(Operation::Record(write))
    }

    /// Adds the records of a backup or of a peer, and ends when the disk has all records. Any member may do that. It skips
    /// outdated records, and those of collections.
    #[doc(hidden)]
    pub fn records(records: Vec<Record>) -> Self {
        Self::new(Operation::Records(records))
    }

    /// Signs the [retained values](crate::serf::Node::retained_values) of any member, unless this node has later ones. It
    /// ends like [`Write::record`].
    #[doc(hidden)]
    pub fn adopt(entries: Vec<Entry>) -> Self {
        Self::new(Operation::Record(Box::new(RecordWrite { pending: entries, ..RecordWrite::default() })))
    }

    /// Names the client for which this node writes. The [writer](Entry::writer) of a shared value then ends with it.
    #[must_use]
    pub fn for_client(self, client: impl Into<String>) -> Self {
        Self { client: Some(client.into()), ..self }
    }

    pub(crate) fn new(operation: Operation) -> Self {
        let repetition = Repetition::default();
        Self {
            operation,
            flags: 0,
            durability: Durability::Copies(1),
            timeout: COPIES_TIMEOUT,
            is_restore: false,
            repetition,
            client: None,
        }
    }

    /// Lets a [`Write::put`] exceed the quotas of live values by [`RESTORE_FACTOR`](super::RESTORE_FACTOR),
    /// so that a backup fits even if the cluster was above its quotas when it was taken.
    #[must_use]
    pub fn restoring(self) -> Self {
        Self { is_restore: true, ..self }
    }

    /// Stores a number with the value of a [`Write::put`]. Default: 0.
    #[must_use]
    pub fn with_flags(self, flags: u64) -> Self {
        Self { flags, ..self }
    }

    /// Lets a [`Write::put`] or a [`Write::delete`] wait until this many members have it, this node included. A member
    /// with a disk has stored it by then. Default: 1.
    #[must_use]
    pub fn with_copies(self, copies: usize) -> Self {
        self.with_durability(Durability::Copies(copies))
    }

    /// Like [`Write::with_copies`], but only the members with a disk count, whether or not this node is one. If the cluster
    /// has no more disks than that, one of them may be down or silent, so that a pair of machines survives a reboot.
    #[must_use]
    pub fn with_disks(self, disks: usize) -> Self {
        self.with_durability(if disks == 0 { Durability::Copies(1) } else { Durability::Disks(disks) })
    }

    pub(crate) fn with_durability(self, durability: Durability) -> Self {
        Self { durability, ..self }
    }

    /// Limits the wait for [copies](Write::with_copies). Default: 5 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(crate) fn durability(&self) -> Durability {
        match self.operation {
            Operation::Value { .. } | Operation::Flush => self.durability,
            _ => Durability::Copies(1),
        }
    }

    pub(crate) fn is_member_state(&self) -> bool {
        matches!(self.operation, Operation::MemberState(_))
    }

    /// Whether the write depends on the values of the cluster.
    pub(crate) fn reads_values(&self) -> bool {
        match &self.operation {
            Operation::DeletePrefix(_) => true,
            Operation::Record(write) => write.signs_values(),
            _ => false,
        }
    }
}
