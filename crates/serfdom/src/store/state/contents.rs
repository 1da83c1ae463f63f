//! The records of a state file that no later one has made obsolete.

use std::collections::BTreeMap;
use std::io::{BufReader, Read};

use serfdom_proto::serf::state::{Entry, History, Lineage, MemberState, Stored};
use serfdom_proto::swim::Name;

use crate::store::state::format::{self, ENTRY_OVERHEAD, End, ReadError, Record, Tail};

/// Size of the buffer for reading, in bytes.
const BUFFER: usize = 64 << 10;

/// The sum of all records. It shares the bytes of its keys and values with the node.
#[derive(Debug, Default)]
pub(super) struct Contents {
    entries: BTreeMap<Name, Entry>,
    trust: BTreeMap<Name, Entry>,
    /// The bytes of the records of `entries` and `trust`.
    entries_len: u64,
    history: History,
    lineage: Option<Lineage>,
    member_state: Option<MemberState>,
    is_complete: bool,
}

impl Contents {
    /// Reads a file up to its end, or up to an error.
    pub(super) fn read(file: impl Read) -> (Self, Result<End, ReadError>) {
        let mut contents = Self::default();
        let end = format::read(BufReader::with_capacity(BUFFER, file), |record| contents.add(record));

        // The unread part may have had confirmed writes.
        if !matches!(end, Ok(End { tail: Tail::Empty | Tail::Cut, .. })) {
            contents.is_complete = false;
        }
        (contents, end)
    }

    /// The records of an addition that change anything, in the order for the file.
    pub(super) fn news(&self, addition: Stored) -> Vec<Record> {
        records_of(addition).filter(|record| self.is_news(record)).collect()
    }

    /// The contents after an addition with [`Stored::is_whole`].
    pub(super) fn replaced_by(&self, whole: Stored) -> Self {
        let mut new =
            Self { lineage: self.lineage, member_state: self.member_state.clone(), ..Self::default() };
        for record in records_of(whole) {
            new.add(record);
        }
        new
    }

    fn is_news(&self, record: &Record) -> bool {
        match record {
            Record::Entry(entry) => self.entries.get(&entry.key).is_none_or(|old| entry.supersedes(old)),
            Record::Trust(entry) => self.trust.get(&entry.key).is_none_or(|old| entry.supersedes(old)),
            Record::Former(_) => true,
            Record::Lineage(lineage) => self.lineage.as_ref() != Some(lineage),
            Record::MemberState(state) => self.member_state.as_ref() != Some(state),
            Record::Complete => !self.is_complete,
        }
    }

    pub(super) fn add(&mut self, record: Record) {
        if !self.is_news(&record) {
            return;
        }

        let len = record.encoded_len();
        match record {
            Record::Entry(entry) => {
                self.entries_len += len;
                if let Some(former) = self.entries.insert(entry.key.clone(), entry.clone()) {
                    self.entries_len -= Record::Entry(former.clone()).encoded_len();
                    // As in the node, a write of the same value makes no former version.
                    if (&former.value, former.flags) != (&entry.value, entry.flags) {
                        self.history.add(former);
                    }
                }
            }
            Record::Trust(entry) => {
                self.entries_len += len;
                if let Some(former) = self.trust.insert(entry.key.clone(), entry) {
                    self.entries_len -= Record::Trust(former).encoded_len();
                }
            }
            Record::Former(entry) => {
                self.history.add(entry);
            }
            Record::Lineage(lineage) => self.lineage = Some(lineage),
            Record::MemberState(state) => self.member_state = Some(state),
            Record::Complete => self.is_complete = true,
        }
    }

    /// Returns whether there was one.
    pub(super) fn drop_member_state(&mut self) -> bool {
        self.member_state.take().is_some()
    }

    /// The records of a file without obsolete ones. Damage spares the first ones, so the history comes late.
    pub(super) fn records(&self) -> impl Iterator<Item = Record> {
        let lineage = self.lineage.map(Record::Lineage);
        let trust = self.trust.values().cloned().map(Record::Trust);
        let entries = self.entries.values().cloned().map(Record::Entry);
        let member_state = self.member_state.clone().map(Record::MemberState);
        let history = self.history.iter().cloned().map(Record::Former);
        let complete = self.is_complete.then_some(Record::Complete);
        lineage.into_iter().chain(trust).chain(entries).chain(member_state).chain(history).chain(complete)
    }

    /// The bytes of all [`Contents::records`].
    pub(super) fn encoded_len(&self) -> u64 {
        let history = self.history.len() * ENTRY_OVERHEAD + self.history.bytes();
        let others = [
            self.lineage.map(Record::Lineage),
            self.member_state.clone().map(Record::MemberState),
            self.is_complete.then_some(Record::Complete),
        ];
        self.entries_len + history as u64 + others.iter().flatten().map(Record::encoded_len).sum::<u64>()
    }

    pub(super) fn to_stored(&self) -> Stored {
        let mut stored = Stored::default();
        stored.values = self.entries.values().cloned().collect();
        stored.records = self.trust.values().cloned().collect();
        stored.history = self.history.iter().cloned().collect();
        stored.lineage = self.lineage;
        stored.member_state = self.member_state.clone();
        stored.is_complete = self.is_complete;
        stored
    }
}

/// The records that describe the values come after them, because a crash may keep only the first records.
fn records_of(addition: Stored) -> impl Iterator<Item = Record> {
    let trust = addition.records.into_iter().map(Record::Trust);
    let history = addition.history.into_iter().map(Record::Former);
    let entries = addition.values.into_iter().map(Record::Entry);
    let member_state = addition.member_state.map(Record::MemberState);
    let lineage = addition.lineage.map(Record::Lineage);
    let complete = addition.is_complete.then_some(Record::Complete);
    trust.chain(history).chain(entries).chain(member_state).chain(lineage).chain(complete)
}
