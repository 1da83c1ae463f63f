//! Which parts of its member state have the records of this node.
//!
//! While all records fit, part 0 has them. Otherwise each is in the part that its key selects, and part 0 has copies
//! of as many as fit, for agents of version 0.1. The copies lack errors and reasons.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::state::{MEMBER_STATE_BYTES_MAX, MemberState};

use super::announcement::{
    CHECKS_KEY, NAME_PREFIX, PROBLEMS_KEY, Records, is_record, part_of, without_texts,
};

/// The number of a part, a key, and its new value.
pub type PartChange = (u8, String, Option<Vec<u8>>);

type Record<'a> = Option<Cow<'a, [u8]>>;

/// Where the records are, as far as that depends on earlier changes. A restart hands it over, so that no
/// record moves.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Layout {
    /// Whether the records have outgrown part 0, and moved to the further parts.
    is_split: bool,
    /// The keys that have a copy in part 0.
    copies: BTreeSet<String>,
}

impl Layout {
    pub fn of(state: &MemberState) -> Self {
        if !is_split(state) {
            return Self::default();
        }
        Self { is_split: true, copies: state.iter().map(|(key, _)| key.to_owned()).collect() }
    }
}

/// The changes that fill an empty member state with these records, each in the place that it had before a restart.
pub fn place_first(records: &Records, earlier: &Layout) -> Vec<PartChange> {
    place_after(&MemberState::default(), records, earlier)
}

/// The changes of the member state that put these records into effect. The work is about that for a full part
/// 0 at most, except for the one call in which the records outgrow it.
pub fn place(state: &MemberState, records: &Records) -> Vec<PartChange> {
    place_after(state, records, &Layout::default())
}

fn is_split(state: &MemberState) -> bool {
    state.further_parts().any(|(_, part)| part.iter().any(|(key, _)| is_record(key)))
}

fn place_after(state: &MemberState, records: &Records, earlier: &Layout) -> Vec<PartChange> {
    let mut changes: Vec<_> = records.iter().map(|(key, record)| (key.as_str(), record.as_deref())).collect();

    if !earlier.is_split && !is_split(state) {
        let unchanged = || state.iter().filter(|(key, _)| !records.contains_key(*key));
        let added = changes.iter().filter_map(|&(key, record)| Some((key, record?)));
        let bytes: usize = unchanged().chain(added).map(|(key, record)| key.len() + record.len()).sum();
        if bytes <= MEMBER_STATE_BYTES_MAX {
            changes.retain(|(key, record)| state.get(key) != *record);
            return changes.into_iter().map(|(key, record)| (0, key.into(), record.map(Vec::from))).collect();
        }

        changes
            .extend(unchanged().filter(|(key, _)| is_record(key)).map(|(key, record)| (key, Some(record))));
    }

    let mut parts = BTreeMap::new();
    for &(key, record) in &changes {
        let number = part_of(key);
        parts.entry(number).or_insert_with(|| Draft::of(state, number)).set(key, record.map(Cow::Borrowed));
    }
    for part in parts.values_mut().filter(|part| !part.fits()) {
        part.remove_texts();
    }

    let copies = copy_to_first_part(state, changes, earlier);
    parts.into_values().chain([copies]).flat_map(Draft::into_changes).collect()
}

fn copy_to_first_part<'a>(
    state: &'a MemberState,
    mut changes: Vec<(&'a str, Option<&'a [u8]>)>,
    earlier: &Layout,
) -> Draft<'a> {
    let mut first = Draft::of(state, 0);

    // A service that old agents see keeps its place.
    changes.sort_by_cached_key(|(key, _)| !first.records.contains_key(key) && !earlier.copies.contains(*key));
    for &(key, _) in &changes {
        first.set(key, None);
    }
    for &(key, record) in &changes {
        if let Some(record) = record {
            first.add_copy(key, record);
        }
    }

    // If one record has no room, the services no longer fit into the state of an old agent either.
    let all = state.further_parts().flat_map(|(_, part)| part.iter());
    for (key, record) in all.filter(|(key, _)| is_record(key)) {
        let has_no_copy = !first.records.contains_key(key) && !first.replaced.contains_key(key);
        if has_no_copy && !first.add_copy(key, record) {
            break;
        }
    }
    first
}

/// A working copy of one part of the member state, which tracks its changes.
struct Draft<'a> {
    number: u8,
    records: BTreeMap<&'a str, Cow<'a, [u8]>>,
    /// The total length of the keys and the records.
    bytes: usize,
    /// What the part has had for each key that was set.
    replaced: BTreeMap<&'a str, Record<'a>>,
}

impl<'a> Draft<'a> {
    fn of(state: &'a MemberState, number: u8) -> Self {
        let pairs = state.part(number).into_iter().flat_map(MemberState::iter);
        let records: BTreeMap<_, _> = pairs.map(|(key, record)| (key, Cow::Borrowed(record))).collect();
        let bytes = records.iter().map(|(key, record)| key.len() + record.len()).sum();
        Self { number, records, bytes, replaced: BTreeMap::new() }
    }

    fn fits(&self) -> bool {
        self.bytes <= MEMBER_STATE_BYTES_MAX
    }

    fn set(&mut self, key: &'a str, record: Record<'a>) {
        let size = |record: &Record<'_>| record.as_ref().map_or(0, |record| key.len() + record.len());

        self.bytes += size(&record);
        let old = match record {
            Some(record) => self.records.insert(key, record),
            None => self.records.remove(key),
        };
        self.bytes -= size(&old);
        self.replaced.entry(key).or_insert(old);
    }

    /// Adds a copy of a record, and returns whether it fits. The node's checks push out services if they
    /// must, because without them a failing service would look available.
    fn add_copy(&mut self, key: &'a str, record: &[u8]) -> bool {
        self.set(key, without_texts(key, record).map(Cow::Owned));
        while key == CHECKS_KEY
            && !self.fits()
            && let Some((&service, _)) =
                self.records.iter().rfind(|(other, _)| is_record(other) && **other != key)
        {
            self.set(service, None);
        }

        let fits = self.fits();
        if !fits {
            self.set(key, None);
        }
        fits
    }

    /// Shrinks an overfull part: drops the problems, the registered names and the optional texts. Room for
    /// the rest was reserved when each service was admitted.
    fn remove_texts(&mut self) {
        let optional =
            self.records.keys().filter(|key| **key == PROBLEMS_KEY || key.starts_with(NAME_PREFIX));
        for key in Vec::from_iter(optional.copied()) {
            self.set(key, None);
        }

        let records = self.records.iter().filter(|(key, _)| is_record(key));
        let shortened: Vec<_> = records.map(|(key, record)| (*key, without_texts(key, record))).collect();
        for (key, record) in shortened {
            self.set(key, record.map(Cow::Owned));
        }
    }

    fn into_changes(self) -> impl Iterator<Item = PartChange> {
        let Self { number, mut records, replaced, .. } = self;
        replaced.into_iter().filter_map(move |(key, old)| {
            let new = records.remove(key);
            (new != old).then(|| (number, key.to_owned(), new.map(Cow::into_owned)))
        })
    }
}
