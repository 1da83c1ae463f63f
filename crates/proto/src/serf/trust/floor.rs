//! [`Floor`]: which entries the collections of a cluster have ended.

use alloc::vec::Vec;

/// Most keys that a floor names. Their hashes fill its record.
const KEYS_MAX: usize = 16_000;

/// Once a deletion is forgotten, the older values of its key must be invalid, or an old disk would bring them back. A floor
/// names those keys, so it does no harm to the values that its admin has never seen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Floor {
    /// 0 before the first collection.
    pub(crate) stamp: u64,
    /// Up to this stamp the keys were too many to name, so the floor covers all of them.
    all_until: u64,
    /// The sorted hashes of the keys whose later deletions are forgotten.
    keys: Vec<u32>,
}

impl Floor {
    /// Reads the value of a record. That of version 0.2 is empty, and covers all keys.
    pub(crate) fn read(stamp: u64, value: &[u8]) -> Self {
        let Some((all_until, keys)) = value.split_first_chunk() else {
            return Self { stamp, all_until: stamp, keys: Vec::new() };
        };

        let keys = keys.as_chunks().0.iter().map(|hash| u32::from_be_bytes(*hash)).collect();
        Self { stamp, all_until: u64::from_be_bytes(*all_until).min(stamp), keys }
    }

    pub(crate) fn value(&self) -> Vec<u8> {
        if self.all_until == self.stamp {
            return Vec::new();
        }
        let keys = self.keys.iter().flat_map(|hash| hash.to_be_bytes());
        self.all_until.to_be_bytes().into_iter().chain(keys).collect()
    }

    pub(crate) fn covers(&self, key: &[u8], stamp: u64) -> bool {
        stamp <= self.all_until
            || (stamp <= self.stamp && self.keys.binary_search(&crc32fast::hash(key)).is_ok())
    }

    /// Whether this floor covers all that an earlier one does.
    pub(crate) fn includes(&self, earlier: &Self) -> bool {
        let has_keys = || earlier.keys.iter().all(|hash| self.keys.binary_search(hash).is_ok());
        self.all_until >= earlier.stamp || (self.all_until >= earlier.all_until && has_keys())
    }

    /// The floor that also forgets the deletions of these keys, up to a higher stamp.
    pub(crate) fn raised<'a>(&self, stamp: u64, deleted: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut keys = self.keys.clone();
        keys.extend(deleted.map(crc32fast::hash));
        keys.sort_unstable();
        keys.dedup();

        if keys.len() > KEYS_MAX { Self::read(stamp, &[]) } else { Self { stamp, keys, ..*self } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::trust::record::RECORD_MAX;

    fn raised(floor: &Floor, stamp: u64, keys: core::ops::Range<u32>) -> Floor {
        let keys: Vec<_> = keys.map(u32::to_be_bytes).collect();
        let value = floor.raised(stamp, keys.iter().map(|key| &key[..])).value();
        assert!(value.len() <= RECORD_MAX);
        Floor::read(stamp, &value)
    }

    #[test]
    fn floor_covers_other_keys_only_up_to_the_collection_that_had_too_many() {
        let full = raised(&Floor::default(), 10, 0..KEYS_MAX as u32);
        assert!(full.covers(&[0; 4], 10) && !full.covers(&[0; 4], 11) && !full.covers(b"other", 1));

        let beyond = raised(&full, 20, 20_000..20_001);
        let later = raised(&beyond, 30, 0..1);
        assert!(later.covers(b"other", 20) && !later.covers(b"other", 21) && later.covers(&[0; 4], 30));
        assert!(beyond.includes(&full) && later.includes(&beyond));
        assert!(!raised(&Floor::default(), 40, 0..1).includes(&full));
    }

    #[test]
    fn stored_floor_keeps_its_meaning() {
        let floor = Floor::read(9, b"\0\0\0\0\0\0\0\x05\xcb\xf4\x39\x26");
        assert!(floor.covers(b"123456789", 9) && floor.covers(b"other", 5) && !floor.covers(b"other", 6));
    }
}
