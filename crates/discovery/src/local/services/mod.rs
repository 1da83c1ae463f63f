//! The services and checks of this node: those of the configuration, and those that clients register.
//!
//! The node's own checks in Consul's format are kept like a service, in an entry with the ID [`NODE_ID`].

mod aliases;
mod check_table;
mod client_checks;
mod deploys;
mod entry;
mod node_checks;
mod restart;
mod results;
mod running_check;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::mem;

use serfdom_proto::swim::Instant;
use serfdom_proto::text::logged_name;

use self::check_table::CheckTable;
use self::deploys::Deploys;
pub use self::deploys::{DeployJob, DeployRecords, record_key};
use self::entry::{Detached, LocalService};
pub use self::results::RedirectedCheck;
use self::running_check::{RunningCheck, any_fails};
use self::table::Table;
use super::actions::{Change, Effects, Event, Omission};
use super::error::RegistryError;
use super::stored::{Stored, StoredService};
use crate::check::Outcome;
use crate::check::service::{Origin, ServiceCheck, public_reason};
use crate::definition::admission::{AdmissionError, check_names};
use crate::definition::{Definition, Formats, NODE_ID, Source, owner_name};
use crate::service::{CheckResult, Service};
use crate::shell::shell_argument;

/// The services, and the rules for their changes. It logs each change.
pub struct Services {
    entries: Table,
    checks: CheckTable,
    deploys: Deploys,
    effects: Effects,
    pub(super) events: Vec<Event>,
    formats: &'static dyn Formats,
}

/// What an application reports for checks that have a `ttl`.
#[derive(Debug)]
pub enum Report<'a> {
    /// For the check of a service that has this name, or for all. The error is the note of the application.
    OfService { id: &'a str, check: Option<&'a str>, result: Result<(), String> },
    /// For the check with this ID, which is one of [`Definition::check_ids`].
    OfCheck { id: &'a str, outcome: Outcome },
}

impl Services {
    pub(super) fn new(formats: &'static dyn Formats) -> Self {
        Self {
            entries: Table::default(),
            checks: CheckTable::default(),
            deploys: Deploys::default(),
            effects: Effects::default(),
            events: Vec::new(),
            formats,
        }
    }

    pub(super) fn take_effects(&mut self) -> Effects {
        mem::take(&mut self.effects)
    }

    // Reading

    /// Whether the node has neither services nor checks in Consul's format.
    pub(super) fn is_empty(&self) -> bool {
        self.entries.len() == 0
    }

    /// Whether a service has exactly this definition.
    pub(super) fn has(&self, definition: &Definition) -> bool {
        self.entries.get(definition.id()).is_some_and(|entry| entry.definition == *definition)
    }

    /// The service with this ID, which a client has registered.
    pub fn registered(&self, id: &str) -> Result<&Definition, RegistryError> {
        let entry = self.entry(id)?;
        if entry.is_registered() {
            Ok(&entry.definition)
        } else {
            Err(RegistryError::Configured(id.to_owned()))
        }
    }

    /// The IDs of the registrations that come from the data directory, and that no client has repeated since.
    pub fn restored(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter(|entry| entry.is_restored).map(|entry| entry.definition.id())
    }

    /// Whether [`Self::restored`] has this ID.
    pub fn is_restored(&self, id: &str) -> bool {
        self.entries.get(id).is_some_and(|entry| entry.is_restored)
    }

    /// The name of the service with this ID.
    pub fn name_of(&self, id: &str) -> Option<&str> {
        Some(self.entry(id).ok()?.definition.service.name.as_str())
    }

    /// The definitions of the services to which the checks of this owner apply.
    pub(super) fn covered_by(&self, owner: &str) -> Vec<&Service> {
        match self.entry(owner) {
            Ok(entry) => vec![&entry.definition.service],
            Err(_) => self.entries.iter().map(|entry| &entry.definition.service).collect(),
        }
    }

