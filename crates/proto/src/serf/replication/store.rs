//! The newest entry of each key, with an index for repairs.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use crate::serf::replication::index::{Index, Span};
use crate::serf::state::entry::Entry;
use crate::swim::{Name, RECOUNT_MAX};

/// Most entries in a page. A node merges them in a few milliseconds.
pub(super) const PAGE_ENTRIES: usize = 1024;
/// Most entries that a node verifies or signs in one step. That takes a few milliseconds too.
pub(super) const SIGNED_MAX: usize = 64;

/// A page ends with the entry that exceeds this many bytes.
const PAGE_BYTES: usize = 256 << 10;
/// Most entries that one request compares.
pub(super) const COMPARED_MAX: usize = 4096;

/// Entries by key. A hidden entry is kept, but is not in the index.
#[derive(Debug, Default)]
pub(crate) struct Store {
    entries: BTreeMap<Name, Entry>,
    /// The older entries that the index and the peers get in place of hidden ones.
    stand_ins: BTreeMap<Name, Entry>,
    index: Index,
    usage: Usage,
}

/// The room that entries take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// The keys that have a value.
    pub(super) keys: usize,
    pub(super) bytes: usize,
    pub(super) deletions: usize,
    pub(super) deletion_bytes: usize,
}

impl Usage {
    /// The usage after an entry has replaced another one.
    pub(super) fn after(mut self, old: Option<&Entry>, new: Option<&Entry>) -> Self {
        if let Some(new) = new {
            let (count, bytes) = self.counters_of(new);
            *count += 1;
            *bytes += new.size();
        }
        if let Some(old) = old {
            let (count, bytes) = self.counters_of(old);
            *count -= 1;
            *bytes -= old.size();
        }
        self
    }

    fn counters_of(&mut self, entry: &Entry) -> (&mut usize, &mut usize) {
        match entry.value {
            Some(_) => (&mut self.keys, &mut self.bytes),
            None => (&mut self.deletions, &mut self.deletion_bytes),
        }
    }
}

/// The entries that a peer lacks, as far as one message has room.
#[derive(Debug, Default)]
pub(super) struct Page<'a> {
    pub(super) entries: Vec<&'a Entry>,
    /// The position at which the next page begins, if the requested spans go on.
    pub(super) next: Option<u64>,
}

