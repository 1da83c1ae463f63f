//! What an attempt, a report or a deadline does to a check of the node or of a service.

use std::mem;

use serfdom_proto::swim::Instant;
use serfdom_proto::text::go_duration;

use super::running_check::RunningCheck;
use super::{Report, Services};
use crate::check::commands::CommandWatch;
use crate::check::service::public_line;
use crate::check::{Check, Outcome, Standing};
use crate::definition::{NODE_ID, owner_name};
use crate::local::actions::{Change, CheckKey, Event};
use crate::local::error::{InvalidChange, RegistryError};
use crate::service::suspicion::Symptom;
use crate::service::{CheckStatus, Service};

/// An item of [`Services::redirected_checks`].
#[derive(Debug, PartialEq, Eq)]
pub struct RedirectedCheck {
    pub name: String,
    /// See [`owner_name`].
    pub owner: String,
    pub target: String,
}

impl Services {
    /// Records the result of an attempt, unless the check has been replaced meanwhile.
    pub(in crate::local) fn record_attempt(
        &mut self,
        key: &CheckKey,
        check: &Check,
        mut outcome: Outcome,
        now: Instant,
    ) {
        if let Some((index, running)) = self.checks.find(key)
            && running.check.attempts() == Some(check)
        {
            let id = key.owner();
            outcome.is_drained |=
                self.deploys.is_held(id) || self.entries.get(id).is_some_and(|it| it.is_drained);
            outcome.evidence.closed_ports.extend(self.port_behind(id, index, &outcome));
            outcome.evidence.closed_ports.dedup();
            self.record(id, index, outcome, now);
        }
    }

    /// The service's port, if a refusal on this machine shows that the application behind it is down, as behind a
    /// proxy. If another check of the service passes, only a helper may be down.
    fn port_behind(&self, id: &str, index: usize, outcome: &Outcome) -> Option<u16> {
        if !outcome.is_local || outcome.evidence.symptom != Symptom::Refused {
            return None;
        }
        let mut checks = self.checks.of(id).iter().enumerate();
        if checks.any(|(at, other)| at != index && other.state.is_passing()) {
            return None;
        }
        Some(self.entries.get(id)?.definition.service.port)
    }

    /// See [`Local::note_command`](crate::local::state::Local::note_command).
    pub(in crate::local) fn note_command(
        &mut self,
        command: &mut CommandWatch,
        is_listed: impl Fn(&Service) -> bool,
        now: Instant,
    ) {
        let services = self.entries.iter().map(|entry| &entry.definition.service);
        let ids = services.filter(|service| is_listed(service)).map(|service| service.id.as_str());

        let mut former = mem::take(&mut command.0);
        for id in ids.chain([NODE_ID]) {
            self.checks.change(id, |checks| {
                for running in checks {
                    let key = (id.to_owned(), running.check.name.clone());
                    let mut effect = former.remove(&key).unwrap_or_default();
                    running.state.note_command(&mut effect, now);
                    command.0.insert(key, effect);
                }
            });
        }
    }

    pub fn standing(&self, key: &CheckKey, check: &Check) -> Standing {
        let running = self.checks.find(key).filter(|(_, running)| running.check.attempts() == Some(check));
        running.map(|(_, running)| running.state.standing(check)).unwrap_or_default()
    }

    /// The checks whose last attempt has only got a redirect to another scheme, host or port.
    pub fn redirected_checks(&self) -> Vec<RedirectedCheck> {
        let mut found = Vec::new();
        for (owner, running) in self.checks.all() {
            if let Some(target) = running.redirected_to.clone() {
                found.push(RedirectedCheck {
                    name: running.check.name.clone(),
                    owner: owner_name(owner),
                    target,
                });
            }
        }
        found
    }

    pub(in crate::local) fn forget_results(&mut self, key: &CheckKey, check: &Check) {
        if let Some((index, running)) = self.checks.find(key)
            && running.check.attempts() == Some(check)
        {
            self.checks.change(key.owner(), |checks| checks[index].state.forget_results());
        }
    }

    pub(in crate::local) fn report(&mut self, report: Report<'_>, now: Instant) -> Result<(), RegistryError> {
        match report {
            Report::OfService { id, check, result } => self.report_service(id, check, &result, now),
            Report::OfCheck { id, outcome } => self.report_check(id, &outcome, now),
        }
    }

    pub(super) fn report_service(
        &mut self,
        id: &str,
        check: Option<&str>,
        result: &Result<(), String>,
        now: Instant,
    ) -> Result<(), RegistryError> {
        let checks = self.checks.of(id);
        let indices = self.entry(id)?.reported_checks(checks, check)?;

        // A client's note can be any text, so clean it up before it reaches the log.
        let result = result.as_ref().copied().map_err(|note| match note.trim() {
            "" => "the application has reported a failure".to_owned(),
            note => checks[indices[0]].check.public_error(note),
        });
        for index in indices {
            self.record(id, index, result.clone().into(), now);
        }
        Ok(())
    }