    /// The number of services.
    pub fn count(&self) -> usize {
        self.entries.len() - usize::from(self.entries.get(NODE_ID).is_some())
    }

    /// The entry of a service, and never that of the node.
    fn entry(&self, id: &str) -> Result<&LocalService, RegistryError> {
        let service = self.entries.get(id).filter(|entry| !entry.definition.is_node());
        service.ok_or_else(|| RegistryError::Unknown(id.to_owned()))
    }

    fn entry_mut(&mut self, id: &str) -> Result<&mut LocalService, RegistryError> {
        let service = self.entries.get_mut(id).filter(|entry| !entry.definition.is_node());
        service.ok_or_else(|| RegistryError::Unknown(id.to_owned()))
    }

    /// Finds a check by its ID in [`Definition::check_ids`]. Returns its service's ID and its position.
    pub fn find_check(&self, id: &str) -> Result<(String, usize), RegistryError> {
        let find = |entry: &LocalService| {
            let index = entry.definition.check_ids.iter().position(|other| other == id)?;
            Some((entry.definition.id().to_owned(), index))
        };
        self.entries
            .owner_of_check(id)
            .and_then(find)
            .ok_or_else(|| RegistryError::UnknownCheck(id.to_owned()))
    }

    /// The current ID of the `ttl` check that had this ID in release 0.1.0, unless another `ttl` check has it now.
    pub fn renamed_check(&self, id: &str) -> Option<&str> {
        let (service, _) = id.strip_prefix("service:")?.rsplit_once(':')?;
        let (_, current) =
            self.entries.get(service)?.definition.renamed_checks.iter().find(|(former, _)| *former == id)?;

        let is_taken =
            self.find_check(id).is_ok_and(|(owner, index)| self.checks.of(&owner)[index].ttl().is_some());
        (!is_taken).then_some(current)
    }

    /// A service as other members see it.
    pub fn announced(&self, id: &str) -> Option<Service> {
        self.entry(id).ok().map(|entry| self.deploys.announce(entry.announced(self.checks.of(id))))
    }

    /// The reason that a client has given for the drain of a service. It may be empty.
    pub fn drain_reason(&self, id: &str) -> &str {
        self.entries.get(id).map_or("", |entry| &entry.drain_reason)
    }

    pub(super) fn all_announced(&self) -> impl Iterator<Item = Service> {
        self.entries.iter().filter_map(|entry| self.announced(entry.definition.id()))
    }

    /// The results of Consul's checks of the node.
    pub(super) fn node_results(&self) -> Vec<CheckResult> {
        self.checks.defined(NODE_ID).iter().map(RunningCheck::result).collect()
    }

    /// The checks of the services that are neither drained nor failing, each with the ID of its service. A drain doesn't
    /// count for a service with a `deploy` command, because a deploy has to prove its version on a standby too.
    pub fn checks_in_service(&self) -> Vec<(String, ServiceCheck)> {
        let mut checks = Vec::new();
        for entry in self.entries.iter() {
            let id = entry.definition.id();
            let is_out =
                if self.deploys.has(id) { self.deploys.is_held(id) } else { entry.counts_as_drained() };
            if !is_out && !any_fails(self.checks.defined(id)) {
                checks.extend(entry.definition.checks.iter().map(|check| (id.to_owned(), check.clone())));
            }
        }
        checks
    }

