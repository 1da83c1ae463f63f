//! The hashes of entries, by the position of their keys. Two nodes compare their sums to find differences.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::serf::state::entry::{Entry, position};
use crate::swim::Name;

/// The positions are divided into this many buckets, by their highest byte.
pub(super) const BUCKETS: usize = 256;
const BUCKET_SHIFT: u32 = 56;

/// Positions from `first` to `last`, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: u64,
    pub(super) last: u64,
}

impl Span {
    pub(super) fn of_bucket(bucket: usize) -> Self {
        let first = (bucket as u64) << BUCKET_SHIFT;
        Self { first, last: first | (u64::MAX >> (u64::BITS - BUCKET_SHIFT)) }
    }
}

/// An entry in the index.
#[derive(Debug, Clone, Copy)]
pub(super) struct Indexed<'a> {
    pub(super) position: u64,
    pub(super) key: &'a Name,
    pub(super) hash: u64,
}

/// A sum can be updated in constant time, whatever the order of the changes.
#[derive(Debug, Default)]
pub(super) struct Index {
    hashes: BTreeMap<(u64, Name), u64>,
    /// The sum of the hashes in each bucket. Empty until the first entry, so an unused index takes no memory.
    sums: Vec<u64>,
    digest: u64,
}

impl Index {
    /// The sum of all hashes. It is 0 without entries.
    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn len(&self) -> usize {
        self.hashes.len()
    }

    /// The sum of the hashes in each bucket.
    pub(super) fn sums(&self) -> impl Iterator<Item = u64> {
        (0..BUCKETS).map(|bucket| self.sums.get(bucket).copied().unwrap_or_default())
    }

    /// Adds an entry, in place of the one with its key.
    pub(super) fn insert(&mut self, entry: &Entry) {
        let position = position(entry.key.as_bytes());
        let hash = entry.hash();
        let old = self.hashes.insert((position, entry.key.clone()), hash);
        self.add(position, hash.wrapping_sub(old.unwrap_or_default()));
    }

    /// Returns whether the key was in the index.
    pub(super) fn remove(&mut self, key: &Name) -> bool {
        let position = position(key.as_bytes());
        let Some(hash) = self.hashes.remove(&(position, key.clone())) else { return false };
        self.add(position, hash.wrapping_neg());
        true
    }

    pub(super) fn contains(&self, key: &Name) -> bool {
        self.hashes.contains_key(&(position(key.as_bytes()), key.clone()))
    }

    /// The entries in a span, in the order of their positions.
    pub(super) fn within(&self, span: Span) -> impl Iterator<Item = Indexed<'_>> {
        let from_first = self.hashes.range((span.first, Name::default())..);
        let entries =
            from_first.map(|((position, key), hash)| Indexed { position: *position, key, hash: *hash });
        entries.take_while(move |entry| entry.position <= span.last)
    }

    fn add(&mut self, position: u64, difference: u64) {
        self.sums.resize(BUCKETS, 0);
        let sum = &mut self.sums[(position >> BUCKET_SHIFT) as usize];
        *sum = sum.wrapping_add(difference);
        self.digest = self.digest.wrapping_add(difference);
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn buckets_cover_each_entry_once_and_removals_restore_the_sums() {
        let entries: Vec<_> = (0..1000).map(|n| Entry::new(format!("k{n}").into(), 1, 0, None)).collect();
        let mut index = Index::default();
        for entry in &entries {
            index.insert(&Entry { stamp: 2, ..entry.clone() });
            index.insert(entry);
        }

        for (bucket, sum) in index.sums().enumerate() {
            let hashes = index.within(Span::of_bucket(bucket)).map(|entry| entry.hash);
            assert_eq!(hashes.fold(0, u64::wrapping_add), sum);
        }
        assert_eq!(entries.iter().map(Entry::hash).fold(0, u64::wrapping_add), index.digest());

        assert!(entries.iter().all(|entry| index.remove(&entry.key)));
        assert!(index.digest() == 0 && index.sums().all(|sum| sum == 0));
    }
}
