//! Remembers the deletions whose tombstones a collection has removed.
//!
//! Without its tombstone, a deleted key would come back from the disk of any member that was away. So the admin key
//! signs a record with the hash of each such key and the stamp of its deletion. Those 16 bytes do the work of the
//! tombstone: every node refuses the older writes of that key. They say nothing about any other key, so a collection
//! needs no agreement, and is safe while members are away.
//!
//! The records are numbered, and each names the oldest one that still counts. The admin raises that number when they
//! would outgrow their room. Nodes obey the highest that they have seen, so the order of arrival doesn't matter.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::iter;

/// The room that the key and the signature of a record take, in units of one deletion.
const RECORD_OVERHEAD: usize = 10;

/// How many deletions the records of a cluster hold. The simulator uses less, to reach the limits sooner.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Room {
    /// In one record.
    pub record: usize,
    /// In all records together.
    pub total: usize,
}

impl Default for Room {
    fn default() -> Self {
        Self { record: 4000, total: 1_000_000 }
    }
}

/// The content of one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Collection {
    /// The stamp of the record. Admins that can't reach each other may use the same one.
    pub(crate) number: u64,
    /// The number of the oldest record that still counts.
    pub(crate) oldest: u64,
    /// The hash of each key, and the stamp of its deletion.
    pub(crate) deletions: Vec<(u64, u64)>,
}

impl Collection {
    pub(crate) fn read(number: u64, value: &[u8]) -> Self {
        let mut numbers = value.as_chunks().0.iter().map(|bytes| u64::from_be_bytes(*bytes));
        let oldest = numbers.next().unwrap_or_default().min(number);
        let deletions = iter::from_fn(|| numbers.next().zip(numbers.next())).collect();
        Self { number, oldest, deletions }
    }

    /// The hashes of the keys are random already, so mixing them is enough.
    pub(crate) fn hash(&self) -> u64 {
        self.deletions
            .iter()
            .fold(self.oldest, |sum, (hash, stamp)| (sum.rotate_left(5) ^ hash).wrapping_add(*stamp))
    }

    pub(crate) fn value(&self) -> Vec<u8> {
        let deletions = self.deletions.iter().flat_map(|(hash, stamp)| [*hash, *stamp]);
        iter::once(self.oldest).chain(deletions).flat_map(u64::to_be_bytes).collect()
    }
}

/// The deletions of all records that still count.
#[derive(Debug, Clone, Default)]
pub(crate) struct Collected {
    /// The hash of a key, the stamp of its deletion, and the number of the record.
    deletions: BTreeSet<(u64, u64, u64)>,
    /// The number of each record, and the room that it takes.
    sizes: Vec<(u64, usize)>,
    oldest: u64,
    latest_stamp: u64,
}

impl Collected {
    pub(crate) fn add(&mut self, collection: &Collection) {
        let Collection { number, oldest, ref deletions } = *collection;
        if number < self.oldest {
            return;
        }

        self.sizes.push((number, deletions.len() + RECORD_OVERHEAD));
        for &(hash, stamp) in deletions {
            self.deletions.insert((hash, stamp, number));
            self.latest_stamp = self.latest_stamp.max(stamp);
        }

        if oldest > self.oldest {
            self.oldest = oldest;
            self.sizes.retain(|(number, _)| *number >= oldest);
            self.deletions.retain(|(_, _, number)| *number >= oldest);
        }
    }

    /// The stamp of the last collected deletion of the key with this hash.
    pub(crate) fn deleted_at(&self, hash: u64) -> Option<u64> {
        let from_key = self.deletions.range((hash, 0, 0)..);
        from_key.take_while(|(other, ..)| *other == hash).map(|(_, stamp, _)| *stamp).max()
    }

    /// The stamp of the last collected deletion of any key, or 0.
    pub(crate) fn latest_stamp(&self) -> u64 {
        self.latest_stamp
    }

    /// The number of the oldest record that still counts.
    pub(crate) fn oldest(&self) -> u64 {
        self.oldest
    }

    /// The next record, with as many of these deletions as fit. It retires the records that leave it no room.
    pub(crate) fn next(&self, deletions: impl Iterator<Item = (u64, u64)>, room: Room) -> Option<Collection> {
        let deletions: Vec<_> = deletions.take(room.record).collect();
        if deletions.is_empty() {
            return None;
        }

        let mut sizes = self.sizes.clone();
        sizes.sort_by(|a, b| b.cmp(a));
        let number = sizes.first().map_or(1, |(newest, _)| newest + 1);

        let mut used = deletions.len() + RECORD_OVERHEAD;
        let first_without_room = sizes.iter().find(|(_, size)| {
            used += size;
            used > room.total
        });
        let oldest = first_without_room.map_or(self.oldest, |(number, _)| number + 1);
        Some(Collection { number, oldest, deletions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::trust::record::RECORD_MAX;

    const ROOM: Room = Room { record: 10, total: 3 * (10 + RECORD_OVERHEAD) };

    /// Five full records. Each deletion has the hash of its key as its stamp.
    fn history() -> Vec<Collection> {
        let mut collected = Collected::default();
        let next = |first: u64| {
            let collection = collected.next((10 * first..).map(|hash| (hash, hash)), ROOM).unwrap();
            collected.add(&collection);
            collection
        };
        (0..5).map(next).collect()
    }

    #[test]
    fn only_the_newest_records_count_in_whatever_order_they_arrive() {
        for order in [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [1, 3, 0, 4, 2]] {
            let mut collected = Collected::default();
            order.iter().for_each(|index| collected.add(&history()[*index]));

            let known: Vec<_> = (0..100).filter_map(|hash| collected.deleted_at(hash)).collect();
            assert_eq!(known, Vec::from_iter(20..50), "{order:?}");
        }
    }

    #[test]
    fn deletion_that_two_records_name_outlives_the_older_one() {
        let mut collected = Collected::default();
        for (number, oldest, hash) in [(1, 0, 7), (2, 0, 7), (3, 2, 8)] {
            collected.add(&Collection { number, oldest, deletions: [(hash, 5)].into() });
        }
        assert_eq!(collected.deleted_at(7), Some(5));
    }

    #[test]
    fn full_record_fits_and_stored_one_keeps_its_meaning() {
        let full = Collected::default().next((0..).map(|hash| (hash, 1)), Room::default()).unwrap();
        assert!(full.value().len() <= RECORD_MAX);

        let stored = Collection::read(9, [5, 77, 8].map(u64::to_be_bytes).as_flattened());
        assert_eq!(stored, Collection { number: 9, oldest: 5, deletions: [(77, 8)].into() });
    }
}
