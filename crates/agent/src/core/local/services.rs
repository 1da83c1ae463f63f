//! The services of this node: those of the configuration, and those that clients register.

mod entry;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::mem;

use serfdom::duration::GoDuration;
use tokio::time::Instant;

use self::entry::Entry;
use super::actions::{Change, Effects};
use super::error::{InvalidChange, RegistryError};
use super::stored::Stored;
use crate::checks::Check;
use crate::checks::outcome::Outcome;
use crate::checks::service::{Origin, ServiceCheck, public_line};
use crate::checks::state::{State, log_result};
use crate::config::service::Definition;
use crate::config::service::admission::{AdmissionError, check_ids_are_free, check_size};
use crate::model::service::{CheckResult, CheckStatus, Service};
use crate::support::text::logged_name;
use crate::telemetry::Telemetry;

/// The services, and the rules for their changes. It logs and counts each change.
pub(crate) struct Services {
    /// By ID.
    entries: BTreeMap<String, Entry>,
    effects: Effects,
    telemetry: Telemetry,
}

/// What an application reports for checks that have a `ttl`.
#[derive(Debug)]
pub(super) enum Report<'a> {
    /// For the check of a service that has this name, or for all. The error is the note of the application.
    OfService { id: &'a str, check: Option<&'a str>, result: Result<(), String> },
    /// For the check that has this one of [`Definition::check_ids`].
    OfCheck { id: &'a str, outcome: Outcome },
}

impl Services {
    pub(super) fn new(telemetry: Telemetry) -> Self {
        Self { entries: BTreeMap::new(), effects: Effects::default(), telemetry }
    }

    pub(super) fn take_effects(&mut self) -> Effects {
        mem::take(&mut self.effects)
    }

    // Reading

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether a service has exactly this definition.
    pub(super) fn has(&self, definition: &Definition) -> bool {
        self.entries.get(definition.id()).is_some_and(|entry| entry.definition == *definition)
    }

    /// The service with this ID, which a client has registered.
    pub(crate) fn registered(&self, id: &str) -> Result<&Definition, RegistryError> {
        let entry = self.entry(id)?;
        if entry.is_registered() {
            Ok(&entry.definition)
        } else {
            Err(RegistryError::Configured(id.to_owned()))
        }
    }

    fn entry(&self, id: &str) -> Result<&Entry, RegistryError> {
        self.entries.get(id).ok_or_else(|| RegistryError::Unknown(id.to_owned()))
    }

    /// The ID of the service that has this one of [`Definition::check_ids`], and the position of the check.
    pub(crate) fn find_check(&self, id: &str) -> Result<(String, usize), RegistryError> {
        for (service, entry) in &self.entries {
            if let Some(index) = entry.definition.check_ids.iter().position(|other| other == id) {
                return Ok((service.clone(), index));
            }
        }
        Err(RegistryError::UnknownCheck(id.to_owned()))
    }

    /// The services as other members see them.
    pub(super) fn announced(&self) -> Vec<Service> {
        self.entries.values().map(Entry::announced).collect()
    }

    /// The checks of the services that are neither drained nor failing, each with the ID of its service.
    pub(super) fn checks_in_service(&self) -> Vec<(String, ServiceCheck)> {
        let mut checks = Vec::new();
        for (id, entry) in &self.entries {
            if !entry.is_drained && !entry.is_failing() {
                checks.extend(entry.checks.iter().map(|running| (id.clone(), running.check.clone())));
            }
        }
        checks
    }

