//! Replacements for `collect` and the sorts of slices. Use those of the standard library instead.

use alloc::collections::{BTreeMap, BTreeSet};
use core::cmp::Ordering;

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

/// Calls the method `sort_by`.
pub fn sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    items.sort_by(compare);
}

/// Calls the method `sort_by_cached_key`.
pub fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl FnMut(&T) -> K) {
    items.sort_by_cached_key(key);
}
