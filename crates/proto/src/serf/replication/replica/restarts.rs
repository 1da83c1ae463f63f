//! The replicated state in a restart, and the first state of the local node.

use alloc::string::String;
use alloc::vec::Vec;

use super::Replica;
use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::messages::WireEntry;
use crate::serf::replication::set::Set;
use crate::serf::state::Lineage;
use crate::wire::value::messages;
use crate::wire::{Dialect, List, Reader, Writer};

messages! {
    struct Saved<'a> {
        member_states: List<'a, WireEntry<'a>> = MemberStates,
        parts: List<'a, WireEntry<'a>> = Parts,
        /// Only a node without a disk passes on its values, their former versions and its lineage.
        values: List<'a, WireEntry<'a>> = Values,
        history: List<'a, WireEntry<'a>> = History,
        lineage: &'a [u8] = Lineage,
        records: List<'a, WireEntry<'a>> = Records,
        /// A successor with other values has to catch up again.
        digest: u64 = Digest,
        behind: u8 = Behind,
        is_readable: bool = Readable,
        has_gaps: bool = Gaps,
        /// The member with those values may be down when the successor asks, which would then confirm its empty store.
        lacks_withheld_values: bool = Withheld if is_set,
    }
}

impl Replica {
    pub(crate) fn resumption(&self) -> Vec<u8> {
        let entries = |set| self.sets.store(set).with_prefix(b"").map(WireEntry::of).collect::<Vec<_>>();
        let [member_states, parts, records] = [Set::MemberStates, Set::Parts, Set::Records].map(entries);
        let (values, history, lineage) = if self.writer.has_disk() {
            Default::default()
        } else {
            let history: Vec<_> = self.sets.values.entries().history().iter().map(WireEntry::of).collect();
            (entries(Set::Values), history, self.sets.values.kinship().lineage().to_bytes().to_vec())
        };

        let saved = Saved {
            member_states: List::of(&member_states),
            parts: List::of(&parts),
            values: List::of(&values),
            history: List::of(&history),
            lineage: &lineage,
            records: List::of(&records),
            digest: self.digest(Set::Values),
            behind: self.sync.catch_up().behind(),
            is_readable: self.sync.catch_up().is_readable(Set::Values),
            has_gaps: self.sets.values.has_gaps(),
            lacks_withheld_values: self.lacks_withheld_values(),
        };
        let mut bytes = Vec::new();
        saved.write(&mut Writer::new(&mut bytes, Dialect::Gossip));
        bytes
    }

    /// Continues from the result of [`Replica::resumption`]. The table has its members already.
    pub(crate) fn resume(&mut self, cx: &mut Context, table: &Table, bytes: &[u8]) {
        let Ok(saved) = Saved::read(&mut Reader::new(bytes)) else { return };
        let entries = |list: List<'_, WireEntry<'_>>| {
            list.iter().map(|entry| entry.to_entry(table)).collect::<Vec<_>>()
        };

        for (set, list) in [(Set::MemberStates, saved.member_states), (Set::Parts, saved.parts)] {
            let mut parts = entries(list);
            self.restore_records(cx, entries(saved.records), &mut parts);
            for part in parts {
                self.sets.states.restore_part(cx, table, set, part);
            }
        }
        if let Some(lineage) = Lineage::from_bytes(saved.lineage)
            && !self.sets.values.has_values()
        {
            let mut values = entries(saved.values);
            self.restore_records(cx, entries(saved.records), &mut values);
            self.sets.values.resume(cx, entries(saved.history), values, lineage);
            // Unlike its predecessor, this node may have a disk, which then needs all values.
            for entry in self.sets.values.store().with_prefix(b"") {
                self.writer.mark_dirty(cx.now(), entry.key.clone(), None);
            }
        }
        if !saved.records.is_empty() {
            self.writer.mark_records(cx.now());
        }

        if saved.lacks_withheld_values {
            self.record_withheld();
        }
        let has_same_values = self.digest(Set::Values) == saved.digest;
        if has_same_values {
            self.sync.doubt_values(saved.is_readable);
            self.sets.values.set_gaps(saved.has_gaps);
        }
        for set in Set::ALL {
            if saved.behind & (1 << set as u8) == 0 && (set != Set::Values || has_same_values) {
                self.sync.complete(set);
            }
        }
    }

    /// Makes these pairs the whole state of this node. Parts that do not change keep their stamps.
    pub(crate) fn set_first_state(
        &mut self,
        cx: &mut Context,
        pairs: &[(u8, String, Vec<u8>)],
        has_peers: bool,
    ) {
        self.sets.states.set_first_state(cx, pairs, has_peers);
    }
}
