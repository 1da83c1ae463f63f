//! The writes of this node: their checks, and their way to the disk.
//!
//! A write takes effect only after the driver has stored it. So a full disk refuses it. All writes that arrive
//! during one write to the disk form the next batch.

mod records;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use crate::serf::context::Context;
use crate::serf::replication::accepted::{Accepted, Sequel};
use crate::serf::replication::set::Set;
use crate::serf::replication::sets::Sets;
use crate::serf::replication::store::{SIGNED_MAX, Usage};
use crate::serf::state::entry::{Entry, value_stamp};
use crate::serf::state::error::StateError;
use crate::serf::state::limits::{
    DELETION_BYTES_MAX, DELETIONS_MAX, RESTORE_FACTOR, SHARED_BYTES_MAX, SHARED_KEYS_MAX, VALUE_MAX,
};
use crate::serf::state::member_state::{MemberState, check_key};
use crate::serf::state::write::{Operation, Write};
use crate::serf::trust::is_spared;
use crate::swim::{CommandId, Name};

/// Deleting a prefix gives its existing tombstones new stamps, unless there are more than this. Otherwise the
/// tombstones of a prefix that is deleted regularly would never get old enough to be forgotten.
const RENEWED_MAX: usize = 1024;

/// What the stamps of writes depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamping {
    pub(crate) date: u64,
    pub(crate) floor: u64,
}

/// Writes that are stored together. Each one sees the earlier ones.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) writes: Vec<Accepted>,
    /// The new entries.
    pub(crate) values: BTreeMap<Name, Entry>,
    /// The changed parts of the state of this node, by number.
    pub(crate) parts: BTreeMap<u8, MemberState>,
    pub(crate) records: Vec<Entry>,
    /// The room that the shared values take after the batch.
    usage: Usage,
    stamping: Stamping,
}

impl Batch {
    pub(crate) fn new(sets: &Sets, stamping: Stamping) -> Self {
        let usage = sets.values.store().usage();
        Self {
            writes: Vec::new(),
            values: BTreeMap::new(),
            parts: BTreeMap::new(),
            records: Vec::new(),
            usage,
            stamping,
        }
    }

    /// Whether further writes must wait, because their signatures would stop the node for too long.
    pub(crate) fn is_full(&self, cx: &Context) -> bool {
        cx.verifier.is_some() && self.values.len() >= SIGNED_MAX
    }

    /// Checks a write, and adds it. An error changes nothing.
    pub(crate) fn add(
        &mut self,
        cx: &Context,
        sets: &Sets,
        id: CommandId,
        mut write: Write,
    ) -> Result<(), StateError> {
        let durability = write.durability();
        let (mut entry, mut sequel) = (None, Sequel::Copies);

        match mem::replace(&mut write.operation, Operation::Flush) {
            Operation::Value { key, value } => {
                check_key(&key)?;
                let flags = if value.is_some() { write.flags } else { 0 };
                entry = Some(self.set_value(cx, sets, Entry::new(key.into(), 0, flags, value), &write)?);
            }
            Operation::DeletePrefix(prefix) => {
                let deletions = self.list_deletions(sets, prefix.as_bytes(), &writer_of(cx, &write));
                sequel = self.delete_all(cx, sets, deletions);
            }
            Operation::Deletions(deletions) => sequel = self.delete_all(cx, sets, deletions),
            Operation::Record(record) => sequel = self.continue_record(cx, sets, record)?,
            Operation::Records(records) => sequel = self.merge_records(cx, sets, records),
            Operation::MemberState(changes) => self.change_parts(cx, sets, &changes)?,
            Operation::Flush => {}
        }

        let Write { timeout, repetition, .. } = write;
        self.writes.push(Accepted { id, entry, durability, timeout, repetition, sequel });
        Ok(())
    }

    fn change_parts(
        &mut self,
        cx: &Context,
        sets: &Sets,
        changes: &[(u8, String, Option<Vec<u8>>)],
    ) -> Result<(), StateError> {
        let mut by_part = BTreeMap::<u8, Vec<_>>::new();
        for (number, key, value) in changes {
            by_part.entry(*number).or_default().push((key.as_str(), value.as_deref()));
        }

        let mut changed = Vec::new();
        for (number, changes) in by_part {
            let before = self.parts.get(&number).cloned().unwrap_or_else(|| sets.states.own_part(cx, number));
            let after = sets.states.change_own_part(cx, number, &before, changes)?;
            if after != before {
                changed.push((number, after));
            }
        }
        for (number, part) in changed {
            self.parts.insert(number, part);
        }
        Ok(())
    }

    fn current<'a>(&'a self, sets: &'a Sets, key: &Name) -> Option<&'a Entry> {
        self.values.get(key).or_else(|| sets.values.store().get(key.as_bytes()))
    }

