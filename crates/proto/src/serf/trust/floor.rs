//! [`Floor`]: which entries the collections of a cluster have ended.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Most bytes of the value of its record. A key takes 4, so this is room for 16,000 keys from 100 collections.
const BYTES_MAX: usize = 64 << 10;

/// Once a deletion is forgotten, the older values of its key must be invalid, or an old disk would bring them back. A floor
/// names those keys, so it does no harm to the values that its admin has never seen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Floor {
    /// 0 before the first collection.
    pub(crate) stamp: u64,
    /// Up to this stamp the keys were too many to name, so the floor covers all of them.
    all_until: u64,
    /// The hashes of the keys whose later deletions are forgotten, each with the stamp of that collection.
    keys: BTreeMap<u32, u64>,
}

impl Floor {
    /// Reads the value of a record. That of version 0.2 is empty, and covers all keys.
    pub(crate) fn read(stamp: u64, value: &[u8]) -> Self {
        let mut floor = Self { stamp, all_until: stamp, keys: BTreeMap::new() };
        let Some((all_until, mut rest)) = value.split_first_chunk() else { return floor };
        floor.all_until = u64::from_be_bytes(*all_until).min(stamp);

        while let Some((until, tail)) = rest.split_first_chunk()
            && let Some((count, tail)) = tail.split_first_chunk()
            && let Some((hashes, tail)) = tail.split_at_checked(4 * usize::from(u16::from_be_bytes(*count)))
        {
            let until = u64::from_be_bytes(*until).min(stamp);
            floor.keys.extend(hashes.as_chunks().0.iter().map(|hash| (u32::from_be_bytes(*hash), until)));
            rest = tail;
        }
        floor
    }

    pub(crate) fn value(&self) -> Vec<u8> {
        if self.all_until == self.stamp {
            return Vec::new();
        }
        let mut keys = Vec::from_iter(self.keys.iter().map(|(hash, until)| (*until, *hash)));
        keys.sort_unstable();

        let mut value = self.all_until.to_be_bytes().to_vec();
        for collection in keys.chunk_by(|a, b| a.0 == b.0) {
            value.extend(collection[0].0.to_be_bytes());
            value.extend((collection.len() as u16).to_be_bytes());
            value.extend(collection.iter().flat_map(|(_, hash)| hash.to_be_bytes()));
        }
        value
    }

    pub(crate) fn covers(&self, key: &[u8], stamp: u64) -> bool {
        stamp <= self.stamp && stamp <= self.stamp_for(crc32fast::hash(key))
    }

    fn stamp_for(&self, hash: u32) -> u64 {
        self.keys.get(&hash).copied().unwrap_or_default().max(self.all_until)
    }

    /// The stamp up to which deletions are forgotten, or 0 if no collection has found any.
    pub(crate) fn forgotten_until(&self) -> u64 {
        if self.keys.is_empty() { self.all_until } else { self.stamp }
    }

    /// Whether this floor covers all that an earlier one does.
    pub(crate) fn includes(&self, earlier: &Self) -> bool {
        self.all_until >= earlier.all_until
            && earlier.keys.iter().all(|(hash, until)| self.stamp_for(*hash) >= *until)
    }

    /// The floor that also forgets the deletions of these keys, up to a higher stamp.
    pub(crate) fn raised<'a>(&self, stamp: u64, deleted: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut floor = Self { stamp, ..self.clone() };
        floor.keys.extend(deleted.map(|key| (crc32fast::hash(key), stamp)));
        if floor.value().len() > BYTES_MAX { Self::read(stamp, &[]) } else { floor }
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
        let full = raised(&Floor::default(), 10, 0..16_000);
        assert!(full.covers(&[0; 4], 10) && !full.covers(&[0; 4], 11) && !full.covers(b"other", 1));

        let beyond = raised(&full, 20, 20_000..21_000);
        let later = raised(&beyond, 30, 0..1);
        assert!(later.covers(b"other", 20) && !later.covers(b"other", 21) && later.covers(&[0; 4], 30));
        assert!(beyond.includes(&full) && later.includes(&beyond));
        assert!(!raised(&Floor::default(), 40, 0..1).includes(&full));
    }

    #[test]
    fn stored_floor_keeps_its_meaning() {
        let floor = Floor::read(9, b"\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x08\0\x01\xcb\xf4\x39\x26");
        assert!(floor.covers(b"123456789", 8) && !floor.covers(b"123456789", 9));
        assert!(floor.covers(b"other", 5) && !floor.covers(b"other", 6));
    }
}
