//! Finds hosts by a key, and changes one host at a time.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

/// The number of a host in its zone.
pub(crate) type HostId = u32;

/// Whether a host enters or leaves the indexes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edit {
    Add,
    Remove,
}

/// Hosts in ascending order. One pass intersects two such lists, and a query copies one in microseconds.
#[derive(Default)]
pub(crate) struct HostList(Vec<HostId>);

impl HostList {
    /// Adding a host twice has no effect: two tags of one member may differ only in case.
    pub(crate) fn edit(&mut self, edit: Edit, host: HostId) {
        match (edit, self.0.binary_search(&host)) {
            (Edit::Add, Err(position)) => self.0.insert(position, host),
            (Edit::Remove, Ok(position)) => _ = self.0.remove(position),
            _ => {}
        }
    }

    pub(crate) fn as_slice(&self) -> &[HostId] {
        &self.0
    }
}

/// A list of hosts for each key. No list is empty.
pub(crate) struct Index<K>(HashMap<K, HostList>);

impl<K> Default for Index<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Hash + Eq + Clone> Index<K> {
    pub(crate) fn edit(&mut self, edit: Edit, key: K, host: HostId) {
        let list = self.0.entry(key.clone()).or_default();
        list.edit(edit, host);
        if list.0.is_empty() {
            self.0.remove(&key);
        }
    }

    pub(crate) fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> &[HostId]
    where
        K: Borrow<Q>,
    {
        self.0.get(key).map_or(&[], HostList::as_slice)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// An [`Index`] with two texts as its key, both in lower case.
#[derive(Default)]
pub(crate) struct PairIndex(HashMap<String, Index<String>>);

impl PairIndex {
    pub(crate) fn edit(&mut self, edit: Edit, first: &str, second: &str, host: HostId) {
        let first = first.to_ascii_lowercase();
        let index = self.0.entry(first.clone()).or_default();
        index.edit(edit, second.to_ascii_lowercase(), host);
        if index.is_empty() {
            self.0.remove(&first);
        }
    }

    pub(crate) fn get(&self, first: &str, second: &str) -> &[HostId] {
        self.0.get(first).map_or(&[], |index| index.get(second))
    }

    /// The second texts of the keys with this first one, in no order.
    pub(crate) fn seconds(&self, first: &str) -> impl Iterator<Item = &String> {
        self.0.get(first).into_iter().flat_map(|index| index.0.keys())
    }

    pub(crate) fn has(&self, first: &str) -> bool {
        self.0.contains_key(first)
    }
}

/// Keeps the hosts that are also in `others`. Both lists are sorted.
pub(crate) fn intersect(hosts: &mut Vec<HostId>, others: &[HostId]) {
    let mut position = 0;
    hosts.retain(|host| {
        while position < others.len() && others[position] < *host {
            position += 1;
        }
        others.get(position) == Some(host)
    });
}
