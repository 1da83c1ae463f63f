//! All checks of this node and of its services. Indexes let a result be recorded without reading other
//! services.

use std::collections::{BTreeMap, BTreeSet};

use serfdom_proto::swim::Instant;

use super::running_check::RunningCheck;
use crate::definition::NODE_ID;
use crate::local::actions::CheckKey;

/// The owner of a check is the ID of a service, or [`NODE_ID`].
#[derive(Default)]
pub(super) struct CheckTable {
    /// The checks of each owner: first those of its definition in their order, then those that set the tag
    /// `failing`, sorted by name.
    rows: BTreeMap<String, Vec<RunningCheck>>,
    /// The next deadline of each owner that has one.
    deadlines: BTreeSet<(Instant, String)>,
    /// The owners of a check that has no result.
    undecided: BTreeSet<String>,
    /// The owners of an alias check.
    aliasing: BTreeSet<String>,
}

impl CheckTable {
    pub(super) fn of(&self, owner: &str) -> &[RunningCheck] {
        self.rows.get(owner).map_or(&[], Vec::as_slice)
    }

    /// The checks of the owner's definition.
    pub(super) fn defined(&self, owner: &str) -> &[RunningCheck] {
        let row = self.of(owner);
        &row[..row.partition_point(|running| !running.sets_tag)]
    }

    pub(super) fn setting_tag(&self) -> &[RunningCheck] {
        &self.of(NODE_ID)[self.defined(NODE_ID).len()..]
    }

    /// A check, with its position among those of its owner.
    pub(super) fn find(&self, key: &CheckKey) -> Option<(usize, &RunningCheck)> {
        let mut row = self.of(key.owner()).iter().enumerate();
        row.find(|(_, running)| running.check.name == key.name && running.sets_tag == key.service.is_none())
    }

    /// All checks, each with its owner.
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &RunningCheck)> {
        self.rows.iter().flat_map(|(owner, row)| row.iter().map(move |running| (owner.as_str(), running)))
    }

    /// The checks that fail only for lack of a result, each with its owner.
    pub(super) fn undecided(&self) -> impl Iterator<Item = (&str, &RunningCheck)> {
        self.undecided.iter().flat_map(|owner| {
            let undecided = self.of(owner).iter().filter(|running| !running.state.is_decided());
            undecided.map(|running| (owner.as_str(), running))
        })
    }

    /// The alias checks, each with its owner and its position there.
    pub(super) fn aliases(&self) -> impl Iterator<Item = (&str, usize, &RunningCheck)> {
        self.aliasing.iter().flat_map(|owner| {
            let aliases = self.of(owner).iter().enumerate().filter(|(_, running)| running.is_alias());
            aliases.map(|(index, running)| (owner.as_str(), index, running))
        })
    }

    /// The deadlines with their owners, the earliest first.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = &(Instant, String)> {
        self.deadlines.iter()
    }

    /// Replaces the checks of the owner's definition, and returns the former ones.
    pub(super) fn replace_defined(&mut self, owner: &str, checks: Vec<RunningCheck>) -> Vec<RunningCheck> {
        let count = self.defined(owner).len();
        self.change(owner, |row| row.splice(..count, checks).collect())
    }

    pub(super) fn replace_setting_tag(&mut self, checks: Vec<RunningCheck>) {
        let count = self.defined(NODE_ID).len();
        self.change(NODE_ID, |row| drop(row.splice(count.., checks)));
    }

    pub(super) fn change<T>(&mut self, owner: &str, change: impl FnOnce(&mut Vec<RunningCheck>) -> T) -> T {
        let mut row = self.remove(owner);
        let result = change(&mut row);
        self.insert(owner, row);
        result
    }

    fn remove(&mut self, owner: &str) -> Vec<RunningCheck> {
        let Some((owner, row)) = self.rows.remove_entry(owner) else { return Vec::new() };
        let was_undecided = self.undecided.remove(&owner);
        let was_aliasing = self.aliasing.remove(&owner);
        debug_assert_eq!(
            was_undecided,
            is_undecided(&row),
            "the index of undecided checks must match the row"
        );
        debug_assert_eq!(
            was_aliasing,
            row.iter().any(RunningCheck::is_alias),
            "the index of aliases must match the row"
        );

        if let Some(deadline) = next_deadline(&row) {
            let had_deadline = self.deadlines.remove(&(deadline, owner));
            debug_assert!(had_deadline, "the index of deadlines must match the row");
        }
        row
    }

    fn insert(&mut self, owner: &str, mut row: Vec<RunningCheck>) {
        if let Some(deadline) = next_deadline(&row) {
            self.deadlines.insert((deadline, owner.to_owned()));
        }
        if is_undecided(&row) {
            self.undecided.insert(owner.to_owned());
        }
        if row.iter().any(RunningCheck::is_alias) {
            self.aliasing.insert(owner.to_owned());
        }
        if !row.is_empty() {
            row.shrink_to_fit();
            self.rows.insert(owner.to_owned(), row);
        }
        debug_assert!(self.deadlines.len() <= self.rows.len(), "an owner must have at most one deadline");
    }
}

fn is_undecided(row: &[RunningCheck]) -> bool {
    row.iter().any(|running| !running.state.is_decided())
}

fn next_deadline(row: &[RunningCheck]) -> Option<Instant> {
    row.iter().filter_map(RunningCheck::next_deadline).min()
}
