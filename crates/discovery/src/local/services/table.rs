//! The entries of the services, with indexes. So no change of one service reads the others.

use std::collections::{BTreeMap, BTreeSet};

use serfdom_proto::swim::Instant;

use super::entry::{Entry, RunningCheck};
use crate::definition::Definition;
use crate::definition::admission::{CheckIds, Conflict, Room, TooLarge};
use crate::service::CheckResult;

#[derive(Default)]
pub(super) struct Table {
    /// By ID.
    entries: BTreeMap<String, Entry>,
    /// The next deadline of each entry that has one, with its ID.
    deadlines: BTreeSet<(Instant, String)>,
    /// The IDs of the entries with a check that has no result.
    undecided: BTreeSet<String>,
    /// The IDs of the entries with an alias check.
    aliasing: BTreeSet<String>,
    check_ids: CheckIds,
    room: Room,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, id: &str) -> Option<&Entry> {
        self.entries.get(id)
    }

    /// Sorted by ID.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// The entries with a check that has no result.
    pub(super) fn undecided(&self) -> impl Iterator<Item = &Entry> {
        self.undecided.iter().map(|id| &self.entries[id])
    }

    /// The entries with an alias check.
    pub(super) fn aliasing(&self) -> impl Iterator<Item = &Entry> {
        self.aliasing.iter().map(|id| &self.entries[id])
    }

    /// The deadlines with the IDs of their entries, the earliest first.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = &(Instant, String)> {
        self.deadlines.iter()
    }

    /// The entry that has this one of [`Definition::check_ids`].
    pub(super) fn owner_of_check(&self, check: &str) -> Option<&Entry> {
        self.get(self.check_ids.owner(check)?)
    }

    /// See [`CheckIds::conflicts`].
    pub(super) fn conflicts<'a>(&'a self, definition: &'a Definition) -> Vec<Conflict<'a>> {
        self.check_ids.conflicts(definition)
    }

    /// Checks that a service fits in place of the one with its ID.
    pub(super) fn check_room(
        &self,
        definition: &Definition,
        node_checks: &[CheckResult],
    ) -> Result<(), TooLarge> {
        let replaced = self.get(definition.id()).map(|entry| &entry.definition);
        self.room.check(definition, replaced, node_checks)
    }

    /// Adds an entry whose ID is free.
    pub(super) fn insert(&mut self, entry: Entry) {
        let id = entry.definition.id().to_owned();
        self.check_ids.add(&entry.definition);
        self.room.add(&entry.definition);
        if entry.checks.iter().any(RunningCheck::is_alias) {
            self.aliasing.insert(id.clone());
        }

        self.entries.insert(id.clone(), entry);
        self.add_to_indexes(&id);
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<Entry> {
        self.remove_from_indexes(id);
        let entry = self.entries.remove(id)?;

        self.check_ids.remove(&entry.definition);
        self.room.remove(&entry.definition);
        self.aliasing.remove(id);
        Some(entry)
    }

    /// Changes the drain or the checks of an entry, but not its definition. Returns `None` for an unknown ID.
    pub(super) fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        self.remove_from_indexes(id);
        let result = change(self.entries.get_mut(id)?);
        self.add_to_indexes(id);
        Some(result)
    }

    fn add_to_indexes(&mut self, id: &str) {
        let entry = &self.entries[id];
        if let Some(deadline) = entry.next_deadline() {
            self.deadlines.insert((deadline, id.to_owned()));
        }
        if entry.checks.iter().any(|running| !running.state.is_decided()) {
            self.undecided.insert(id.to_owned());
        }
    }

    fn remove_from_indexes(&mut self, id: &str) {
        if let Some(deadline) = self.entries.get(id).and_then(Entry::next_deadline) {
            self.deadlines.remove(&(deadline, id.to_owned()));
        }
        self.undecided.remove(id);
    }
}

impl std::ops::Index<&str> for Table {
    type Output = Entry;

    fn index(&self, id: &str) -> &Entry {
        &self.entries[id]
    }
}
