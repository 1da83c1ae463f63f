//! The values that this node has accepted, but that the admin key's records no longer allow.
//!
//! After a revocation or a narrower role, peers refuse every value that was signed with the lost right. They
//! can't make an exception for old values, because a thief can choose any stamp. The admin signs the affected
//! values again beforehand, but can miss some, for example on a member that was cut off. Dropping those would
//! lose data, and offering them to peers would keep the digests different for ever.
//!
//! So such a value is *retained*: it stays readable on this node, but is left out of the digest and of
//! repairs, until an admin signs it or a write replaces it. A value that a collection has ended is *collected*
//! instead. It's hidden from peers in the same way, but only until it's due to be dropped.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::iter;
use core::ops::Bound;

use crate::serf::state::entry::Entry;
use crate::swim::{Instant, Name, TimeMap};

/// The keys of retained and collected values. The values stay readable, but no peer receives them.
#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// These stay until an admin signs them, or a write replaces them.
    retained: BTreeMap<Name, Retained>,
    /// The sum of their hashes.
    digest: u64,
    /// The keys that a collection or a floor covers, by the time at which they are dropped.
    collected: TimeMap<Name>,
}

#[derive(Debug)]
struct Retained {
    since: Instant,
    hash: u64,
}

impl Retention {
    pub(crate) fn count(&self) -> usize {
        self.retained.len()
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn is_retained(&self, key: &[u8]) -> bool {
        self.retained.contains_key(key)
    }

    pub(crate) fn is_collected(&self, key: &[u8]) -> bool {
        self.collected.get(key).is_some()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.is_retained(key) || self.is_collected(key)
    }

    pub(super) fn keys_after(&self, key: &[u8]) -> impl Iterator<Item = &Name> + use<'_> {
        self.retained.range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded)).map(|(key, _)| key)
    }

    /// Whether an entry was written after its key had become retained.
    pub(super) fn is_later_write(&self, entry: &Entry) -> bool {
        self.retained.get(&entry.key).is_some_and(|retained| entry.time > retained.since.as_nanos())
    }

    pub(super) fn retain(&mut self, now: Instant, entry: &Entry) {
        if !self.is_retained(entry.key.as_bytes()) {
            let hash = entry.hash();
            self.collected.remove(&entry.key);
            self.retained.insert(entry.key.clone(), Retained { since: now, hash });
            self.digest = self.digest.wrapping_add(hash);
        }
    }

    pub(super) fn collect(&mut self, due: Instant, entry: &Entry) {
        if !self.is_collected(entry.key.as_bytes()) {
            self.remove(&entry.key);
            self.collected.insert(entry.key.clone(), due, ());
        }
    }

    pub(super) fn remove(&mut self, key: &Name) {
        self.collected.remove(key);
        if let Some(retained) = self.retained.remove(key) {
            self.digest = self.digest.wrapping_sub(retained.hash);
        }
    }

    pub(super) fn next_drop(&self) -> Option<Instant> {
        self.collected.first().map(|(due, _)| due)
    }

    /// Takes the collected keys that are due by this time, or else all.
    pub(super) fn take_collected(&mut self, until: Option<Instant>) -> Vec<Name> {
        let due = iter::from_fn(|| self.collected.pop_if(|due| until.is_none_or(|until| due <= until)));
        due.map(|(_, key, ())| key).collect()
    }
}
