//! The checks that Consul's clients add and remove one by one. A registered service has them in its registration. The
//! node and a configured service have them as [`Definition::added`].

use std::collections::BTreeSet;
use std::error::Error;

use serfdom_proto::swim::Instant;
use serfdom_proto::text::printable;

use super::Services;
use crate::check::service::Origin;
use crate::definition::admission::AdmissionError;
use crate::definition::{AddedCheck, Definition, Json, NODE_ID, Source, owner_name};
use crate::local::actions::{Event, Omission};
use crate::local::error::{InvalidChange, NoRoomAfterReload, RegistryError};
use crate::service::CheckResult;

impl Services {
    /// The definition of `owner`, a service or the node, with a check added. The check replaces any other
    /// with its ID.
    pub fn with_check(&self, owner: &str, id: &str, check: &Json) -> Result<Definition, RegistryError> {
        self.edited(owner, id, Some(check))
    }

    /// The definition that has the check with this ID, with that check removed.
    pub fn without_check(&self, id: &str) -> Result<Definition, RegistryError> {
        let (owner, _) = self.find_check(id)?;
        self.edited(&owner, id, None)
    }

    fn edited(&self, owner: &str, id: &str, new: Option<&Json>) -> Result<Definition, RegistryError> {
        if let Ok(registered) = self.registered(owner) {
            let Source::Consul(service) = &registered.source else {
                return Err(InvalidChange::OtherFormat(owner.to_owned()).into());
            };
            return Ok(self.formats.edit(service, id, new)?);
        }

        let configured = self.configured(owner)?;
        if configured.written_check_ids().iter().any(|written| written == id) {
            return Err(InvalidChange::ConfiguredCheck(id.to_owned()).into());
        }
        let mut added = configured.added.clone();
        let new = new.map(|check| self.formats.check(check)).transpose()?;
        match added.iter().position(|old| old.id() == id) {
            Some(index) => drop(added.splice(index..=index, new)),
            None => added.extend(new),
        }
        Ok(configured.with_added(added)?)
    }

    /// The service of the configuration with this ID, or the node.
    pub(super) fn configured(&self, id: &str) -> Result<Definition, RegistryError> {
        match self.entries.get(id) {
            Some(entry) if !entry.is_registered() => Ok(entry.definition.clone()),
            None if id == NODE_ID => Ok(Definition::bare_node()),
            _ => Err(RegistryError::Unknown(id.to_owned())),
        }
    }

    // As in Consul, a check moves to the last service that is registered with its ID.

    /// Whether a definition takes a check from another one.
    pub(in crate::local) fn moves_checks(&self, definition: &Definition) -> bool {
        !self.has(definition) && !self.entries.conflicts(definition).is_empty()
    }

    /// The IDs of the services that a registration changes: those that lose a check to it, and its own.
    pub fn changed_by<'a>(&'a self, definition: &'a Definition) -> impl Iterator<Item = &'a str> {
        self.entries
            .conflicts(definition)
            .into_iter()
            .map(|conflict| conflict.service)
            .chain([definition.id()])
    }

    /// Checks that the definition may take over its conflicting check IDs. Consul's clients must have
    /// registered both the old check and the new one.
    pub(super) fn check_moves(&self, definition: &Definition) -> Result<(), AdmissionError> {
        for conflict in self.entries.conflicts(definition) {
            let owner = &self.entries[conflict.service].definition;
            if !is_of_client(owner, conflict.check) || !is_of_client(definition, conflict.check) {
                return Err(conflict.error());
            }
        }
        Ok(())
    }

    /// Inserts a definition, and takes its check IDs from other services. A moved check keeps its report.
    pub(super) fn insert_and_move_checks(&mut self, definition: Definition, now: Instant) {
        let id = definition.id().to_owned();
        let conflicts = self.entries.conflicts(&definition).into_iter();
        let moves: Vec<_> = conflicts.map(|it| (it.service.to_owned(), it.check.to_owned())).collect();

        let mut reports = Vec::new();
        for (owner, check) in moves {
            let Ok(rest) = self.edited(&owner, &check, None) else { continue };
            let (from, to) = (owner_name(&owner), owner_name(&id));
            log::warn!(target: "agent", "moved check '{check}' from {from} to {to}; give each check its own ID");

            let reported =
                self.checks.of(&owner).iter().find(|it| it.check.name == check && it.keeps_report());
            reports.extend(reported.map(|running| (check, running.state.outcome())));
            self.insert(rest, now);
            self.effects.save_service(&owner);
        }

        self.insert(definition, now);
        for (check, outcome) in reports {
            // The new check may take no reports.
            let _ = self.report_check(&check, &outcome, now);
        }
    }

