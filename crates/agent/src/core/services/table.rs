//! All services of this node. The table logs and counts its changes, and notes which of them are not announced or
//! stored yet. It does no I/O.

use std::collections::BTreeMap;
use std::mem;

use serfdom::duration::GoDuration;
use tokio::time::Instant;

use super::entry::Entry;
use super::error::RegistryError;
use super::file::Stored;
use crate::checks::Check;
use crate::checks::outcome::{Outcome, Status};
use crate::checks::service::{Kind, Origin, public_line};
use crate::checks::state::{State, log_result};
use crate::config::service::{Definition, all_passing, check_ids_are_free, check_size};
use crate::model::service::CheckResult;
use crate::model::service::announcement::Announcement;
use crate::support::text::logged_name;
use crate::telemetry::Telemetry;

pub(super) struct Table {
    /// By ID.
    pub(super) entries: BTreeMap<String, Entry>,
    node_checks: Vec<CheckResult>,
    node_drain_reason: String,
    /// The largest change since the last announcement.
    pub(super) unannounced: Change,
    /// Whether the file may differ from [`Self::stored`].
    pub(super) is_unsaved: bool,
    telemetry: Telemetry,
}

/// How much the announcement has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    None,
    /// Only the text of an error.
    Text,
    /// A service, or the status of a check.
    Status,
}

impl Table {
    pub(super) fn new(node_checks: &[Check], telemetry: Telemetry) -> Self {
        Self {
            entries: BTreeMap::new(),
            node_checks: all_passing(node_checks),
            node_drain_reason: String::new(),
            unannounced: Change::None,
            is_unsaved: false,
            telemetry,
        }
    }

    // Reading

    pub(super) fn entry(&self, id: &str) -> Result<&Entry, RegistryError> {
        self.entries.get(id).ok_or_else(|| RegistryError::Unknown(id.to_owned()))
    }

    /// The service that has the check with this ID of Consul's API, and the position of the check.
    pub(super) fn find_check(&self, id: &str) -> Result<(String, usize), RegistryError> {
        for (service, entry) in &self.entries {
            if let Some(index) = entry.definition.check_ids().position(|other| other == id) {
                return Ok((service.clone(), index));
            }
        }
        Err(RegistryError::UnknownCheck(id.to_owned()))
    }

    pub(super) fn announcement(&self) -> Announcement {
        let services = self.entries.values().map(Entry::announced).collect();
        Announcement {
            services,
            node_checks: self.node_checks.clone(),
            drain_reason: self.node_drain_reason.clone(),
        }
    }

