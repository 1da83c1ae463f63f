//! Sorts slices, and collects iterators into B-trees, with little code.
//!
//! The compiler copies a sort for each call, which adds about 6 KB to the program. `collect` sorts the items first too.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::mem;

/// A map or a set that [`CollectTree`] can fill.
pub trait Tree<Item>: Default {
    /// Adds an item. Of two values with one key, the later one stays.
    fn add(&mut self, item: Item);
}

impl<T: Ord> Tree<T> for BTreeSet<T> {
    fn add(&mut self, item: T) {
        self.insert(item);
    }
}

impl<K: Ord, V> Tree<(K, V)> for BTreeMap<K, V> {
    fn add(&mut self, (key, value): (K, V)) {
        self.insert(key, value);
    }
}

/// Replaces `collect` for B-trees.
pub trait CollectTree: IntoIterator + Sized {
    /// Inserts the items one by one.
    fn collect_tree<T: Tree<Self::Item>>(self) -> T {
        let mut tree = T::default();
        for item in self {
            tree.add(item);
        }
        tree
    }
}

impl<I: IntoIterator> CollectTree for I {}

/// A stable sort. It sorts the positions and then moves the items, so all callers share one copy of the algorithm.
pub fn sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let sources = sorted_positions(items.len(), &|a, b| compare(&items[a], &items[b]));
    permute(items, sources);
}

/// Like [`sort_by`]. It computes the key of each item once.
pub fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl FnMut(&T) -> K) {
    let keys: Vec<K> = items.iter().map(key).collect();
    permute(items, sorted_positions(keys.len(), &|a, b| keys[a].cmp(&keys[b])));
}

#[inline(never)]
fn sorted_positions(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..len).collect();
    positions.sort_by(|a, b| compare(*a, *b));
    positions
}

/// Gives each position the item of its source. It follows each cycle of the permutation once.
fn permute<T>(items: &mut [T], mut sources: Vec<usize>) {
    for start in 0..items.len() {
        let mut at = start;
        loop {
            let source = mem::replace(&mut sources[at], at);
            if source == start || source == at {
                break;
            }
            items.swap(at, source);
            at = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::Rng;

    #[test]
    fn sorts_agree_with_the_stable_sort_of_slices() {
        let rng = &mut Rng::from_seed([1; 32]);
        for len in 0..100 {
            let mut expected: Vec<_> = (0..len).map(|position| (rng.below(10), position)).collect();
            let (mut compared, mut keyed) = (expected.clone(), expected.clone());

            expected.sort_by_key(|(key, _)| *key);
            sort_by(&mut compared, |a, b| a.0.cmp(&b.0));
            sort_by_key(&mut keyed, |(key, _)| *key);

            assert_eq!([&compared, &keyed], [&expected; 2]);
        }
    }
}