impl Store {
    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.entries.get(key)
    }

    /// The entries whose keys begin with `prefix`, sorted by key.
    pub(super) fn with_prefix<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        self.with_prefix_from(prefix, b"")
    }

    /// Like [`Self::with_prefix`], without the keys that sort before `first`.
    pub(super) fn with_prefix_from<'a>(
        &'a self,
        prefix: &'a [u8],
        first: &[u8],
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let later = self.entries.range::<[u8], _>((Bound::Included(prefix.max(first)), Bound::Unbounded));
        later.map(|(_, entry)| entry).take_while(|entry| entry.key.as_bytes().starts_with(prefix))
    }

    /// The keys of the values with `prefix`, sorted, each up to the first `separator` after the prefix. The other keys in
    /// such a folder are not read. An empty separator cuts no key.
    pub(super) fn cut_keys(&self, prefix: &[u8], separator: &[u8]) -> Vec<Name> {
        let mut keys = Vec::new();
        let mut entries = self.entries.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        while let Some((key, entry)) = entries.next()
            && let Some(rest) = key.as_bytes().strip_prefix(prefix)
        {
            if entry.value.is_none() {
                continue;
            }

            let is_cut_at = |at: &usize| !separator.is_empty() && rest[*at..].starts_with(separator);
            let Some(at) = (0..rest.len()).find(is_cut_at) else {
                keys.push(key.clone());
                continue;
            };

            let folder = &key.as_bytes()[..prefix.len() + at + separator.len()];
            keys.push(folder.into());
            // Keys are UTF-8, which never has this byte.
            let end = [folder, &[u8::MAX]].concat();
            entries = self.entries.range::<[u8], _>((Bound::Included(&end[..]), Bound::Unbounded));
        }
        keys
    }

    pub(super) fn index(&self) -> &Index {
        &self.index
    }

    /// The number of entries, including deleted and hidden ones.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn usage(&self) -> Usage {
        self.usage
    }

    /// Whether an entry is newer than the stored one of its key.
    pub(super) fn is_news(&self, entry: &Entry) -> bool {
        self.get(entry.key.as_bytes()).is_none_or(|stored| entry.supersedes(stored))
    }

    /// Stores an entry, in place of the one with its key. Returns that one.
    pub(super) fn insert(&mut self, entry: Entry) -> Option<Entry> {
        self.stand_ins.remove(&entry.key);
        self.index.insert(&entry);
        self.usage = self.usage.after(None, Some(&entry));

        let old = self.entries.insert(entry.key.clone(), entry);
        self.usage = self.usage.after(old.as_ref(), None);
        self.assert_consistent();
        old
    }

    pub(super) fn remove(&mut self, key: &Name) -> Option<Entry> {
        let old = self.entries.remove(key)?;
        self.usage = self.usage.after(Some(&old), None);
        self.stand_ins.remove(key);
        self.index.remove(key);
        self.assert_consistent();
        Some(old)
    }

    /// Hides an entry or shows it again, without a stand-in. Returns whether that is a change.
    pub(super) fn set_visible(&mut self, key: &Name, is_visible: bool) -> bool {
        let Some(entry) = self.entries.get(key) else { return false };
        let had_stand_in = self.stand_ins.remove(key).is_some();
        if !is_visible {
            return self.index.remove(key);
        }

        let is_hidden = had_stand_in || !self.index.contains(key);
        if is_hidden {
            self.index.insert(entry);
        }
        is_hidden
    }

    pub(super) fn stand_in(&self, key: &[u8]) -> Option<&Entry> {
        self.stand_ins.get(key)
    }

    /// Shows an entry to peers in place of the hidden one of its key.
    pub(super) fn set_stand_in(&mut self, entry: Entry) {
        debug_assert!(self.entries.contains_key(&entry.key), "a stand-in needs an entry to hide");
        self.index.insert(&entry);
        self.stand_ins.insert(entry.key.clone(), entry);
    }

    /// The visible entries in the spans whose hashes are not `known`. That list must be sorted.
    pub(super) fn page(&self, spans: &[Span], known: &[u64], entries_max: usize) -> Page<'_> {
        let mut page = Page::default();
        let mut bytes = 0;

        for (compared, indexed) in spans.iter().flat_map(|span| self.index.within(*span)).enumerate() {
            if compared >= COMPARED_MAX || page.entries.len() >= entries_max || bytes >= PAGE_BYTES {
                page.next = Some(indexed.position);
                break;
            }
            if known.binary_search(&indexed.hash).is_err() {
                let entry = self.stand_ins.get(indexed.key).unwrap_or_else(|| &self.entries[indexed.key]);
                bytes += entry.size() + entry.writer.as_bytes().len();
                page.entries.push(entry);
            }
        }
        page
    }

    /// In a debug build, checks that the usage and the size of the index match the entries.
    fn assert_consistent(&self) {
        debug_assert_eq!(
            self.usage.keys + self.usage.deletions,
            self.len(),
            "each entry must be counted once"
        );
        debug_assert!(self.index.len() <= self.len(), "each indexed key must have an entry");
        debug_assert!(self.stand_ins.len() <= self.index.len(), "each stand-in must be indexed");
        if !cfg!(debug_assertions) || self.len() > RECOUNT_MAX {
            return;
        }

        let usage =
            self.entries.values().fold(Usage::default(), |usage, entry| usage.after(None, Some(entry)));
        debug_assert_eq!(self.usage, usage, "the usage must match the entries");
    }
}
