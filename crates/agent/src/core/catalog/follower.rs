//! Applies the changes of members to the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use serfdom::proto::serf::Readiness;
use serfdom::trust::{Right, Role};
use serfdom::{MemberState, MemberUpdate, MemberUpdates, Name, Serf};

use super::warnings::Warnings;
use crate::model::catalog::{Catalog, Editor};
use crate::model::locality::Locality;
use crate::model::node::Node;
use crate::model::outages::Outage;
use crate::model::service::announcement::Problems;

/// The members of one step. A step then takes about a millisecond.
const STEP: usize = 64;
/// Most invalid records of one member that are logged and counted.
const WARNINGS_MAX: usize = 256;

/// A catalog, and its position in the changes of the node.
pub(super) struct Follower {
    updates: MemberUpdates,
    editor: Editor,
    warnings: Warnings,
    /// Empty states are left out.
    states: BTreeMap<Name, Applied>,
    /// The catalog after the last step.
    latest: Arc<Catalog>,
}

/// What the editor has the services of a member from.
#[derive(Default)]
struct Applied {
    state: MemberState,
    problems: Problems,
    role: Option<Role>,
}

impl Follower {
    pub(super) fn new(serf: &Serf, warnings: Warnings) -> Self {
        let mut editor = Editor::new(serf.name().to_string());
        Self {
            updates: serf.member_updates(),
            latest: editor.catalog(),
            editor,
            warnings,
            states: BTreeMap::new(),
        }
    }

    pub(super) fn updates(&self) -> &MemberUpdates {
        &self.updates
    }

    pub(super) fn set_locality(&mut self, locality: Arc<Locality>) {
        self.editor.set_locality(locality);
        self.latest = self.editor.catalog();
    }

    /// Applies some changes. Returns the catalog if no more are waiting. The arguments must be read before the call.
    pub(super) fn step(&mut self, readiness: Readiness, is_partial: bool) -> Option<Arc<Catalog>> {
        let updates = self.updates.take(STEP);
        let is_last = updates.len() < STEP;
        if updates.is_empty()
            && readiness == self.latest.readiness()
            && is_partial == self.latest.is_partial()
        {
            return Some(self.latest.clone());
        }

        for update in updates {
            self.apply(update);
        }
        self.editor.set_readiness(readiness);
        self.editor.set_partial(is_partial);

        let catalog = self.editor.catalog();
        self.examine_changes(&catalog);
        self.latest = catalog.clone();
        is_last.then_some(catalog)
    }

    fn apply(&mut self, update: MemberUpdate) {
        // Another role may allow the services that the editor lacks, so all are decoded again.
        let applied = self.states.remove(&update.name).filter(|applied| applied.role == update.role);
        let Some(mut node) = update.member.as_ref().and_then(Node::of) else {
            self.warnings.set_announcement(&update.name, &[]);
            return self.editor.remove(&update.name);
        };

        let known = self.editor.node(&update.name).filter(|_| applied.is_some());
        let mut announcement = known.map(Node::announcement).unwrap_or_default();
        let Applied { state: previous, mut problems, .. } = applied.unwrap_or_default();
        announcement.follow(&previous, &update.state, &mut problems);
        if let Some(role) = &update.role {
            announcement.services.retain(|service| role.allows(Right::Service, service.name.as_bytes()));
        }

        let warnings: Vec<_> = if node.is_alive() {
            problems.values().take(WARNINGS_MAX).cloned().collect()
        } else {
            Vec::new()
        };
        self.warnings.set_announcement(&update.name, &warnings);
        if !update.state.is_empty() {
            self.states.insert(update.name, Applied { state: update.state, problems, role: update.role });
        }

        if !update.is_silent {
            node.outage = update.condition.as_ref().and_then(Outage::of).map(Box::new);
        }
        self.editor.insert(node.with_announcement(announcement));
    }

    fn examine_changes(&mut self, catalog: &Catalog) {
        let changes = catalog.changes_since(&self.latest);

        for &slot in &changes {
            if let Some(old) = self.latest.at(slot)
                && catalog.at(slot).is_none_or(|new| new.id != old.id)
            {
                self.warnings.set_node(&old.id, None);
            }
        }
        for node in changes.into_iter().filter_map(|slot| catalog.at(slot)) {
            self.warnings.set_node(&node.id, Some(node));
        }
    }
}
