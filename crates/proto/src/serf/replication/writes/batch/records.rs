//! Adds a record, and writes the values anew that it makes invalid. Otherwise every node would drop them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::Batch;
use crate::serf::context::Context;
use crate::serf::replication::accepted::Sequel;
use crate::serf::replication::sets::Sets;
use crate::serf::replication::values::entries::admits_value;
use crate::serf::state::entry::Entry;
use crate::serf::state::write::{Operation, RecordStage, RecordWrite};
use crate::serf::trust::record::Content;
use crate::serf::verifier::Verifier;

impl Batch {
    /// Takes the next step of the write.
    pub(super) fn continue_record(
        &mut self,
        cx: &Context,
        sets: &Sets,
        mut write: Box<RecordWrite>,
    ) -> Sequel {
        let (Some(verifier), Some(content)) = (&cx.verifier, write.record.content()) else {
            return Sequel::Rewritten(Vec::new());
        };

        if write.stage == RecordStage::New {
            write.before = verifier.records.clone();
        }
        if matches!(write.stage, RecordStage::New | RecordStage::Stored) {
            write.pending = find_invalidated(verifier, sets, &write, &content);
            write.stage =
                if write.stage == RecordStage::New { RecordStage::Before } else { RecordStage::After };
        }

        let floor = if let Content::Floor(floor) = content {
            floor.max(self.stamping.floor)
        } else {
            self.stamping.floor
        };
        let has_values = !write.pending.is_empty();
        while !self.is_full(cx)
            && let Some(entry) = write.pending.pop()
        {
            if self.current(sets, &entry.key) == Some(&entry) {
                write.keys.extend(entry.value.is_some().then(|| entry.key.clone()));
                // The lowest stamp loses against each write that this node has not received yet.
                let stamp = entry.stamp.max(floor).saturating_add(1);
                self.insert(cx, sets, Entry { stamp, ..entry });
            }
        }

        if write.stage == RecordStage::After && write.pending.is_empty() {
            write.keys.sort_unstable();
            write.keys.dedup();
            return Sequel::Rewritten(write.keys);
        }
        // A crash may keep the record of a batch without its values, so it waits until they are stored.
        if !has_values {
            self.records.push(Entry::of_record(&write.record));
            write.stage = RecordStage::Stored;
        }
        Sequel::Rest(Operation::Record(write))
    }
}

/// The entries that were valid at the start of the write, and are not with its record.
fn find_invalidated(verifier: &Verifier, sets: &Sets, write: &RecordWrite, content: &Content) -> Vec<Entry> {
    if matches!(content, Content::Invitation(_)) {
        return Vec::new();
    }

    let mut after = verifier.records.clone();
    after.apply(content.clone());
    // A collection prepares the end of the audit mode.
    let is_strict = verifier.is_enforcing() || matches!(content, Content::Floor(_));

    let is_invalidated = |entry: &&Entry| {
        let is_collected = entry.value.is_none() && entry.stamp <= after.floor;
        !is_collected
            && !admits_value(&after, is_strict, entry)
            && admits_value(&write.before, verifier.is_enforcing(), entry)
    };
    sets.values.store().with_prefix(b"").filter(is_invalidated).cloned().collect()
}
