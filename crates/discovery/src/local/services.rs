//! The services of this node: those of the configuration, and those that clients register.
//!
//! While the node has checks in Consul's format, it has an entry too, with the ID [`NODE_ID`].

mod aliases;
mod client_checks;
mod entry;
mod restart;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::mem;

use serfdom_proto::swim::Instant;
use serfdom_proto::text::{go_duration, logged_name};
use serfdom_proto::trees::CollectTree;

use self::entry::Entry;
use self::table::Table;
use super::actions::{Change, CheckKey, Effects, Event};
use super::error::{InvalidChange, RegistryError};
use super::stored::{Stored, StoredService};
use crate::check::service::{Origin, ServiceCheck, public_line, public_reason};
use crate::check::state::log_result;
use crate::check::{Check, Outcome};
use crate::definition::admission::{AdmissionError, check_names};
use crate::definition::{Definition, Formats, NODE_ID, Source, owner_name};
use crate::service::{CheckResult, CheckStatus, Service, shell_word};

/// The services, and the rules for their changes. It logs each change.
pub struct Services {
    entries: Table,
    effects: Effects,
    pub(super) events: Vec<Event>,
    formats: &'static dyn Formats,
}

/// What an application reports for checks that have a `ttl`.
#[derive(Debug)]
pub enum Report<'a> {
    /// For the check of a service that has this name, or for all. The error is the note of the application.
    OfService { id: &'a str, check: Option<&'a str>, result: Result<(), String> },
    /// For the check that has this one of [`Definition::check_ids`].
    OfCheck { id: &'a str, outcome: Outcome },
}

