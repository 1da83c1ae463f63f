//! The replicated state in a restart, and the first state of the local node.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::Replica;
use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::kinship::Kinship;
use crate::serf::replication::messages::WireEntry;
use crate::serf::replication::parts::place_of;
use crate::serf::replication::sets::Set;
use crate::serf::state::member_state::Change;
use crate::serf::state::{Entry, Lineage, MemberState};
use crate::swim::Severity;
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
    }
}

impl Replica {
    pub(crate) fn resumption(&self) -> Vec<u8> {
        let entries = |set| Vec::from_iter(self.sets.store(set).with_prefix(b"").map(WireEntry::of));
        let [member_states, parts, records] = [Set::MemberStates, Set::Parts, Set::Records].map(entries);
        let (values, history, lineage) = if self.writer.has_disk() {
            Default::default()
        } else {
            let history = Vec::from_iter(self.sets.history().iter().map(WireEntry::of));
            (entries(Set::Values), history, self.kinship.lineage().to_bytes().to_vec())
        };

        let saved = Saved {
            member_states: List::of(&member_states),
            parts: List::of(&parts),
            values: List::of(&values),
            history: List::of(&history),
            lineage: &lineage,
            records: List::of(&records),
            digest: self.digest(Set::Values),
            behind: self.catch_up.behind(),
            is_readable: self.catch_up.is_readable(Set::Values),
            has_gaps: self.has_gaps,
        };
        let mut bytes = Vec::new();
        saved.write(&mut Writer::new(&mut bytes, Dialect::Gossip));
        bytes
    }

    /// Continues from the result of [`Replica::resumption`]. The table has its members already.
    pub(crate) fn resume(&mut self, cx: &mut Context, table: &Table, bytes: &[u8]) {
        let Ok(saved) = Saved::read(&mut Reader::new(bytes)) else { return };
        let entries =
            |list: List<'_, WireEntry<'_>>| Vec::from_iter(list.iter().map(|entry| entry.to_entry(table)));

        for (set, list) in [(Set::MemberStates, saved.member_states), (Set::Parts, saved.parts)] {
            let mut parts = entries(list);
            self.restore_records(cx, entries(saved.records), &mut parts);
            for part in parts {
                self.sets.restore_part(cx, table, set, part);
            }
        }
        if let Some(lineage) = Lineage::from_bytes(saved.lineage)
            && !self.has_values()
        {
            let mut values = entries(saved.values);
            self.restore_records(cx, entries(saved.records), &mut values);
            self.resume_values(cx, entries(saved.history), values, lineage);
        }
        if !saved.records.is_empty() {
            self.writer.mark_records(cx.now());
        }

        let has_same_values = self.digest(Set::Values) == saved.digest;
        if has_same_values {
            self.catch_up.doubt_values(saved.is_readable);
            self.has_gaps = saved.has_gaps;
        }
        for set in Set::ALL {
            if saved.behind & (1 << set as u8) == 0 && (set != Set::Values || has_same_values) {
                self.catch_up.complete(set);
            }
        }
    }

    fn resume_values(&mut self, cx: &mut Context, history: Vec<Entry>, values: Vec<Entry>, lineage: Lineage) {
        self.sets.restore_values(history, values);
        self.review_values(cx);
        self.kinship = Kinship::new(cx, lineage);
        self.handover.set_news(self.has_values());

        // This node may have a disk now.
        for entry in self.sets.store(Set::Values).with_prefix(b"") {
            self.writer.mark_dirty(cx.now(), entry.key.clone(), None);
        }
    }

    /// Makes these pairs the whole state of this node. Parts that do not change keep their stamps.
    pub(crate) fn set_first_state(
        &mut self,
        cx: &mut Context,
        pairs: &[(u8, String, Vec<u8>)],
        has_peers: bool,
    ) {
        let before = self.member_state(cx.name().as_bytes());
        let numbers = before.further_parts().map(|(number, _)| number).chain([0]);
        let mut parts: BTreeMap<u8, Vec<Change<'_>>> = numbers.map(|number| (number, Vec::new())).collect();
        for (number, key, value) in pairs {
            parts.entry(*number).or_default().push((key, Some(value)));
        }

        let empty = MemberState::default();
        for (number, pairs) in parts {
            match empty.changed(pairs) {
                Ok(part) if part == self.sets.own_part(cx, number) => {}
                Ok(part) => {
                    let previous = self.sets.write_own_part(cx, number, &part);
                    // Otherwise the first join announces it.
                    if has_peers {
                        let (set, key) = place_of(cx.name(), number);
                        self.spread_stored(cx, set, &key, previous.as_ref());
                    }
                }
                Err(error) => cx.log(Severity::Warn, format_args!("the first state is incomplete: {error}")),
            }
        }
    }
}