    /// What must survive a restart.
    pub(super) fn stored(&self) -> Stored {
        let mut stored = Stored::default();
        stored.node_drain_reason.clone_from(&self.node_drain_reason);

        for (id, entry) in &self.entries {
            if entry.is_registered() {
                stored.insert(&entry.definition.written);
            }
            if entry.is_drained {
                stored.drained.insert(id.clone());
            }
            if !entry.drain_reason.is_empty() {
                stored.drain_reasons.insert(id.clone(), entry.drain_reason.clone());
            }

            for running in entry.checks.iter().filter(|running| running.ttl().is_some()) {
                let (name, outcome) = (running.check.name.clone(), running.state.outcome());
                if outcome.status == Status::Critical {
                    stored.failing.entry(id.clone()).or_default().insert(name, outcome.output);
                } else if outcome.status == Status::Warning || !running.is_native() {
                    stored.reports.entry(id.clone()).or_default().insert(name, outcome);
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
    pub(super) fn check_registration(&self, definition: &Definition) -> Result<(), RegistryError> {
        let id = definition.id();
        if self.entries.get(id).is_some_and(|entry| !entry.is_registered()) {
            return Err(RegistryError::Configured(id.to_owned()));
        }

        let others = self.entries.values().map(|entry| &entry.definition).filter(|other| other.id() != id);
        check_ids_are_free(definition, others.clone()).map_err(RegistryError::Invalid)?;
        check_size(others.chain([definition]), self.node_checks.clone()).map_err(RegistryError::Invalid)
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
        self.is_unsaved |= self.stored() != stored;
    }

    /// Adds what the last run has stored. `node` is whether the node can announce services.
    ///
    /// A registration that is invalid, or does not fit beside the configuration, is left out.
    pub(super) fn restore(&mut self, stored: Stored, node: &Result<(), String>, now: Instant) {
        let mut definitions = Vec::new();
        for written in stored.services() {
            let id = written.id();
            if self.entries.contains_key(id) {
                log_replacement(id);
                self.is_unsaved = true;
                continue;
            }
            match node.clone().and_then(|()| written.validate(Origin::Client)) {
                Ok(definition) => definitions.push(definition),
                Err(problem) => log_omission(id, &problem),
            }
        }

        // One test for all is enough, unless the configuration has grown.
        let configured = self.entries.values().map(|entry| &entry.definition);
        let all_fit = check_size(configured.chain(&definitions), self.node_checks.clone()).is_ok();
        for definition in definitions {
            if !all_fit && let Err(error) = self.check_registration(&definition) {
                log_omission(definition.id(), &error.to_string());
                continue;
            }
            log::info!(target: "agent", "restored the registered service '{}'", definition.id());
            self.insert(definition, now);
        }

        for id in &stored.drained {
            let Some(entry) = self.entries.get_mut(id) else { continue };
            entry.is_drained = true;
            entry.drain_reason =
                stored.drain_reasons.get(id).map(|reason| public_line(reason)).unwrap_or_default();
            log::info!(target: "agent", "restored the drain of service '{id}'; `serf drain -service={id} off` ends it");
        }
        self.node_drain_reason = public_line(&stored.node_drain_reason);
        if !self.node_drain_reason.is_empty() {
            self.note(Change::Status);
        }

        for (id, errors) in &stored.failing {
            for (name, error) in errors {
                self.restore_report(id, name, Status::Critical, error);
            }
        }
        for (id, reports) in &stored.reports {
            for (name, outcome) in reports {
                self.restore_report(id, name, outcome.status, &outcome.output);
            }
        }

        // Otherwise a service that returns later would get the state of its predecessor.
        let is_gone = |id: &String| !self.entries.contains_key(id);
        self.is_unsaved |=
            stored.drained.iter().chain(stored.failing.keys()).chain(stored.reports.keys()).any(is_gone);
    }

    fn restore_report(&mut self, id: &str, name: &str, status: Status, output: &str) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        for running in &mut entry.checks {
            if running.check.name == name && running.ttl().is_some() {
                running.state = State::of(&Outcome::new(status, public_line(output)));
            }
        }
        self.update_metrics(id);
    }

    /// Adds or replaces a service that [`Self::check_registration`] has accepted.
    pub(super) fn register(&mut self, definition: Definition, now: Instant) {
        let id = definition.id().to_owned();
        if self.entries.get(&id).is_none_or(|entry| entry.definition != definition) {
            let (name, port) = (&definition.service.name, definition.service.port);
            log::info!(target: "agent", "registered service '{id}': name={name} port={port}");
            self.insert(definition, now);
        }

        // A registration shows that the application runs, but does not withdraw its report of a failure.
        for index in 0..self.entries[&id].checks.len() {
            let running = &self.entries[&id].checks[index];
            if running.ttl().is_some() && running.is_native() && !running.has_reported_failure() {
                self.record(&id, index, Ok(()).into(), now);
            }
        }
    }

    pub(super) fn deregister(&mut self, id: &str) -> Result<(), RegistryError> {
        if !self.entry(id)?.is_registered() {
            return Err(RegistryError::Configured(id.to_owned()));
        }

        self.remove(id);
        self.is_unsaved = true;
        log::info!(target: "agent", "deregistered service '{id}'");
        Ok(())
    }

    pub(super) fn set_drained(&mut self, id: &str, is_drained: bool) -> Result<(), RegistryError> {
        let entry = self.entries.get_mut(id).ok_or_else(|| RegistryError::Unknown(id.to_owned()))?;
        if mem::replace(&mut entry.is_drained, is_drained) == is_drained {
            return Ok(());
        }
        entry.drain_reason.clear();

        self.note(Change::Status);
        self.is_unsaved = true;
        let verb = if is_drained { "drained" } else { "ended the drain of" };
        log::info!(target: "agent", "{verb} service '{id}'");
        Ok(())
    }

    /// An empty reason leaves that of a drain as it is.
    pub(super) fn set_drain_reason(&mut self, id: &str, reason: &str) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let reason = public_line(reason);

        if entry.is_drained && !reason.is_empty() && entry.drain_reason != reason {
            entry.drain_reason = reason;
            self.note(Change::Status);
            self.is_unsaved = true;
        }
    }

    /// Returns whether the reason has changed.
    pub(super) fn set_node_drain_reason(&mut self, reason: &str) -> bool {
        let reason = public_line(reason);
        if self.node_drain_reason == reason {
            return false;
        }

        self.node_drain_reason = reason;
        self.note(Change::Status);
        self.is_unsaved = true;
        true
    }

    fn insert(&mut self, definition: Definition, now: Instant) {
        let id = definition.id().to_owned();
        let entry = Entry::new(definition, self.entries.remove(&id), now);

        self.entries.insert(id.clone(), entry);
        self.note(Change::Status);
        self.update_metrics(&id);
    }

    fn remove(&mut self, id: &str) {
        self.entries.remove(id);
        self.note(Change::Status);
        self.update_metrics(id);
    }

    // Checks

    pub(super) fn set_node_checks(&mut self, results: Vec<CheckResult>) {
        if results == self.node_checks {
            return;
        }

        let status = |result: &CheckResult| (result.name.clone(), result.is_failing);
        let has_same_status = results.iter().map(status).eq(self.node_checks.iter().map(status));
        self.note(if has_same_status { Change::Text } else { Change::Status });
        self.node_checks = results;
    }

    /// Records the result of an attempt, unless the check has been replaced meanwhile.
    pub(super) fn record_attempt(
        &mut self,
        id: &str,
        check: &Check,
        outcome: impl Into<Outcome>,
        now: Instant,
    ) {
        let Some(entry) = self.entries.get(id) else { return };
        let is_check = |kind: &Kind| matches!(kind, Kind::Attempts(own) if **own == *check);

        if let Some(index) = entry.checks.iter().position(|running| is_check(&running.check.kind)) {
            self.record(id, index, outcome.into(), now);
        }
    }

    /// Records a report for the `ttl` check with this name, or for all of a service.
    pub(super) fn report(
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

    /// Records a report for the `ttl` check with this ID of Consul's API.
    pub(super) fn report_check(
        &mut self,
        id: &str,
        outcome: Outcome,
        now: Instant,
    ) -> Result<(), RegistryError> {
        let (service, index) = self.find_check(id)?;
        if self.entries[&service].checks[index].ttl().is_none() {
            return Err(RegistryError::Invalid(format!(
                "the check '{id}' has no TTL, so it takes no reports; register it with 'TTL'"
            )));
        }

        // The output of a client is not fit for the log.
        self.record(&service, index, Outcome::new(outcome.status, public_line(&outcome.output)), now);
        Ok(())
    }

    /// Fails the checks of a service whose report has expired, and removes it if a check has failed for too long.
    pub(super) fn handle_deadlines(&mut self, id: &str, now: Instant) {
        let Some(entry) = self.entries.get(id) else { return };
        if let Some(check) = entry.cause_of_removal(now) {
            let (name, time) = (&check.name, GoDuration::from(check.remove_after.unwrap_or_default()));
            log::warn!(target: "agent", "removed service '{id}': its check '{name}' has failed for {time}");
            self.remove(id);
            self.is_unsaved = true;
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

        self.is_unsaved |= has_changed && running.ttl().is_some();
        if after != before {
            self.note(if has_changed { Change::Status } else { Change::Text });
        }

        let is_warning = outcome.status == Status::Warning;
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

    pub(super) fn note(&mut self, change: Change) {
        self.unannounced = self.unannounced.max(change);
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
                agent.service_checks.entry(key).or_default().set_failing(running.state.is_failing);
            }
        });
    }
}

fn log_replacement(id: &str) {
    log::warn!(target: "agent", "the configuration replaces the registered service '{id}', which has the same ID");
}

fn log_omission(id: &str, problem: &str) {
    log::warn!(target: "agent", "the registered service '{}' is not restored: {problem}", logged_name(id.as_bytes()));
}
