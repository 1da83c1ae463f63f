//! Sorts slices, and collects iterators into B-trees, with little code.
//!
//! `collect` sorts the items first, and the compiler copies the sort for each call: about 6 KB of the program.

use alloc::collections::{BTreeMap, BTreeSet};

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

/// A stable sort. It sorts the numbers and then moves the items, so all callers share one copy of the algorithm.
pub fn sort_by_number<T>(items: &mut [T], number: impl FnMut(&T) -> u64) {
    items.sort_by_cached_key(number);
}