    /// The earliest time at which a report expires, a service is removed, or a deploy takes its next step.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.checks.deadlines().next().map(|(time, _)| *time).into_iter().chain(self.deploys.deadline()).min()
    }

    /// What must survive a restart of a service. It is empty for an unknown ID.
    pub fn stored(&self, id: &str) -> StoredService {
        self.entries.get(id).map(|entry| entry.stored(self.checks.defined(id))).unwrap_or_default()
    }

    /// The checks that fail only for lack of a result. Those of services are named `ID/NAME`.
    pub(super) fn pending(&self) -> impl Iterator<Item = String> {
        self.checks.undecided().map(|(owner, running)| match owner {
            NODE_ID => running.check.name.clone(),
            id => format!("{id}/{}", running.check.name),
        })
    }

    /// The registered services that a reload with these services keeps.
    pub(super) fn kept_by<'a>(
        &'a self,
        configured: &'a [Definition],
    ) -> impl Iterator<Item = &'a Definition> {
        let taken: BTreeSet<&str> = configured.iter().map(Definition::id).collect();
        let registered = self.entries.iter().filter(|entry| entry.is_registered());
        registered.map(|entry| &entry.definition).filter(move |kept| !taken.contains(kept.id()))
    }

    /// Checks that a client may use the IDs of a definition, and that the member state has room. Returns what to register.
    pub(super) fn admit(&self, mut definition: Definition) -> Result<Definition, RegistryError> {
        let id = definition.id().to_owned();
        if definition.origin == Origin::Configuration {
            // A reload may have changed the configured service while its added checks were being stored.
            definition = self.configured(&id)?.with_added(definition.added)?;
        } else if self.entries.get(&id).is_some_and(|entry| !entry.is_registered()) {
            return Err(RegistryError::Configured(id));
        }

        self.check_moves(&definition)?;
        check_names(&definition, &self.tag_results())?;
        self.entries.check_room(&definition, &self.tag_results()).map_err(AdmissionError::from)?;
        Ok(definition)
    }

    // Services

    /// Replaces the configured services. One of them replaces a registered service with its ID.
    pub(super) fn configure(&mut self, definitions: Vec<Definition>, now: Instant) {
        self.log_displaced_checks(&definitions);

        let listed: BTreeSet<&str> = definitions.iter().map(Definition::id).collect();
        for id in self.ids(|entry| !entry.is_registered() && !listed.contains(entry.definition.id())) {
            self.remove(&id);
            if id != NODE_ID {
                log::info!(target: "agent", "removed service '{id}': it is not in the configuration");
            }
        }

        for definition in definitions {
            let id = definition.id().to_owned();
            match self.entries.get(&id) {
                Some(entry) if entry.definition == definition => continue,
                Some(entry) if entry.is_registered() => log_replacement(&id),
                _ => {}
            }

            let stored = self.stored(&id);
            self.insert(definition, now);
            if self.stored(&id) != stored {
                self.effects.save_service(&id);
            }
        }
    }

    fn ids(&self, is_wanted: impl Fn(&LocalService) -> bool) -> Vec<String> {
        self.entries
            .iter()
            .filter(|entry| is_wanted(entry))
            .map(|entry| entry.definition.id().to_owned())
            .collect()
    }

    /// Adds what the last run has stored. `node` is whether the node can announce services.
    ///
    /// A registration that is invalid, or does not fit beside the configuration, is left out. Returns the IDs
    /// of the services whose stored state is outdated.
    pub(super) fn restore(
        &mut self,
        stored: &Stored,
        node: &Result<(), AdmissionError>,
        now: Instant,
    ) -> Vec<String> {
        for (id, service) in &stored.services {
            match (&service.registration, node) {
                (None, _) => {}
                (Some(_), _) if self.entries.get(id).is_some() => {
                    log_replacement(id);
                    self.effects.save_service(id);
                }
                (Some(_), Err(problem)) => self.omit(id, problem),
                (Some(source), Ok(())) => {
                    if let Err(problem) = self.restore_registration(source, now) {
                        self.omit(id, problem);
                    }
                }
            }

            if let Some(definition) = self.with_earlier_checks(id, &service.added_checks, node) {
                self.insert(definition, now);
            }

            if let Some(entry) = self.entries.get_mut(id) {
                self.checks.change(id, |checks| entry.restore(checks, service));
                self.list_checks(id);
                if service.is_drained {
                    let word = shell_argument(id, "ID");
                    log::info!(target: "agent", "restored the drain of service '{id}'; `serf drain -service={word} off` ends it");
                }
                if let Some(weight) = service.weight {
                    log_kept_weight(id, weight);
                }
            } else if service.has_state() {
                // Otherwise a service that returns later would get the state of its predecessor.
                self.effects.save_service(id);
            }
        }

        let outdated = stored.services.iter().filter(|(id, service)| self.stored(id) != **service);
        outdated.map(|(id, _)| id.clone()).collect()
    }

    fn omit(&mut self, id: &str, problem: impl Display) {
        log::warn!(target: "agent", "the registered service '{}' is not restored: {problem}", logged_name(id.as_bytes()));
        self.events.push(Event::Omitted(Omission::Service(id.to_owned()), Some(problem.to_string())));
    }

    fn restore_registration(&mut self, source: &Source, now: Instant) -> Result<(), RegistryError> {
        let definition = self.formats.service(source, Origin::Client)?;
        self.entries.check_room(&definition, &self.tag_results()).map_err(AdmissionError::from)?;
        // A new check in the configuration may have one of this service's check IDs. That is no reason to
        // lose the service.
        for conflict in self.entries.conflicts(&definition) {
            let (id, error) = (definition.id(), conflict.error());
            log::warn!(target: "agent", "reports may not reach a check of the registered service '{id}': {error}");
        }

        let id = definition.id().to_owned();
        log::info!(target: "agent", "restored the registered service '{id}'");
        self.insert(definition, now);
        self.set_restored(&id, true);
        Ok(())
    }

    fn set_restored(&mut self, id: &str, is_restored: bool) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.is_restored = is_restored;
        }
    }

    /// Adds or replaces a service that [`Self::admit`] has accepted.
    pub(super) fn register(&mut self, definition: Definition, now: Instant) {
        let id = definition.id().to_owned();
        if !self.has(&definition) {
            let (name, port) = (&definition.service.name, definition.service.port);
            if definition.origin == Origin::Client {
                log::info!(target: "agent", "registered service '{id}': name={name} port={port}");
            } else {
                let count = definition.added.len();
                log::info!(target: "agent", "changed the registered checks of {}: count={count}", owner_name(&id));
            }
            self.insert_and_move_checks(definition, now);
        }
        self.set_restored(&id, false);

        let registered = self.entries.get(&id).filter(|entry| entry.is_registered());
        for index in 0..registered.map_or(0, |entry| entry.definition.checks.len()) {
            if self.checks.of(&id)[index].passes_at_registration() {
                self.record(&id, index, Ok(()).into(), now);
            }
        }
    }

    pub(super) fn deregister(&mut self, id: &str) -> Result<(), RegistryError> {
        self.registered(id)?;

        self.remove(id);
        log::info!(target: "agent", "deregistered service '{id}'");
        Ok(())
    }

    /// Drains a service, or ends its drain. With an empty reason, a drained service keeps its current reason.
    pub(super) fn set_drain(
        &mut self,
        id: &str,
        is_drained: bool,
        reason: &str,
    ) -> Result<(), RegistryError> {
        let entry = self.entry_mut(id)?;
        let reason = match public_reason(reason) {
            _ if !is_drained => String::new(),
            reason if reason.is_empty() => entry.drain_reason.clone(),
            reason => reason,
        };
        if entry.is_drained == is_drained && entry.drain_reason == reason {
            return Ok(());
        }

        if entry.is_drained != is_drained {
            let verb = if is_drained { "drained" } else { "ended the drain of" };
            log::info!(target: "agent", "{verb} service '{id}'");
        }
        entry.is_drained = is_drained;
        entry.drain_reason = reason;
        if !is_drained {
            self.forget_abandoned_deploy(id);
        }

        self.effects.announce_service(id, Change::Status);
        self.effects.save_service(id);
        Ok(())
    }

    /// Overrides the weight of a service. `None` restores that of its definition.
    pub(super) fn set_weight(&mut self, id: &str, weight: Option<u16>) -> Result<(), RegistryError> {
        if self.entry(id)?.weight == weight {
            return Ok(());
        }

        match weight {
            Some(weight) => log::info!(target: "agent", "set the weight of service '{id}': weight={weight}"),
            None => log::info!(target: "agent", "reset the weight of service '{id}'"),
        }
        self.entry_mut(id)?.weight = weight;

        self.effects.announce_service(id, Change::Status);
        self.effects.save_service(id);
        Ok(())
    }

    pub(super) fn set_loopback_only(&mut self, id: &str, is_loopback_only: bool) {
        let Ok(entry) = self.entry_mut(id) else { return };
        if mem::replace(&mut entry.is_loopback_only, is_loopback_only) == is_loopback_only {
            return;
        }

        let finding =
            if is_loopback_only { "only listens on loopback" } else { "no longer listens only on loopback" };
        log::info!(target: "agent", "service '{id}' {finding}");
        self.effects.announce_service(id, Change::Status);
    }

    fn insert(&mut self, definition: Definition, now: Instant) {
        if definition.is_node() && definition.checks.is_empty() {
            return self.remove(NODE_ID);
        }

        let previous = self.detach(definition.id());
        self.insert_after(definition, previous, now);
    }

    /// Adds a service whose ID is free. It takes over what still applies of `previous`.
    fn insert_after(&mut self, definition: Definition, previous: Option<Detached>, now: Instant) {
        let id = definition.id().to_owned();
        self.configure_deploy(&definition, previous.is_some(), now);
        self.events.push(Event::Omitted(Omission::Service(id.clone()), None));
        if !definition.added.is_empty() {
            self.events.push(Event::Omitted(Omission::Checks(id.clone()), None));
        }

        if let Some(previous) = &previous
            && let Some(weight) = previous.entry.weight
            && previous.entry.definition.service.weight != definition.service.weight
        {
            log_kept_weight(&id, weight);
        }

        for check in previous.iter().flat_map(Detached::attempts) {
            if !definition.checks.iter().any(|kept| kept.attempts() == Some(check)) {
                self.effects.stop_check(Some(&id), &check.name);
            }
        }
        let Detached { entry, mut checks } = Detached::new(definition, previous, now);
        for running in &mut checks {
            if !mem::replace(&mut running.is_started, true)
                && let Some(check) = running.check.attempts()
            {
                self.effects.start_check(Some(&id), check);
            }
        }

        self.effects.renews_ttl |= checks.iter().any(|running| running.ttl().is_some());
        self.entries.insert(entry);
        self.checks.replace_defined(&id, checks);
        self.effects.announce_service(&id, Change::Status);
        self.list_checks(&id);
        self.drain_abandoned_deploy(&id);
    }

    fn detach(&mut self, id: &str) -> Option<Detached> {
        let entry = self.entries.remove(id)?;
        Some(Detached { entry, checks: self.checks.replace_defined(id, Vec::new()) })
    }

    fn remove(&mut self, id: &str) {
        let Some(removed) = self.detach(id) else { return };
        self.deploys.remove(id);
        for check in removed.attempts() {
            self.effects.stop_check(Some(id), &check.name);
        }

        if removed.entry.stored(&removed.checks) != StoredService::default() {
            self.effects.save_service(id);
        }
        self.effects.announce_service(id, Change::Status);
        self.list_checks(id);
    }
}

fn log_kept_weight(id: &str, weight: u16) {
    let word = shell_argument(id, "ID");
    log::info!(target: "agent", "service '{id}' keeps the weight {weight}; `serf services weight {word} \
        reset` restores the weight from its definition");
}

fn log_replacement(id: &str) {
    log::warn!(target: "agent", "the configuration replaces the registered service '{id}', which has the same ID");
}