    /// The earliest time at which a report expires, or a service is removed.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.entries.values().filter_map(Entry::next_deadline).min()
    }

    /// What must survive a restart.
    pub(super) fn stored(&self) -> Stored {
        let mut stored = Stored::default();
        for (id, entry) in &self.entries {
            if entry.is_registered() {
                stored.insert(&entry.definition);
            }
            if entry.is_drained {
                stored.drained.insert(id.clone());
            }
            if !entry.drain_reason.is_empty() {
                stored.drain_reasons.insert(id.clone(), entry.drain_reason.clone());
            }

            for running in entry.checks.iter().filter(|running| running.ttl().is_some()) {
                let (name, outcome) = (running.check.name.clone(), running.state.outcome());
                if outcome.status == CheckStatus::Failing {
                    stored.failing.entry(id.clone()).or_default().insert(name, outcome.output);
                } else if outcome.status == CheckStatus::Warning || running.keeps_report() {
                    stored.reports.entry(id.clone()).or_default().insert(name, outcome.into());
                }
            }
        }
        stored
    }

    /// The checks that fail only for lack of a result, as `ID/NAME`.
    pub(super) fn pending(&self) -> impl Iterator<Item = String> {
        self.entries.iter().flat_map(|(id, entry)| {
            let pending = entry.checks.iter().filter(|running| !running.state.is_decided());
            pending.map(move |running| format!("{id}/{}", running.check.name))
        })
    }

    /// The registered services that a reload with these services keeps.
    pub(super) fn kept_by<'a>(
        &'a self,
        configured: &'a [Definition],
    ) -> impl Iterator<Item = &'a Definition> {
        let registered = self.entries.values().filter(|entry| entry.is_registered());
        let is_free = |kept: &&Definition| configured.iter().all(|other| other.id() != kept.id());
        registered.map(|entry| &entry.definition).filter(is_free)
    }

    /// Checks that the ID of a registration is free or registered, and that the member state has room.
    pub(super) fn check_registration(
        &self,
        definition: &Definition,
        node_checks: &[CheckResult],
    ) -> Result<(), RegistryError> {
        let id = definition.id();
        if self.entries.get(id).is_some_and(|entry| !entry.is_registered()) {
            return Err(RegistryError::Configured(id.to_owned()));
        }

        let others = self.entries.values().map(|entry| &entry.definition).filter(|other| other.id() != id);
        check_ids_are_free(definition, others.clone())?;
        check_size(others.chain([definition]), node_checks.to_vec()).map_err(AdmissionError::from)?;
        Ok(())
    }

    // Services

    /// Replaces the configured services. One of them replaces a registered service with its ID.
    pub(super) fn configure(&mut self, definitions: Vec<Definition>, now: Instant) {
        let stored = self.stored();

        let is_listed = |id: &str| definitions.iter().any(|definition| definition.id() == id);
        let is_removed = |(id, entry): &(&String, &Entry)| !entry.is_registered() && !is_listed(id);
        let removed: Vec<String> = self.entries.iter().filter(is_removed).map(|(id, _)| id.clone()).collect();
        for id in removed {
            self.remove(&id);
            log::info!(target: "agent", "removed service '{id}': it is not in the configuration");
        }

        for definition in definitions {
            match self.entries.get(definition.id()) {
                Some(entry) if entry.definition == definition => continue,
                Some(entry) if entry.is_registered() => log_replacement(definition.id()),
                _ => {}
            }
            self.insert(definition, now);
        }
        self.effects.is_unsaved |= self.stored() != stored;
    }

    /// Adds what the last run has stored. `node` is whether the node can announce services.
    ///
    /// A registration that is invalid, or does not fit beside the configuration, is left out.
    pub(super) fn restore(
        &mut self,
        stored: &Stored,
        node: &Result<(), AdmissionError>,
        node_checks: &[CheckResult],
        now: Instant,
    ) {
        self.restore_registrations(stored, node, node_checks, now);
        self.restore_drains(stored);
        self.restore_reports(stored);

        // Otherwise a service that returns later would get the state of its predecessor.
        let is_gone = |id: &String| !self.entries.contains_key(id);
        self.effects.is_unsaved |=
            stored.drained.iter().chain(stored.failing.keys()).chain(stored.reports.keys()).any(is_gone);
    }

    fn restore_registrations(
        &mut self,
        stored: &Stored,
        node: &Result<(), AdmissionError>,
        node_checks: &[CheckResult],
        now: Instant,
    ) {
        let mut definitions = Vec::new();
        for written in stored.services() {
            let id = written.id();
            if self.entries.contains_key(id) {
                log_replacement(id);
                self.effects.is_unsaved = true;
                continue;
            }
            if let Err(problem) = node {
                log_omission(id, problem);
                continue;
            }
            match Definition::new(written.clone(), Origin::Client) {
                Ok(definition) => definitions.push(definition),
                Err(problem) => log_omission(id, problem),
            }
        }

        // One test for all is enough, unless the configuration has grown.
        let configured = self.entries.values().map(|entry| &entry.definition);
        let all_fit = check_size(configured.chain(&definitions), node_checks.to_vec()).is_ok();
        for definition in definitions {
            if !all_fit && let Err(error) = self.check_registration(&definition, node_checks) {
                log_omission(definition.id(), error);
                continue;
            }
            log::info!(target: "agent", "restored the registered service '{}'", definition.id());
            self.insert(definition, now);
        }
    }

    fn restore_drains(&mut self, stored: &Stored) {
        for id in &stored.drained {
            let Some(entry) = self.entries.get_mut(id) else { continue };
            entry.is_drained = true;
            entry.drain_reason =
                stored.drain_reasons.get(id).map(|reason| public_line(reason)).unwrap_or_default();
            log::info!(target: "agent", "restored the drain of service '{id}'; `serf drain -service={id} off` ends it");
        }
    }

    fn restore_reports(&mut self, stored: &Stored) {
        for (id, errors) in &stored.failing {
            for (name, error) in errors {
                self.restore_report(id, name, &Outcome::new(CheckStatus::Failing, error));
            }
        }
        for (id, reports) in &stored.reports {
            for (name, report) in reports {
                self.restore_report(id, name, &report.outcome());
            }
        }
    }

    fn restore_report(&mut self, id: &str, name: &str, outcome: &Outcome) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        for running in &mut entry.checks {
            if running.check.name == name && running.ttl().is_some() {
                running.state = State::of(&Outcome::new(outcome.status, public_line(&outcome.output)));
            }
        }
        self.update_metrics(id);
    }

    /// Grants each check its whole `ttl` and `remove_after` from this time on.
    pub(super) fn restart_clocks(&mut self, now: Instant) {
        for running in self.entries.values_mut().flat_map(|entry| &mut entry.checks) {
            running.restart_clocks(now);
        }
    }

    /// Adds or replaces a service that [`Self::check_registration`] has accepted.
    pub(super) fn register(&mut self, definition: Definition, now: Instant) {
        let id = definition.id().to_owned();
        if !self.has(&definition) {
            let (name, port) = (&definition.service.name, definition.service.port);
            log::info!(target: "agent", "registered service '{id}': name={name} port={port}");
            self.insert(definition, now);
        }

        for index in 0..self.entries[&id].checks.len() {
            if self.entries[&id].checks[index].passes_at_registration() {
                self.record(&id, index, Ok(()).into(), now);
            }
        }
    }

    pub(super) fn deregister(&mut self, id: &str) -> Result<(), RegistryError> {
        self.registered(id)?;

        self.remove(id);
        self.effects.is_unsaved = true;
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
        let entry = self.entries.get_mut(id).ok_or_else(|| RegistryError::Unknown(id.to_owned()))?;
        let reason = match public_line(reason) {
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

        self.effects.announce(Change::Status);
        self.effects.is_unsaved = true;
        Ok(())
    }

    fn insert(&mut self, definition: Definition, now: Instant) {
        let id = definition.id().to_owned();
        let previous = self.entries.remove(&id);

        for check in previous.iter().flat_map(Entry::attempts) {
            if !definition.checks.iter().any(|kept| kept.attempts() == Some(check)) {
                self.effects.stop_check(Some(&id), &check.name);
            }
        }
        let mut entry = Entry::new(definition, previous, now);
        for check in entry.start_attempts() {
            self.effects.start_check(Some(&id), check);
        }

        self.entries.insert(id.clone(), entry);
        self.effects.announce(Change::Status);
        self.update_metrics(&id);
    }

    fn remove(&mut self, id: &str) {
        let Some(entry) = self.entries.remove(id) else { return };
        for check in entry.attempts() {
            self.effects.stop_check(Some(id), &check.name);
        }

        self.effects.announce(Change::Status);
        self.update_metrics(id);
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
        let is_due = |(_, entry): &(&String, &Entry)| entry.next_deadline().is_some_and(|time| time <= now);
        let due: Vec<String> = self.entries.iter().filter(is_due).map(|(id, _)| id.clone()).collect();
        for id in due {
            self.handle_deadlines_of(&id, now);
        }
    }

    fn handle_deadlines_of(&mut self, id: &str, now: Instant) {
        let Some(entry) = self.entries.get(id) else { return };
        if let Some(check) = entry.cause_of_removal(now) {
            let (name, time) = (&check.name, GoDuration::from(check.remove_after.unwrap_or_default()));
            log::warn!(target: "agent", "removed service '{id}': its check '{name}' has failed for {time}");
            self.remove(id);
            self.effects.is_unsaved = true;
            return;
        }

        let errors: Vec<_> = entry.checks.iter().map(|running| running.expiry_error(now)).collect();
        for (index, error) in errors.into_iter().enumerate() {
            let Some(error) = error else { continue };
            self.record(id, index, Err(error).into(), now);
            if let Some(entry) = self.entries.get_mut(id) {
                entry.checks[index].forget_report();
            }
        }
    }

    fn record(&mut self, id: &str, index: usize, outcome: Outcome, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let running = &mut entry.checks[index];
        let name = running.check.name.clone();

        let before = running.state.result(&name);
        let has_changed = running.record(&outcome, now);
        let after = running.state.result(&name);

        self.effects.is_unsaved |= has_changed && running.ttl().is_some();
        if after != before {
            self.effects.announce(if has_changed { Change::Status } else { Change::Text });
        }

        let is_warning = outcome.status == CheckStatus::Warning;
        let reason = if outcome.output.is_empty() { "no reason is given" } else { &outcome.output };
        let result = Outcome::new(outcome.status, reason).into_result();
        if is_warning && has_changed {
            log::warn!(target: "agent", "check '{name}' of service '{id}' warns: {reason}");
        } else {
            log_result(format_args!("check '{name}' of service '{id}'"), &result, has_changed);
        }
        self.telemetry.count(|agent| {
            agent
                .service_checks
                .entry((id.to_owned(), name))
                .or_default()
                .record(result.is_err(), after.is_failing);
        });
    }

    /// Makes the metrics list the checks that a service has.
    fn update_metrics(&self, id: &str) {
        let checks = self.entries.get(id).map_or(&[][..], |entry| &entry.checks);
        let is_kept = |name: &str| checks.iter().any(|running| running.check.name == name);

        self.telemetry.count(|agent| {
            agent.services = self.entries.len() as u64;
            agent.service_checks.retain(|(service, name), _| service != id || is_kept(name));
            for running in checks {
                let key = (id.to_owned(), running.check.name.clone());
                agent.service_checks.entry(key).or_default().set_failing(running.state.is_failing());
            }
        });
    }
}

fn log_replacement(id: &str) {
    log::warn!(target: "agent", "the configuration replaces the registered service '{id}', which has the same ID");
}

fn log_omission(id: &str, problem: impl Display) {
    log::warn!(target: "agent", "the registered service '{}' is not restored: {problem}", logged_name(id.as_bytes()));
}
