//! The services of this node. Indexes let one service change without reading the others.

use std::collections::BTreeMap;

use super::entry::LocalService;
use crate::definition::Definition;
use crate::definition::admission::{CheckIds, Conflict, Room, TooLarge};
use crate::service::CheckResult;

#[derive(Default)]
pub(super) struct Table {
    /// By ID.
    entries: BTreeMap<String, LocalService>,
    check_ids: CheckIds,
    room: Room,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, id: &str) -> Option<&LocalService> {
        self.entries.get(id)
    }

    /// Sorted by ID.
    pub(super) fn iter(&self) -> impl Iterator<Item = &LocalService> {
        self.entries.values()
    }

    /// The entry that has the check with this ID in its [`Definition::check_ids`].
    pub(super) fn owner_of_check(&self, check: &str) -> Option<&LocalService> {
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
    pub(super) fn insert(&mut self, entry: LocalService) {
        let id = entry.definition.id().to_owned();
        self.check_ids.add(&entry.definition);
        self.room.add(&entry.definition);
        self.entries.insert(id, entry);
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<LocalService> {
        let entry = self.entries.remove(id)?;

        self.check_ids.remove(&entry.definition);
        self.room.remove(&entry.definition);
        Some(entry)
    }

    /// The caller must not change the entry's definition, because the indexes depend on it.
    pub(super) fn get_mut(&mut self, id: &str) -> Option<&mut LocalService> {
        self.entries.get_mut(id)
    }
}

impl std::ops::Index<&str> for Table {
    type Output = LocalService;

    fn index(&self, id: &str) -> &LocalService {
        &self.entries[id]
    }
}
