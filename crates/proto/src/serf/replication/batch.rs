//! The writes of this node: their checks, and their way to the disk.
//!
//! A write takes effect only after the driver has stored it. So a full disk refuses it. All writes that arrive
//! during one write to the disk form the next batch.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::replication::sets::{Set, Sets};
use crate::serf::state::entry::{Entry, next_stamp};
use crate::serf::state::error::StateError;
use crate::serf::state::limits::{SHARED_BYTES_MAX, SHARED_KEYS_MAX, VALUE_MAX};
use crate::serf::state::member_state::{MemberState, check_key};
use crate::serf::state::write::{Operation, Write};
use crate::swim::{CommandId, Name};

/// A write that has passed its checks.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) id: CommandId,
    /// The key of a put or a delete.
    pub(super) key: Option<Name>,
    pub(super) copies: usize,
    pub(super) timeout: Duration,
}

/// Writes that are stored together. Each one sees the earlier ones.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) writes: Vec<Accepted>,
    /// The new entries.
    pub(super) values: BTreeMap<Name, Entry>,
    /// The keys that had the written value or deletion already.
    pub(super) unchanged: BTreeSet<Name>,
    /// The new state of this node.
    pub(super) member_state: Option<MemberState>,
    /// The number of shared keys after the batch.
    keys: usize,
    /// The bytes of the shared keys and values after the batch.
    bytes: usize,
    /// Whether peers are unlikely to have newer entries than this node.
    is_current: bool,
}

impl Batch {
    pub(super) fn new(sets: &Sets, is_current: bool) -> Self {
        let values = sets.store(Set::Values);
        Self {
            writes: Vec::new(),
            values: BTreeMap::new(),
            unchanged: BTreeSet::new(),
            member_state: None,
            keys: values.len(),
            bytes: values.bytes(),
            is_current,
        }
    }

    /// Checks a write, and adds it. An error changes nothing.
    pub(super) fn add(
        &mut self,
        cx: &Context,
        sets: &Sets,
        id: CommandId,
        write: Write,
    ) -> Result<(), StateError> {
        let copies = write.copies();
        let key = match write.operation {
            Operation::Value { key, value } => {
                check_key(&key)?;
                let key = Name::from(key);
                let flags = if value.is_some() { write.flags } else { 0 };
                self.set_value(cx, sets, Entry::new(key.clone(), 0, flags, value), copies)?;
                Some(key)
            }
            Operation::DeletePrefix(prefix) => {
                self.delete_prefix(cx, sets, prefix.as_bytes())?;
                None
            }
            Operation::MemberState(changes) => {
                let before =
                    self.member_state.clone().unwrap_or_else(|| sets.member_state(cx.name().as_bytes()));
                let after =
                    before.changed(changes.iter().map(|(key, value)| (key.as_str(), value.as_deref())))?;
                if after != before {
                    self.member_state = Some(after);
                }
                None
            }
        };

        self.writes.push(Accepted { id, key, copies, timeout: write.timeout });
        Ok(())
    }

    /// Stamps an entry, and adds it. A write that takes no further room passes also above the quotas.
    fn set_value(
        &mut self,
        cx: &Context,
        sets: &Sets,
        mut entry: Entry,
        copies: usize,
    ) -> Result<(), StateError> {
        if entry.bytes().len() > VALUE_MAX {
            return Err(StateError::ValueTooLong(entry.bytes().len()));
        }

        let previous =
            self.values.get(&entry.key).or_else(|| sets.store(Set::Values).get(entry.key.as_bytes()));
        let is_equal =
            previous.is_some_and(|previous| previous.value == entry.value && previous.flags == entry.flags);
        // Without a new stamp, the write loses against each newer entry that has not arrived yet.
        if is_equal && self.is_current && copies <= 1 {
            self.unchanged.insert(entry.key);
            return Ok(());
        }

        let keys = self.keys + usize::from(previous.is_none());
        if keys > self.keys && keys > SHARED_KEYS_MAX {
            return Err(StateError::TooManyKeys);
        }
        let bytes = self.bytes + entry.size() - previous.map_or(0, Entry::size);
        if bytes > self.bytes && bytes > SHARED_BYTES_MAX {
            return Err(StateError::TooManyBytes(bytes));
        }

        entry.stamp = next_stamp(cx.now(), previous);
        self.keys = keys;
        self.bytes = bytes;
        self.values.insert(entry.key.clone(), entry);
        Ok(())
    }

    fn delete_prefix(&mut self, cx: &Context, sets: &Sets, prefix: &[u8]) -> Result<(), StateError> {
        let written = self.values.values().filter(|entry| entry.key.as_bytes().starts_with(prefix));
        let stored =
            sets.store(Set::Values).with_prefix(prefix).filter(|entry| !self.values.contains_key(&entry.key));
        let keys: Vec<Name> = written.chain(stored).map(|entry| entry.key.clone()).collect();

        for key in keys {
            self.set_value(cx, sets, Entry::new(key, 0, 0, None), 1)?;
        }
        Ok(())
    }
}
