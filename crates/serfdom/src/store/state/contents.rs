//! The records of a state file that no later one has made obsolete.

use std::collections::BTreeMap;

use serfdom_proto::serf::state::{Entry, MemberState, Stored};
use serfdom_proto::swim::Name;

use crate::store::state::format::Record;

/// The sum of all records. It shares the bytes of its keys and values with the node.
#[derive(Debug, Default)]
pub(super) struct Contents {
    entries: BTreeMap<Name, Entry>,
    member_state: Option<MemberState>,
    is_complete: bool,
    encoded_len: u64,
}

impl Contents {
    /// The records of an addition that change anything, in the order for the file.
    pub(super) fn news(&self, addition: Stored) -> Vec<Record> {
        let records = in_order(addition.values.into_iter(), addition.member_state, addition.is_complete);
        records.filter(|record| self.is_news(record)).collect()
    }

    fn is_news(&self, record: &Record) -> bool {
        match record {
            Record::Entry(entry) => self.entries.get(&entry.key).is_none_or(|old| entry.supersedes(old)),
            Record::MemberState(state) => self.member_state.as_ref() != Some(state),
            Record::Complete => !self.is_complete,
        }
    }

    pub(super) fn add(&mut self, record: Record) {
        if !self.is_news(&record) {
            return;
        }

        self.encoded_len += record.encoded_len();
        let obsolete = match record {
            Record::Entry(entry) => self.entries.insert(entry.key.clone(), entry).map(Record::Entry),
            Record::MemberState(state) => self.member_state.replace(state).map(Record::MemberState),
            Record::Complete => {
                self.is_complete = true;
                None
            }
        };
        self.encoded_len -= obsolete.map_or(0, |record| record.encoded_len());
    }

    /// The records of a file without obsolete ones.
    pub(super) fn records(&self) -> impl Iterator<Item = Record> {
        in_order(self.entries.values().cloned(), self.member_state.clone(), self.is_complete)
    }

    /// The bytes of all [`Contents::records`].
    pub(super) fn encoded_len(&self) -> u64 {
        self.encoded_len
    }

    pub(super) fn to_stored(&self) -> Stored {
        let mut stored = Stored::default();
        stored.values = self.entries.values().cloned().collect();
        stored.member_state = self.member_state.clone();
        stored.is_complete = self.is_complete;
        stored
    }
}

/// [`Record::Complete`] comes last, because a crash may keep only the first records.
fn in_order(
    entries: impl Iterator<Item = Entry>,
    member_state: Option<MemberState>,
    is_complete: bool,
) -> impl Iterator<Item = Record> {
    let complete = is_complete.then_some(Record::Complete);
    entries.map(Record::Entry).chain(member_state.map(Record::MemberState)).chain(complete)
}
