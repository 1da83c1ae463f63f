//! [`History`]: the versions of shared values that newer ones have replaced.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use crate::serf::state::entry::Entry;
use crate::serf::state::limits::{SHARED_BYTES_MAX, SHARED_KEYS_MAX};
use crate::swim::Name;

/// Most former versions of one key.
const VERSIONS_PER_KEY: usize = 10;

/// Former versions of values: up to 10 for each key, and in total as many as a full store has, so that even
/// deleting all keys can be undone. The oldest version is dropped first.
#[derive(Debug, Default)]
pub struct History {
    /// By the order of their addition.
    versions: BTreeMap<u64, Entry>,
    /// The versions of each key, oldest first. No list is empty.
    serials: BTreeMap<Name, Vec<u64>>,
    next_serial: u64,
    /// The bytes of the keys and values.
    size: usize,
    writer_bytes: usize,
}

impl History {
    /// Adds the newest former version of a key. It replaces the one before if both have the same value, so repeated
    /// writes push nothing out.
    pub fn add(&mut self, entry: Entry) {
        // The proof isn't needed, because no peer receives a former version.
        let entry = Entry { proof: None, ..entry };
        let serials = self.serials.entry(entry.key.clone()).or_insert_with(|| Vec::with_capacity(1));
        let is_repeated = serials.last().is_some_and(|last| self.versions[last].has_content_of(&entry));
        let obsolete = if is_repeated {
            serials.pop()
        } else {
            (serials.len() == VERSIONS_PER_KEY).then(|| serials.remove(0))
        };
        serials.push(self.next_serial);
        if let Some(obsolete) = obsolete.and_then(|serial| self.versions.remove(&serial)) {
            self.release_room(&obsolete);
        }

        self.size += entry.size();
        self.writer_bytes += entry.writer.as_bytes().len();
        self.versions.insert(self.next_serial, entry);
        self.next_serial += 1;

        while self.len() > SHARED_KEYS_MAX || self.size > SHARED_BYTES_MAX {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        let Some((_, oldest)) = self.versions.pop_first() else { return };
        self.release_room(&oldest);

        match self.serials.get_mut(&oldest.key) {
            Some(serials) if serials.len() > 1 => _ = serials.remove(0),
            _ => _ = self.serials.remove(&oldest.key),
        }
    }

    fn release_room(&mut self, entry: &Entry) {
        self.size -= entry.size();
        self.writer_bytes -= entry.writer.as_bytes().len();
    }

    /// All versions, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.versions.values()
    }

    /// The versions of a key, newest first.
    pub(crate) fn of(&self, key: &Name) -> impl Iterator<Item = &Entry> + use<'_> {
        self.serials.get(key).into_iter().flatten().rev().map(|serial| &self.versions[serial])
    }

    /// The keys with a prefix, sorted.
    pub(crate) fn keys<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Name> {
        let from_prefix = self.serials.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from_prefix.map(|(key, _)| key).take_while(|key| key.as_bytes().starts_with(prefix))
    }

    /// The number of versions.
    pub fn len(&self) -> usize {
        self.versions.len()
    }

    /// Whether there is no version.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    /// The bytes of the keys, values and writers of all versions.
    pub fn bytes(&self) -> usize {
        self.size + self.writer_bytes
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec};

    use super::*;

    fn version(key: &str, stamp: u64, value: &[u8]) -> Entry {
        Entry::new(key.into(), stamp, 0, Some(value.into()))
    }

    #[test]
    fn key_keeps_its_last_ten_different_versions() {
        let mut history = History::default();
        for stamp in 1..=40 {
            history.add(version("k", stamp, &[stamp.div_ceil(2) as u8]));
        }

        let stamps: Vec<u64> = history.of(&"k".into()).map(|entry| entry.stamp).collect();
        assert_eq!(stamps, [40, 38, 36, 34, 32, 30, 28, 26, 24, 22]);
        assert_eq!((history.bytes(), history.keys(b"").count()), (20, 1));
    }

    #[test]
    fn oldest_versions_make_room() {
        let mut history = History::default();
        for n in 0..300 {
            history.add(version(&format!("{n:03}"), 1, &vec![0; (64 << 10) - 3]));
        }

        assert_eq!((history.len(), history.bytes()), (256, SHARED_BYTES_MAX));
        assert_eq!(history.keys(b"").next(), Some(&"044".into()));
    }
}
