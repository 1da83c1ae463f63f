//! Checksums that let two nodes find out where their entries differ, without sending the entries.
//!
//! A hash of each key gives its *position*, and the positions are divided into 256 buckets, so a key falls
//! into the same bucket on every node. The index adds up the hashes of the entries in each bucket, and the
//! total of these sums is the *digest*. Two nodes compare their digests first, then their 256 sums, and look
//! at single entries only in the buckets that differ. A sum is cheap to keep current: a change subtracts the
//! old hash and adds the new one.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::serf::state::entry::{Entry, position};
use crate::swim::{Name, RECOUNT_MAX};

/// The positions are divided into this many buckets, by their highest byte.
pub(super) const BUCKETS: usize = 256;
const BUCKET_SHIFT: u32 = 56;
/// The stamp of a comparison that only settles the cluster ID, and covers no entry.
pub(super) const SETTLING: u64 = 1;

/// Positions from `first` to `last`, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: u64,
    pub(super) last: u64,
}

impl Span {
    pub(super) const ALL: Self = Self { first: 0, last: u64::MAX };

    pub(super) fn of_bucket(bucket: usize) -> Self {
        let first = (bucket as u64) << BUCKET_SHIFT;
        Self { first, last: first | (u64::MAX >> (u64::BITS - BUCKET_SHIFT)) }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Indexed<'a> {
    pub(super) position: u64,
    pub(super) key: &'a Name,
    pub(super) hash: u64,
    pub(super) stamp: u64,
    pub(super) is_deleted: bool,
}

/// What the index has of an entry, so that a scan needs no lookups.
#[derive(Debug, Clone, Copy)]
struct Summary {
    hash: u64,
    stamp: u64,
    is_deleted: bool,
}

pub(super) fn bucket_of(position: u64) -> usize {
    (position >> BUCKET_SHIFT) as usize
}

/// The hashes of the entries. Checksums are sums, which can be updated in constant time and in any order.
#[derive(Debug, Default)]
pub(super) struct Index {
    hashes: BTreeMap<(u64, Name), Summary>,
    /// The sum of the hashes in each bucket. Empty until the first entry, so an unused index takes no memory.
    sums: Vec<u64>,
    digest: u64,
    highest_stamp: u64,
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
        debug_assert_eq!(
            self.sums.iter().copied().fold(0, u64::wrapping_add),
            self.digest,
            "the digest must be the sum of the buckets"
        );
        (0..BUCKETS).map(|bucket| self.sums.get(bucket).copied().unwrap_or_default())
    }

    /// The highest stamp that an entry has had.
    pub(super) fn highest_stamp(&self) -> u64 {
        self.highest_stamp
    }

    /// The sums of the entries up to a stamp. 0 stands for all of them.
    pub(super) fn sums_until(&self, until: u64) -> Vec<u64> {
        match until {
            SETTLING => alloc::vec![0; BUCKETS],
            _ if until == 0 || until >= self.highest_stamp => self.sums().collect(),
            _ => self.sums_where(|entry| entry.stamp <= until),
        }
    }

    /// The bucket sums of the entries that `is_counted` selects. This scans the whole index.
    pub(super) fn sums_where(&self, is_counted: impl Fn(&Indexed<'_>) -> bool) -> Vec<u64> {
        let mut sums = alloc::vec![0_u64; BUCKETS];
        for entry in self.iter().filter(is_counted) {
            let sum = &mut sums[bucket_of(entry.position)];
            *sum = sum.wrapping_add(entry.hash);
        }
        sums
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Indexed<'_>> {
        self.within(Span { first: 0, last: u64::MAX })
    }

    /// Adds an entry, in place of the one with its key.
    pub(super) fn insert(&mut self, entry: &Entry) {
        let position = position(entry.key.as_bytes());
        let hash = entry.hash();
        self.highest_stamp = self.highest_stamp.max(entry.stamp);
        let summary = Summary { hash, stamp: entry.stamp, is_deleted: entry.value.is_none() };
        let old = self.hashes.insert((position, entry.key.clone()), summary);
        self.add(position, hash.wrapping_sub(old.map_or(0, |old| old.hash)));
    }

    /// Returns whether the key was in the index.
    pub(super) fn remove(&mut self, key: &Name) -> bool {
        let position = position(key.as_bytes());
        let Some(Summary { hash, .. }) = self.hashes.remove(&(position, key.clone())) else { return false };
        self.add(position, hash.wrapping_neg());
        true
    }

    pub(super) fn contains(&self, key: &Name) -> bool {
        self.hashes.contains_key(&(position(key.as_bytes()), key.clone()))
    }

    /// The entries in a span, in the order of their positions.
    pub(super) fn within(&self, span: Span) -> impl Iterator<Item = Indexed<'_>> {
        let from_first = self.hashes.range((span.first, Name::default())..);
        let entries = from_first.map(|(&(position, ref key), &Summary { hash, stamp, is_deleted })| {
            Indexed { position, key, hash, stamp, is_deleted }
        });
        entries.take_while(move |entry| entry.position <= span.last)
    }

    fn add(&mut self, position: u64, difference: u64) {
        self.sums.resize(BUCKETS, 0);
        let sum = &mut self.sums[bucket_of(position)];
        *sum = sum.wrapping_add(difference);
        self.digest = self.digest.wrapping_add(difference);
        self.assert_consistent(bucket_of(position));
    }

    /// In a debug build, checks that the digest and the sum of one bucket match the entries.
    fn assert_consistent(&self, bucket: usize) {
        if !cfg!(debug_assertions) || self.len() > RECOUNT_MAX {
            return;
        }

        let (mut digest, mut sum) = (0_u64, 0_u64);
        for ((position, _), summary) in &self.hashes {
            digest = digest.wrapping_add(summary.hash);
            if bucket_of(*position) == bucket {
                sum = sum.wrapping_add(summary.hash);
            }
        }
        debug_assert_eq!(self.digest, digest, "the digest must be the sum of all entries");
        debug_assert_eq!(self.sums[bucket], sum, "the sum of a bucket must match its entries");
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