    pub(super) fn report_check(
        &mut self,
        id: &str,
        outcome: &Outcome,
        now: Instant,
    ) -> Result<(), RegistryError> {
        let (service, index) = self.find_check(id)?;
        if self.checks.of(&service)[index].ttl().is_none() {
            return Err(InvalidChange::NoTtl(id.to_owned()).into());
        }

        // A client's output can be any text, so clean it up before it reaches the log.
        self.record(&service, index, Outcome::new(outcome.status, public_line(&outcome.output)), now);
        Ok(())
    }

    /// Fails the checks whose report has expired, and removes the services whose check has failed for too long.
    pub(in crate::local) fn handle_deadlines(&mut self, now: Instant) {
        let due = self.checks.deadlines().take_while(|(time, _)| *time <= now);
        let due: Vec<String> = due.map(|(_, id)| id.clone()).collect();
        for id in due {
            self.handle_deadlines_of(&id, now);
        }
    }

    fn handle_deadlines_of(&mut self, id: &str, now: Instant) {
        let checks = self.checks.of(id);
        if let Some(RunningCheck { check, .. }) = checks.iter().find(|running| running.removes_service(now)) {
            let (name, time) = (&check.name, go_duration(check.remove_after.unwrap_or_default()));
            log::warn!(target: "agent", "removed service '{id}': its check '{name}' has failed for {time}");
            if self.entries.get(id).is_some_and(|entry| !entry.counts_as_drained()) {
                self.events.push(Event::Expired(id.to_owned()));
            }
            self.remove(id);
            return;
        }

        let errors: Vec<_> = checks.iter().map(|running| running.expiry_error(now)).collect();
        for (index, error) in errors.into_iter().enumerate() {
            let Some(error) = error else { continue };
            self.record(id, index, Err(error).into(), now);
            self.checks.change(id, |checks| checks[index].forget_report());
        }
    }

    pub(super) fn record(&mut self, id: &str, index: usize, outcome: Outcome, now: Instant) {
        let Some(running) = self.checks.of(id).get(index) else { return };
        let (name, has_ttl) = (running.check.name.clone(), running.ttl().is_some());
        let (is_consul, sets_tag) = (running.check.details.is_some(), running.sets_tag);

        let owner = if id == NODE_ID { String::new() } else { format!(" of service '{id}'") };
        let check = format_args!("check '{name}'{owner}");

        let before = running.state.result(&name);
        let has_changed = self.checks.change(id, |checks| checks[index].record(&outcome, check, now));
        let after = self.checks.of(id)[index].state.result(&name);

        self.effects.renews_ttl |= has_ttl && !after.is_failing;
        if has_changed && has_ttl {
            self.effects.save_service(id);
        }
        // New output of a check in Consul's format is announced late, but the first reason of a failure must
        // not wait.
        let lacks_reason = before.is_pending() || (before.is_failing && before.error.is_empty());
        if after != before {
            let is_urgent = has_changed || after.suspicion != before.suspicion;
            let change = if is_urgent { Change::Status } else { Change::Text };
            if sets_tag {
                self.effects.announce(change);
            } else if is_consul && !is_urgent && !lacks_reason {
                self.effects.new_outputs.insert(id.to_owned());
            } else {
                self.effects.announce_service(id, change);
            }
        }

        let has_failed = outcome.status == CheckStatus::Failing;
        let reason = if outcome.output.is_empty() { "no reason is given" } else { &outcome.output };
        match after.status() {
            _ if !has_changed && after.is_suspect() == before.is_suspect() => {
                if has_failed {
                    log::debug!(target: "agent::private", "an attempt of {check} failed: {reason}");
                }
            }
            _ if after.is_suspect() => {
                log::warn!(target: "agent::private", "{check} is suspect: {}", after.error)
            }
            CheckStatus::Passing => log::info!(target: "agent", "{check} is passing"),
            CheckStatus::Warning => log::warn!(target: "agent::private", "{check} warns: {reason}"),
            CheckStatus::Failing => log::warn!(target: "agent::private", "{check} is failing: {reason}"),
        }

        if sets_tag && has_failed {
            self.events.push(Event::Output { check: name.clone(), error: outcome.output });
        }
        let check = CheckKey::new((!sets_tag).then_some(id), &name);
        self.events.push(Event::Result { check, has_failed, is_failing: after.counts_as_failure() });
    }

    pub(super) fn list_checks(&mut self, id: &str) {
        self.events.push(listing(Some(id), self.checks.defined(id)));
    }
}

pub(super) fn listing(service: Option<&str>, checks: &[RunningCheck]) -> Event {
    let checks = checks
        .iter()
        .map(|running| (running.check.name.clone(), running.result().counts_as_failure()))
        .collect();
    Event::Checks { service: service.map(str::to_owned), checks }
}
