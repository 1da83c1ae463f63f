//! A sorted map and a sorted set with little code.
//!
//! The compiler copies a `BTreeMap` for each pair of types, which takes about 15 KB of a program, and its nodes are often
//! half empty. [`VecMap`] has the same order and the same methods. It keeps its entries in a list of short, full vectors,
//! so an insertion moves few of them, up to about a million entries.
#![allow(missing_docs, reason = "the methods are those of `BTreeMap` and `BTreeSet`")]

mod iter;
mod set;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::mem::ManuallyDrop;
use core::ops::{Bound, Index};
use core::{fmt, mem};

pub use self::iter::{IntoIter, Iter};
pub use self::set::VecSet;

/// A chunk with this many entries is split instead of growing.
const CHUNK_MAX: usize = 64;
/// A chunk grows by at most this many entries. A map that has become empty keeps room for as many.
const SPARE: usize = 8;

#[derive(Clone)]
pub struct VecMap<K, V> {
    /// A chunk is empty only if it is the only one. `ManuallyDrop` keeps their destructor out of that of each owner.
    chunks: ManuallyDrop<Vec<Vec<(K, V)>>>,
    len: usize,
}

/// Where an entry is, or would be inserted.
#[derive(Clone, Copy, Default)]
struct Position {
    chunk: usize,
    index: usize,
}

/// The place of a key, whether the map has it or not.
#[derive(Debug)]
pub struct Entry<'a, K, V> {
    map: &'a mut VecMap<K, V>,
    key: K,
}

impl<K, V> VecMap<K, V> {
    pub const fn new() -> Self {
        Self { chunks: ManuallyDrop::new(Vec::new()), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        (!self.is_empty()).then(|| self.remove_at(Position::default()))
    }

    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let index = self.chunks.last()?.len().checked_sub(1)?;
        Some(self.remove_at(Position { chunk: self.chunks.len() - 1, index }))
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.extract(&mut |key, value| !keep(key, value), &mut |_, _| {});
    }

    /// Removes the entries that `condition` accepts, and passes them to `take` in their order.
    pub fn extract(&mut self, condition: &mut dyn FnMut(&K, &mut V) -> bool, take: &mut dyn FnMut(K, V)) {
        let mut at = Position::default();
        while let Some(chunk) = self.chunks.get_mut(at.chunk) {
            let Some((key, value)) = chunk.get_mut(at.index) else {
                at = Position { chunk: at.chunk + 1, index: 0 };
                continue;
            };

            if condition(key, value) {
                let (key, value) = self.remove_at(at);
                take(key, value);
            } else {
                at.index += 1;
            }
        }
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::new(&[], &self.chunks)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.chunks.iter_mut().flatten().map(|(key, value)| (&*key, value))
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> impl Iterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    fn value_at(&mut self, at: Position) -> &mut V {
        &mut self.chunks[at.chunk][at.index].1
    }

    #[inline(never)]
    fn insert_at(&mut self, mut at: Position, key: K, value: V) -> &mut V {
        if self.chunks.get(at.chunk).is_none_or(|chunk| chunk.len() == chunk.capacity()) {
            at = self.make_room(at);
        }
        self.len += 1;
        &mut self.chunks[at.chunk].insert_mut(at.index, (key, value)).1
    }

    /// Lets a chunk grow, or splits it. Returns the new position of the insertion.
    #[cold]
    fn make_room(&mut self, mut at: Position) -> Position {
        let count = self.chunks.len();
        if self.chunks.get(at.chunk).is_none_or(|chunk| chunk.len() >= CHUNK_MAX) {
            // Keys often arrive in ascending order. The chunks that they leave behind should be full.
            let is_at_end = at.chunk + 1 >= count && at.index >= CHUNK_MAX;
            let kept = if is_at_end { at.index } else { CHUNK_MAX / 2 };
            let rest = self.chunks.get_mut(at.chunk).map_or_else(Vec::new, |chunk| chunk.split_off(kept));
            self.chunks.insert(count.min(at.chunk + 1), rest);

            self.release(at.chunk);
            if at.index >= kept {
                at = Position { chunk: at.chunk + 1, index: at.index - kept };
            }
        }

        let chunk = &mut self.chunks[at.chunk];
        chunk.reserve_exact(chunk.len().clamp(2, SPARE));
        at
    }

    #[inline(never)]
    fn remove_at(&mut self, at: Position) -> (K, V) {
        let chunk = &mut self.chunks[at.chunk];
        let entry = chunk.remove(at.index);
        self.len -= 1;

        if chunk.is_empty() && self.len > 0 {
            self.chunks.remove(at.chunk);
        } else if chunk.capacity() > 2 * chunk.len() + SPARE {
            self.release(at.chunk);
        }
        entry
    }

    /// Returns the spare memory of a chunk, and of the list.
    #[cold]
    #[inline(never)]
    fn release(&mut self, chunk: usize) {
        self.chunks[chunk].shrink_to_fit();
        let wanted = 2 * self.chunks.len();
        self.chunks.shrink_to(wanted);
    }
}

impl<K: Ord, V> VecMap<K, V> {
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let at = self.search(key).ok()?;
        let (key, value) = &self.chunks[at.chunk][at.index];
        Some((key, value))
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        Some(self.value_at(self.search(key).ok()?))
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(at) => Some(mem::replace(self.value_at(at), value)),
            Err(at) => {
                self.insert_at(at, key, value);
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { map: self, key }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.remove_entry(key).map(|(_, value)| value)
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.search(key).ok()?))
    }

    /// The entries from a key on.
    pub fn iter_from<Q: Ord + ?Sized>(&self, start: Bound<&Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let at = match start {
            Bound::Included(key) | Bound::Excluded(key) if !self.is_empty() => match self.search(key) {
                Ok(at) if matches!(start, Bound::Excluded(_)) => Position { index: at.index + 1, ..at },
                Ok(at) | Err(at) => at,
            },
            _ => return self.iter(),
        };
        Iter::new(&self.chunks[at.chunk][at.index..], &self.chunks[at.chunk + 1..])
    }

    #[inline(never)]
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let Some((_, further)) = self.chunks.split_first() else { return Err(Position::default()) };
        let chunk = further.partition_point(|chunk| chunk[0].0.borrow() <= key);

        match self.chunks[chunk].binary_search_by(|(other, _)| other.borrow().cmp(key)) {
            Ok(index) => Ok(Position { chunk, index }),
            Err(index) => Err(Position { chunk, index }),
        }
    }
}

impl<'a, K: Ord, V> Entry<'a, K, V> {
    /// The key that the map has, or else the new one.
    pub fn key(&self) -> &K {
        self.map.get_key_value(&self.key).map_or(&self.key, |(key, _)| key)
    }

    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        match self.map.search(&self.key) {
            Ok(at) => self.map.value_at(at),
            Err(at) => self.map.insert_at(at, self.key, make()),
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<K, V> Drop for VecMap<K, V> {
    #[inline(never)]
    fn drop(&mut self) {
        *self.chunks = Vec::new();
    }
}

impl<K, V> Default for VecMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for VecMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for VecMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for VecMap<K, V> {}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for VecMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for VecMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K: Ord, V> Extend<(K, V)> for VecMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for VecMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}
