//! Applies the changes of members to the catalog.

use std::sync::Arc;

use serfdom::internal::apply_update;
use serfdom::proto::serf::Knowledge;
use serfdom::{MemberUpdate, MemberUpdates, Serf, Status};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::locality::Locality;
use serfdom_discovery::service::announcement::Problem;
use serfdom_discovery::view::View;

use super::warnings::Warnings;

/// The members of one step. A step then takes about a millisecond.
const STEP: usize = 64;
/// Most invalid records of one member that are logged and counted.
const WARNINGS_MAX: usize = 256;

/// A catalog, and its position in the changes of the node.
pub(super) struct Follower {
    updates: MemberUpdates,
    view: View,
    warnings: Warnings,
    /// The catalog after the last step.
    latest: Arc<Catalog>,
}

impl Follower {
    pub(super) fn new(serf: &Serf, warnings: Warnings) -> Self {
        let mut view = View::new(serf.name().to_string());
        Self { updates: serf.member_updates(), latest: view.catalog(), view, warnings }
    }

    pub(super) fn updates(&self) -> &MemberUpdates {
        &self.updates
    }

    pub(super) fn set_locality(&mut self, locality: Arc<Locality>) {
        self.view.set_locality(locality);
        self.latest = self.view.catalog();
    }

    /// Applies some changes. Returns the catalog if no more are waiting. The argument must be read before the call.
    pub(super) fn step(&mut self, knowledge: Knowledge) -> Option<Arc<Catalog>> {
        let updates = self.updates.take(STEP);
        let is_last = updates.len() < STEP;
        if updates.is_empty() && knowledge == self.latest.knowledge() {
            return Some(self.latest.clone());
        }

        for update in updates {
            self.apply(update);
        }
        self.view.set_knowledge(knowledge);

        let catalog = self.view.catalog();
        self.examine_changes(&catalog);
        self.latest = catalog.clone();
        is_last.then_some(catalog)
    }

    fn apply(&mut self, update: MemberUpdate) {
        let name = update.name.clone();
        let is_alive = update.member.as_ref().is_some_and(|member| member.status == Status::Alive);
        apply_update(&mut self.view, update);

        // The doctor reports what is beyond a role, with the command that allows it.
        let invalid =
            self.view.problems(&name).filter(|it| is_alive && !matches!(it, Problem::BeyondRole(_)));
        let warnings: Vec<_> = invalid.take(WARNINGS_MAX).map(ToString::to_string).collect();
        self.warnings.set_announcement(&name, &warnings);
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