    // Added checks outlast a reload and a restart, unless the configuration takes their ID or removes their service.

    /// The definitions of a new configuration, with the checks that clients have added.
    pub(in crate::local) fn with_added_checks(
        &self,
        configured: &[Definition],
        node_checks: &[CheckResult],
    ) -> Result<Vec<Definition>, NoRoomAfterReload> {
        let taken: BTreeSet<&String> = configured.iter().flat_map(|it| &it.check_ids).collect();
        let bare_node = (!configured.iter().any(Definition::is_node)).then(Definition::bare_node);

        let mut definitions = Vec::new();
        for definition in configured.iter().cloned().chain(bare_node) {
            let id = definition.id().to_owned();
            let mut added =
                self.entries.get(&id).map(|entry| entry.definition.added.clone()).unwrap_or_default();
            added.retain(|check| {
                !taken.contains(check.id()) && !has_native_name(&definition, node_checks, check)
            });

            let definition = definition
                .with_added(added)
                .map_err(|source| NoRoomAfterReload::AddedChecks { id, source })?;
            if !definition.is_node() || !definition.checks.is_empty() {
                definitions.push(definition);
            }
        }
        Ok(definitions)
    }

    /// Logs the added checks that the definitions of a reload lack, although their owner stays.
    pub(super) fn log_displaced_checks(&self, definitions: &[Definition]) {
        for old in self.entries.iter().map(|entry| &entry.definition).filter(|old| !old.added.is_empty()) {
            let kept = match definitions.iter().find(|new| new.id() == old.id()) {
                Some(new) => new.added.as_slice(),
                None if old.is_node() => &[],
                None => continue,
            };
            for check in old.added.iter().filter(|check| !kept.contains(check)) {
                log_displaced(old.id(), check);
            }
        }
    }

    /// The configured service with this ID, or the node, with the checks that clients had added before the
    /// restart. `None` if there are none, or if they can't be restored, which is logged.
    pub(super) fn with_earlier_checks(
        &mut self,
        id: &str,
        added: &[Json],
        node: &Result<(), AdmissionError>,
    ) -> Option<Definition> {
        let restore = || -> Result<Option<Definition>, Box<dyn Error>> {
            let mut added =
                added.iter().map(|check| self.formats.check(check)).collect::<Result<Vec<_>, _>>()?;
            if added.is_empty() {
                return Ok(None);
            }
            node.as_ref().map_err(ToString::to_string)?;

            let configured = self.configured(id)?;
            let node_checks = &self.tag_results();
            added.retain(|check| {
                let is_taken =
                    self.find_check(check.id()).is_ok() || has_native_name(&configured, node_checks, check);
                if is_taken {
                    log_displaced(id, check);
                }
                !is_taken
            });
            let definition = configured.with_added(added)?;
            self.entries.check_room(&definition, node_checks)?;
            Ok(Some(definition).filter(|definition| !definition.added.is_empty()))
        };

        restore().unwrap_or_else(|problem| {
            let owner = printable(&owner_name(id));
            log::warn!(target: "agent", "the registered checks of {owner} are not restored: {problem}");
            // It is no problem to lose the checks of a service that has left the configuration.
            if id == NODE_ID || self.entries.get(id).is_some() {
                self.events.push(Event::Omitted(Omission::Checks(id.to_owned()), Some(problem.to_string())));
            }
            None
        })
    }
}

fn log_displaced(owner: &str, check: &AddedCheck) {
    let (owner, id) = (owner_name(owner), printable(check.id()));
    log::warn!(target: "agent", "removed the registered check '{id}' of {owner}: the configuration has a check with this ID");
}

/// Whether one of Consul's clients has registered the check with this ID.
fn is_of_client(definition: &Definition, id: &str) -> bool {
    match definition.origin {
        Origin::Client => matches!(definition.source, Source::Consul(_)),
        Origin::Configuration => definition.added.iter().any(|check| check.id() == id),
    }
}

/// Whether the ID of an added check is the name of a check that the agent's own configuration has for the same owner.
fn has_native_name(owner: &Definition, node_checks: &[CheckResult], check: &AddedCheck) -> bool {
    if owner.is_node() {
        node_checks.iter().any(|other| other.name == *check.id())
    } else {
        owner.checks.iter().any(|other| other.name == *check.id())
    }
}