impl Services {
    pub(super) fn new(formats: &'static dyn Formats) -> Self {
        Self { entries: Table::default(), effects: Effects::default(), events: Vec::new(), formats }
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

    /// The name of the service with this ID.
    pub fn name_of(&self, id: &str) -> Option<&str> {
        Some(self.entry(id).ok()?.definition.service.name.as_str())
    }

    /// The number of services.
    pub fn count(&self) -> usize {
        self.entries.len() - usize::from(self.entries.get(NODE_ID).is_some())
    }

    /// The entry of a service, and never that of the node.
    fn entry(&self, id: &str) -> Result<&Entry, RegistryError> {
        let service = self.entries.get(id).filter(|entry| !entry.definition.is_node());
        service.ok_or_else(|| RegistryError::Unknown(id.to_owned()))
    }

    /// The ID of the service that has this one of [`Definition::check_ids`], and the position of the check.
    pub fn find_check(&self, id: &str) -> Result<(String, usize), RegistryError> {
        let find = |entry: &Entry| {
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

        let is_taken = self
            .find_check(id)
            .is_ok_and(|(owner, index)| self.entries[&owner].checks[index].ttl().is_some());
        (!is_taken).then_some(current)
    }

    /// A service as other members see it.
    pub fn announced(&self, id: &str) -> Option<Service> {
        self.entry(id).ok().map(Entry::announced)
    }

    /// The reason that a client has given for the drain of a service. It may be empty.
    pub fn drain_reason(&self, id: &str) -> &str {
        self.entries.get(id).map_or("", |entry| &entry.drain_reason)
    }

    pub(super) fn all_announced(&self) -> impl Iterator<Item = Service> {
        self.entries.iter().filter(|entry| !entry.definition.is_node()).map(Entry::announced)
    }

    /// The results of Consul's checks of the node.
    pub(super) fn node_results(&self) -> Vec<CheckResult> {
        self.entries.get(NODE_ID).map(|node| node.announced().checks.into()).unwrap_or_default()
    }

    /// The checks of the services that are neither drained nor failing, each with the ID of its service.
    pub fn checks_in_service(&self) -> Vec<(String, ServiceCheck)> {
        let mut checks = Vec::new();
        for entry in self.entries.iter().filter(|entry| !entry.counts_as_drained() && !entry.is_failing()) {
            let id = entry.definition.id();
            checks.extend(entry.checks.iter().map(|running| (id.to_owned(), running.check.clone())));
        }
        checks
    }

    /// The earliest time at which a report expires, or a service is removed.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.entries.deadlines().next().map(|(time, _)| *time)
    }

    /// What must survive a restart of a service. It is empty for an unknown ID.
    pub(super) fn stored(&self, id: &str) -> StoredService {
        self.entries.get(id).map(Entry::stored).unwrap_or_default()
    }

    /// The checks that fail only for lack of a result, as `ID/NAME`.
    pub(super) fn pending(&self) -> impl Iterator<Item = String> {
        self.entries.undecided().flat_map(|entry| {
            let pending = entry.checks.iter().filter(|running| !running.state.is_decided());
            pending.map(|running| match entry.definition.id() {
                NODE_ID => running.check.name.clone(),
                id => format!("{id}/{}", running.check.name),
            })
        })
    }

    /// The registered services that a reload with these services keeps.
    pub(super) fn kept_by<'a>(
        &'a self,
        configured: &'a [Definition],
    ) -> impl Iterator<Item = &'a Definition> {
        let taken: BTreeSet<&str> = configured.iter().map(Definition::id).collect_tree();
        let registered = self.entries.iter().filter(|entry| entry.is_registered());
        registered.map(|entry| &entry.definition).filter(move |kept| !taken.contains(kept.id()))
    }

    /// Checks that a client may use the IDs of a definition, and that the member state has room. Returns what to register.
    pub(super) fn admit(
        &self,
        mut definition: Definition,
        node_checks: &[CheckResult],
    ) -> Result<Definition, RegistryError> {
        let id = definition.id().to_owned();
        if definition.origin == Origin::Configuration {
            // A reload may have changed it while its added checks were being stored.
            definition = self.configured(&id)?.with_added(definition.added)?;
        } else if self.entries.get(&id).is_some_and(|entry| !entry.is_registered()) {
            return Err(RegistryError::Configured(id));
        }

        self.check_moves(&definition)?;
        check_names(&definition, node_checks)?;
        self.entries.check_room(&definition, node_checks).map_err(AdmissionError::from)?;
        Ok(definition)
    }

    // Services

    /// Replaces the configured services. One of them replaces a registered service with its ID.
    pub(super) fn configure(&mut self, definitions: Vec<Definition>, now: Instant) {
        self.log_displaced_checks(&definitions);

        let listed: BTreeSet<&str> = definitions.iter().map(Definition::id).collect_tree();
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

    fn ids(&self, is_wanted: impl Fn(&Entry) -> bool) -> Vec<String> {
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
        node_checks: &[CheckResult],
        now: Instant,
    ) -> Vec<String> {
        for (id, service) in &stored.services {
            match (&service.registration, node) {
                (None, _) => {}
                (Some(_), _) if self.entries.get(id).is_some() => {
                    log_replacement(id);
                    self.effects.save_service(id);
                }
                (Some(_), Err(problem)) => log_omission(id, problem),
                (Some(source), Ok(())) => {
                    if let Err(problem) = self.restore_registration(source, node_checks, now) {
                        log_omission(id, problem);
                    }
                }
            }

            if let Some(definition) = self.with_earlier_checks(id, &service.added_checks, node, node_checks) {
                self.insert(definition, now);
            }

            if self.entries.change(id, |entry| entry.restore(service)).is_some() {
                self.list_checks(id);
                if service.is_drained {
                    let word = shell_word(id, "ID");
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

    fn restore_registration(
        &mut self,
        source: &Source,
        node_checks: &[CheckResult],
        now: Instant,
    ) -> Result<(), RegistryError> {
        let definition = self.formats.service(source, Origin::Client)?;
        self.entries.check_room(&definition, node_checks).map_err(AdmissionError::from)?;
        // The configuration may have a new check with one of its IDs. That is no reason to lose the service.
        for conflict in self.entries.conflicts(&definition) {
            let (id, error) = (definition.id(), conflict.error());
            log::warn!(target: "agent", "reports may not reach a check of the registered service '{id}': {error}");
        }

        log::info!(target: "agent", "restored the registered service '{}'", definition.id());
        self.insert(definition, now);
        Ok(())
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

        let registered = self.entries.get(&id).filter(|entry| entry.is_registered());
        for index in 0..registered.map_or(0, |entry| entry.checks.len()) {
            if self.entries[&id].checks[index].passes_at_registration() {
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

    /// Drains a service, or ends its drain. An empty reason leaves that of a drain as it is.
    pub(super) fn set_drain(
        &mut self,
        id: &str,
        is_drained: bool,
        reason: &str,
    ) -> Result<(), RegistryError> {
        let entry = self.entry(id)?;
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
        self.entries.change(id, |entry| {
            entry.is_drained = is_drained;
            entry.drain_reason = reason;
        });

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
        self.entries.change(id, |entry| entry.weight = weight);

        self.effects.announce_service(id, Change::Status);
        self.effects.save_service(id);
        Ok(())
    }

    fn insert(&mut self, definition: Definition, now: Instant) {
        if definition.is_node() && definition.checks.is_empty() {
            return self.remove(NODE_ID);
        }

        let previous = self.entries.remove(definition.id());
        self.insert_after(definition, previous, now);
    }

    /// Adds a service whose ID is free. It takes over what still applies of `previous`.
    fn insert_after(&mut self, definition: Definition, previous: Option<Entry>, now: Instant) {
        let id = definition.id().to_owned();

        if let Some(previous) = &previous
            && let Some(weight) = previous.weight
            && previous.definition.service.weight != definition.service.weight
        {
            log_kept_weight(&id, weight);
        }

        for check in previous.iter().flat_map(Entry::attempts) {
            if !definition.checks.iter().any(|kept| kept.attempts() == Some(check)) {
                self.effects.stop_check(Some(&id), &check.name);
            }
        }
        let mut entry = Entry::new(definition, previous, now);
        for check in entry.start_attempts() {
            self.effects.start_check(Some(&id), check);
        }

        self.effects.renews_ttl |= entry.checks.iter().any(|running| running.ttl().is_some());
        self.entries.insert(entry);
        self.effects.announce_service(&id, Change::Status);
        self.list_checks(&id);
    }

    fn remove(&mut self, id: &str) {
        let Some(entry) = self.entries.remove(id) else { return };
        for check in entry.attempts() {
            self.effects.stop_check(Some(id), &check.name);
        }

        if entry.stored() != StoredService::default() {
            self.effects.save_service(id);
        }
        self.effects.announce_service(id, Change::Status);
        self.list_checks(id);
    }

    // Checks

    /// Records the result of an attempt, unless the check has been replaced meanwhile.
    pub(super) fn record_attempt(&mut self, id: &str, check: &Check, outcome: Outcome, now: Instant) {
        let Some(entry) = self.entries.get(id) else { return };
        if let Some(index) = entry.checks.iter().position(|running| running.check.attempts() == Some(check)) {
            self.record(id, index, outcome, now);
        }
    }

    pub(super) fn report(&mut self, report: Report<'_>, now: Instant) -> Result<(), RegistryError> {
        match report {
            Report::OfService { id, check, result } => self.report_service(id, check, &result, now),
            Report::OfCheck { id, outcome } => self.report_check(id, &outcome, now),
        }
    }

    fn report_service(
        &mut self,
        id: &str,
        check: Option<&str>,
        result: &Result<(), String>,
        now: Instant,
    ) -> Result<(), RegistryError> {
        let entry = self.entry(id)?;
        let indices = entry.reported_checks(check)?;

        // The note of a client is not fit for the log.
        let result = result.as_ref().copied().map_err(|note| match note.trim() {
            "" => "the application has reported a failure".to_owned(),
            note => entry.checks[indices[0]].check.public_error(note),
        });
        for index in indices {
            self.record(id, index, result.clone().into(), now);
        }
        Ok(())
    }

    fn report_check(&mut self, id: &str, outcome: &Outcome, now: Instant) -> Result<(), RegistryError> {
        let (service, index) = self.find_check(id)?;
        if self.entries[&service].checks[index].ttl().is_none() {
            return Err(InvalidChange::NoTtl(id.to_owned()).into());
        }

        // The output of a client is not fit for the log.
        self.record(&service, index, Outcome::new(outcome.status, public_line(&outcome.output)), now);
        Ok(())
    }

    /// Fails the checks whose report has expired, and removes the services whose check has failed for too long.
    pub(super) fn handle_deadlines(&mut self, now: Instant) {
        let due = self.entries.deadlines().take_while(|(time, _)| *time <= now);
        let due: Vec<String> = due.map(|(_, id)| id.clone()).collect();
        for id in due {
            self.handle_deadlines_of(&id, now);
        }
    }

    fn handle_deadlines_of(&mut self, id: &str, now: Instant) {
        let Some(entry) = self.entries.get(id) else { return };
        if let Some(check) = entry.cause_of_removal(now) {
            let (name, time) = (&check.name, go_duration(check.remove_after.unwrap_or_default()));
            log::warn!(target: "agent", "removed service '{id}': its check '{name}' has failed for {time}");
            self.remove(id);
            return;
        }

        let errors: Vec<_> = entry.checks.iter().map(|running| running.expiry_error(now)).collect();
        for (index, error) in errors.into_iter().enumerate() {
            let Some(error) = error else { continue };
            self.record(id, index, Err(error).into(), now);
            self.entries.change(id, |entry| entry.checks[index].forget_report());
        }
    }

    fn record(&mut self, id: &str, index: usize, outcome: Outcome, now: Instant) {
        let Some(running) = self.entries.get(id).map(|entry| &entry.checks[index]) else { return };
        let (name, has_ttl) = (running.check.name.clone(), running.ttl().is_some());
        let is_consul = running.check.details.is_some();

        let before = running.state.result(&name);
        let has_changed =
            self.entries.change(id, |entry| entry.checks[index].record(&outcome, now)) == Some(true);
        let after = self.entries[id].checks[index].state.result(&name);

        self.effects.renews_ttl |= has_ttl && !after.is_failing;
        if has_changed && has_ttl {
            self.effects.save_service(id);
        }
        // The first reason of a failure is no heartbeat.
        let lacks_reason = before.is_pending() || (before.is_failing && before.error.is_empty());
        if after != before && is_consul && !has_changed && !lacks_reason {
            self.effects.new_outputs.insert(id.to_owned());
        } else if after != before {
            self.effects.announce_service(id, if has_changed { Change::Status } else { Change::Text });
        }

        let is_warning = outcome.status == CheckStatus::Warning;
        let reason = if outcome.output.is_empty() { "no reason is given" } else { &outcome.output };
        let result = Outcome::new(outcome.status, reason).into_result();
        let owner = if id == NODE_ID { String::new() } else { format!(" of service '{id}'") };
        if is_warning && has_changed {
            log::warn!(target: "agent", "check '{name}'{owner} warns: {reason}");
        } else {
            log_result(format_args!("check '{name}'{owner}"), &result, has_changed);
        }
        let check = CheckKey::new(Some(id), &name);
        self.events.push(Event::Result { check, has_failed: result.is_err(), is_failing: after.is_failing });
    }

    fn list_checks(&mut self, id: &str) {
        let running = self.entries.get(id).into_iter().flat_map(|entry| &entry.checks);
        let checks = running.map(|it| (it.check.name.clone(), it.state.is_failing())).collect();
        self.events.push(Event::Checks { service: Some(id.to_owned()), checks });
    }
}

fn log_kept_weight(id: &str, weight: u16) {
    let word = shell_word(id, "ID");
    log::info!(target: "agent", "service '{id}' keeps the weight {weight}; `serf services weight {word} \
        reset` restores the weight from its definition");
}

fn log_replacement(id: &str) {
    log::warn!(target: "agent", "the configuration replaces the registered service '{id}', which has the same ID");
}

fn log_omission(id: &str, problem: impl Display) {
    log::warn!(target: "agent", "the registered service '{}' is not restored: {problem}", logged_name(id.as_bytes()));
}
