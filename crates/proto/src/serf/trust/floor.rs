//! The record in which releases up to 0.3 collect deletions. `collected.rs` has taken over that work.
//!
//! A floor names up to 4,000 deletions. With more, those releases let it cover all keys up to a stamp, which can drop
//! the writes of a member that was away. This release reads such a floor, but never plans one.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::iter;

/// Most keys that a floor names. They fill its record.
const KEYS_MAX: usize = 4000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Floor {
    /// 0 before the first collection.
    pub(crate) stamp: u64,
    /// Up to this stamp the keys were too many to name, so the floor covers all of them.
    pub(crate) all_until: u64,
    /// The stamp of each later forgotten deletion, by the hash of its key.
    deletions: BTreeMap<u64, u64>,
}

impl Floor {
    /// Reads the value of a record. That of version 0.2 is empty, and covers all keys.
    pub(crate) fn read(stamp: u64, value: &[u8]) -> Self {
        let mut numbers = value.as_chunks().0.iter().map(|number| u64::from_be_bytes(*number));
        let all_until = numbers.next().map_or(stamp, |until| until.min(stamp));

        let mut deletions = BTreeMap::new();
        deletions.extend(iter::from_fn(|| Some((numbers.next()?, numbers.next()?.min(stamp)))));
        Self { stamp, all_until, deletions }
    }

    pub(crate) fn value(&self) -> Vec<u8> {
        if self.all_until == self.stamp {
            return Vec::new();
        }
        let deletions = self.deletions.iter().flat_map(|(hash, stamp)| [*hash, *stamp]);
        iter::once(self.all_until).chain(deletions).flat_map(u64::to_be_bytes).collect()
    }

    /// Whether the key with this hash was deleted at or after this stamp.
    pub(crate) fn has_deletion(&self, hash: u64, stamp: u64) -> bool {
        self.deletions.get(&hash).is_some_and(|deleted| stamp <= *deleted)
    }

    /// The stamp up to which deletions are forgotten, or 0 if no collection has found any.
    pub(crate) fn forgotten_until(&self) -> u64 {
        if self.deletions.is_empty() { self.all_until } else { self.stamp }
    }

    /// Whether this floor covers all that an earlier one does.
    pub(crate) fn includes(&self, earlier: &Self) -> bool {
        let is_covered =
            |(hash, stamp): (&u64, &u64)| *stamp <= self.all_until || self.has_deletion(*hash, *stamp);
        self.all_until >= earlier.all_until && earlier.deletions.iter().all(is_covered)
    }

    /// The floor with a higher stamp that also names these deletions. `None` if they don't fit.
    pub(crate) fn raised(&self, stamp: u64, deletions: impl Iterator<Item = (u64, u64)>) -> Option<Self> {
        let mut floor = Self { stamp, ..self.clone() };
        floor.deletions.extend(deletions.take(KEYS_MAX + 1));
        (floor.deletions.len() <= KEYS_MAX).then_some(floor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::trust::record::RECORD_MAX;

    fn raised(floor: &Floor, stamp: u64, hashes: core::ops::Range<u64>) -> Floor {
        let value = floor.raised(stamp, hashes.map(|hash| (hash, stamp - 1))).unwrap().value();
        assert!(value.len() <= RECORD_MAX);
        Floor::read(stamp, &value)
    }

    #[test]
    fn full_floor_does_not_grow_to_cover_all_keys() {
        let full = raised(&Floor::default(), 10, 0..KEYS_MAX as u64);
        assert!(full.has_deletion(0, 9) && !full.has_deletion(0, 10) && full.all_until == 0);

        assert_eq!(full.raised(20, iter::once((5000, 19))), None);

        let beyond = Floor::read(20, &[]);
        let later = raised(&beyond, 30, 0..1);
        assert!(later.all_until == 20 && later.has_deletion(0, 29) && !later.has_deletion(1, 21));
        assert!(beyond.includes(&full) && later.includes(&beyond));
        assert!(!raised(&Floor::default(), 40, 0..1).includes(&full));
    }

    #[test]
    fn stored_floor_keeps_its_meaning() {
        let floor = Floor::read(9, [5, 77, 8].map(u64::to_be_bytes).as_flattened());
        assert_eq!(floor, Floor { stamp: 9, all_until: 5, deletions: [(77, 8)].into() });
    }
}
