//! A map whose entries are also ordered by a time, such as a deadline or an arrival.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::borrow::Borrow;

use crate::swim::time::Instant;

/// Entries with equal times keep the order of their insertion.
#[derive(Debug)]
pub(crate) struct TimeMap<K, V = ()> {
    by_key: BTreeMap<K, ((Instant, u64), V)>,
    by_time: BTreeMap<(Instant, u64), K>,
    insertions: u64,
}

impl<K, V> Default for TimeMap<K, V> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), by_time: BTreeMap::new(), insertions: 0 }
    }
}

impl<K: Ord + Clone, V> TimeMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Adds an entry. Returns the value that it replaces.
    pub(crate) fn insert(&mut self, key: K, time: Instant, value: V) -> Option<V> {
        let old = self.remove(&key);
        self.insertions += 1;
        self.by_time.insert((time, self.insertions), key.clone());
        self.by_key.insert(key, ((time, self.insertions), value));
        debug_assert_eq!(self.by_time.len(), self.by_key.len(), "each key must have one time");
        old
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (position, value) = self.by_key.remove(key)?;
        self.by_time.remove(&position);
        Some(value)
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(Instant, &V)>
    where
        K: Borrow<Q>,
    {
        self.by_key.get(key).map(|((time, _), value)| (*time, value))
    }

    /// Removes and returns the values that `condition` accepts.
    pub(crate) fn remove_where(&mut self, condition: impl Fn(&V) -> bool) -> Vec<V> {
        let mut removed = Vec::new();
        for (_, (position, value)) in self.by_key.extract_if(.., |_, (_, value)| condition(value)) {
            self.by_time.remove(&position);
            removed.push(value);
        }
        removed
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.by_key.values().map(|(_, value)| value)
    }

    /// The entry with the earliest time.
    pub(crate) fn first(&self) -> Option<(Instant, &K)> {
        self.by_time.first_key_value().map(|((time, _), key)| (*time, key))
    }

    /// Removes the entry with the earliest time, if `condition` accepts that time.
    pub(crate) fn pop_if(&mut self, condition: impl FnOnce(Instant) -> bool) -> Option<(Instant, K, V)> {
        let (time, _) = self.first()?;
        if !condition(time) {
            return None;
        }

        let (_, key) = self.by_time.pop_first()?;
        let (_, value) = self.by_key.remove(&key)?;
        Some((time, key, value))
    }
}

impl<K: Ord + Copy> TimeMap<K> {
    /// Sets a deadline, in place of the existing one.
    pub(crate) fn set(&mut self, timer: K, due: Instant) {
        self.insert(timer, due, ());
    }

    pub(crate) fn cancel(&mut self, timer: K) {
        self.remove(&timer);
    }
}