    /// Adds the entry of a put or a delete, and returns it. An equal value gets a new stamp too: otherwise it would lose
    /// against each earlier write that has not arrived yet.
    fn set_value(
        &mut self,
        cx: &Context,
        sets: &Sets,
        entry: Entry,
        write: &Write,
    ) -> Result<Entry, StateError> {
        if entry.bytes().len() > VALUE_MAX {
            return Err(StateError::ValueTooLong(entry.bytes().len()));
        }

        let previous = self.current(sets, &entry.key);
        // A repetition does not undo a later write of this node.
        if let Some(previous) = previous
            && write.repetition.count > 0
            && previous.is_written_by(cx.name())
            && previous.stamp > write.repetition.stamp
            && previous.stamp != write.repetition.above
        {
            return Ok(previous.clone());
        }
        check_room(self.usage, previous, &entry, if write.is_restore { RESTORE_FACTOR } else { 1 })?;

        let entry = match previous {
            // A repeated deletion keeps the origin of the first, which has removed the value.
            Some(previous) if previous.value.is_none() && entry.value.is_none() => previous.clone(),
            _ => entry.with_origin(writer_of(cx, write), self.stamping.date),
        };
        Ok(self.stamp_and_insert(cx, sets, entry, write.repetition.above))
    }

    fn stamp_and_insert(&mut self, cx: &Context, sets: &Sets, mut entry: Entry, above: u64) -> Entry {
        let previous = self.current(sets, &entry.key);
        let above =
            previous.map_or(0, |previous| previous.stamp).max(above).max(self.floor_of(cx, &entry.key));
        entry.stamp = value_stamp(self.stamping.date, above);

        // A renewed deletion may have another writer, for which this node cannot sign.
        if cx.verifier.is_some() && !entry.is_written_by(cx.name()) {
            entry.writer = cx.name().clone();
        }
        entry.proof =
            cx.verifier.as_ref().map(|verifier| verifier.sign_entry(Set::Values as u8, &entry, &[]));
        self.insert(sets, entry.clone());
        entry
    }

    /// The stamp that a write must exceed, because the key may have a forgotten deletion up to it.
    fn floor_of(&self, cx: &Context, key: &Name) -> u64 {
        cx.collected_floor(key).max(self.stamping.floor)
    }

    fn insert(&mut self, sets: &Sets, entry: Entry) {
        self.usage = self.usage.after(self.current(sets, &entry.key), Some(&entry));
        self.values.insert(entry.key.clone(), entry);
    }

    /// The deletions for a prefix, each with the stamp of the entry that it replaces.
    fn list_deletions(&self, sets: &Sets, prefix: &[u8], writer: &Name) -> Vec<Entry> {
        let written = self.values.values().filter(|entry| entry.key.as_bytes().starts_with(prefix));
        let stored =
            sets.values.store().with_prefix(prefix).filter(|entry| !self.values.contains_key(&entry.key));
        let selected = written.chain(stored).filter(|entry| !is_spared(prefix, entry.key.as_bytes()));
        let (live, deleted): (Vec<&Entry>, Vec<&Entry>) = selected.partition(|entry| entry.value.is_some());

        let deletion = |entry: &Entry| {
            Entry::new(entry.key.clone(), entry.written_at(), 0, None)
                .with_origin(writer.clone(), self.stamping.date)
        };
        let mut deletions: Vec<Entry> = live.into_iter().map(deletion).collect();
        if deleted.len() <= RENEWED_MAX {
            // Renewed tombstones keep their origin, so undoing this deletion doesn't bring their keys back.
            deletions.extend(deleted.into_iter().cloned());
        }
        deletions
    }

    /// Adds deletions until the batch is full. A key that was written since they were listed stays.
    fn delete_all(&mut self, cx: &Context, sets: &Sets, mut deletions: Vec<Entry>) -> Sequel {
        while !self.is_full(cx)
            && let Some(deletion) = deletions.pop()
        {
            if self
                .current(sets, &deletion.key)
                .is_some_and(|current| current.written_at() == deletion.written_at())
            {
                self.stamp_and_insert(cx, sets, deletion, 0);
            }
        }

        if deletions.is_empty() { Sequel::Copies } else { Sequel::Rest(Operation::Deletions(deletions)) }
    }
}

fn writer_of(cx: &Context, write: &Write) -> Name {
    match &write.client {
        Some(client) => format!("{} {client}", cx.name()).into(),
        None => cx.name().clone(),
    }
}

/// Checks the quotas. A write that takes no further room passes also above them.
fn check_room(
    before: Usage,
    previous: Option<&Entry>,
    entry: &Entry,
    factor: usize,
) -> Result<(), StateError> {
    let after = before.after(previous, Some(entry));
    if after.keys > before.keys.max(factor * SHARED_KEYS_MAX) {
        return Err(StateError::TooManyKeys);
    }
    if after.bytes > before.bytes.max(factor * SHARED_BYTES_MAX) {
        return Err(StateError::TooManyBytes(after.bytes));
    }

    // Even a restore must obey this limit. With too many tombstones, peers refuse some, and can't agree to forget any.
    let is_full = before.deletions >= DELETIONS_MAX || before.deletion_bytes >= DELETION_BYTES_MAX;
    if is_full && previous.is_none() { Err(StateError::TooManyDeletions) } else { Ok(()) }
}
