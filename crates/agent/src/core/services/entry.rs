//! One service of this node, with its drain and the states of its checks. The time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom::duration::GoDuration;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::error::RegistryError;
use crate::checks::outcome::Outcome;
use crate::checks::service::{Kind, Origin, ServiceCheck};
use crate::checks::state::State;
use crate::config::service::Definition;
use crate::model::service::{CheckResult, Service};
use crate::support::text::{list, logged_name};

/// Dropping this stops its tasks.
pub(super) struct Entry {
    pub(super) definition: Definition,
    pub(super) is_drained: bool,
    /// Empty if the service is not drained, or no client has given a reason.
    pub(super) drain_reason: String,
    /// In the order of the definition.
    pub(super) checks: Vec<RunningCheck>,
    /// The task that waits for [`Self::next_deadline`].
    pub(super) timer: JoinSet<()>,
}

pub(super) struct RunningCheck {
    pub(super) check: ServiceCheck,
    pub(super) state: State,
    /// When the last report of a `ttl` check expires. `None` if it has expired.
    expires_at: Option<Instant>,
    /// `None` while the check passes.
    failing_since: Option<Instant>,
    /// The task that makes the attempts. A `ttl` check has none.
    pub(super) attempts: JoinSet<()>,
}

impl Entry {
    /// Creates an entry that takes over the drain, and the states of the checks, from the one with the same ID.
    pub(super) fn new(definition: Definition, previous: Option<Self>, now: Instant) -> Self {
        let is_drained = previous.as_ref().is_some_and(|previous| previous.is_drained);
        let drain_reason =
            previous.as_ref().map(|previous| previous.drain_reason.clone()).unwrap_or_default();

        // As in Consul, the last report outlasts any change of the definition.
        let reported =
            previous.iter().flat_map(|previous| &previous.checks).filter(|it| it.takes_consul_reports());
        let mut reports: BTreeMap<_, _> =
            reported.map(|it| (it.check.name.clone(), it.state.clone())).collect();

        // The results for another address or port prove nothing.
        let endpoint = |definition: &Definition| (definition.service.address_text(), definition.service.port);
        let previous = previous.filter(|previous| endpoint(&previous.definition) == endpoint(&definition));

        // Until its first result, a new check leaves a service as it is. A new service fails.
        let is_failing = previous.as_ref().is_none_or(Self::is_failing);
        let mut known = previous.map(|previous| previous.checks).unwrap_or_default();

        let mut checks = Vec::new();
        for check in &definition.checks {
            checks.push(match known.iter().position(|running| running.check == *check) {
                Some(index) => known.swap_remove(index),
                None => RunningCheck::new(check.clone(), is_failing, now)
                    .with_report(reports.remove(&check.name), now),
            });
        }
        Self { definition, is_drained, drain_reason, checks, timer: JoinSet::new() }
    }

    pub(super) fn is_registered(&self) -> bool {
        self.definition.origin == Origin::Client
    }

    pub(super) fn is_failing(&self) -> bool {
        self.checks.iter().any(|running| running.state.is_failing)
    }

    /// The service as other members see it.
    pub(super) fn announced(&self) -> Service {
        let checks = self.checks.iter().map(RunningCheck::result).collect();
        let mut service = Service { is_drained: self.is_drained, checks, ..self.definition.service.clone() };

        if !self.drain_reason.is_empty() {
            service.details.get_or_insert_default().drain_reason.clone_from(&self.drain_reason);
        }
        service
    }

    /// The positions of the checks that a report is for: the one with this name, or all that have a `ttl`.
    pub(super) fn reported_checks(&self, name: Option<&str>) -> Result<Vec<usize>, RegistryError> {
        let name_at = |index: usize| self.checks[index].check.name.as_str();
        let id = self.definition.id();

        let all: Vec<usize> =
            (0..self.checks.len()).filter(|&index| self.checks[index].ttl().is_some()).collect();
        if all.is_empty() {
            return Err(RegistryError::Invalid(format!(
                "the service '{id}' has no check with 'ttl', so it takes no reports; add one, or drain the service"
            )));
        }
        let Some(name) = name else { return Ok(all) };

        match all.iter().find(|&&index| name_at(index) == name) {
            Some(&index) => Ok(vec![index]),
            None => Err(RegistryError::Invalid(format!(
                "the service '{id}' has no check '{}' with 'ttl'; it has {}",
                logged_name(name.as_bytes()),
                list(all.into_iter().map(name_at))
            ))),
        }
    }

    /// The earliest time at which a report expires, or the service is removed.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.checks.iter().flat_map(|running| [running.expires_at, running.removal_at()]).flatten().min()
    }

    /// The check that has failed for its `remove_after`.
    pub(super) fn cause_of_removal(&self, now: Instant) -> Option<&ServiceCheck> {
        let is_due = |running: &&RunningCheck| running.removal_at().is_some_and(|time| time <= now);
        self.checks.iter().find(is_due).map(|running| &running.check)
    }
}

impl RunningCheck {
    /// The creation of a `ttl` check counts as its first report, unless its definition has a status.
    fn new(check: ServiceCheck, is_failing: bool, now: Instant) -> Self {
        let state = match (&check.kind, check.initial) {
            (Kind::Attempts(_), None) => State::without_result(is_failing),
            (Kind::Attempts(_), Some(status)) => State::initial(status),
            (Kind::Ttl(_), None) => State::reported(None),
            (Kind::Ttl(_), Some(status)) => State::of(&Outcome::new(status, "")),
        };

        let mut running =
            Self { check, state, expires_at: None, failing_since: None, attempts: JoinSet::new() };
        running.restart_clocks(now);
        running
    }

    fn with_report(mut self, report: Option<State>, now: Instant) -> Self {
        if let Some(state) = report
            && self.takes_consul_reports()
        {
            self.state = state;
            self.restart_clocks(now);
        }
        self
    }

    fn takes_consul_reports(&self) -> bool {
        !self.is_native() && self.ttl().is_some()
    }

    fn result(&self) -> CheckResult {
        CheckResult { details: self.check.details.clone(), ..self.state.result(&self.check.name) }
    }

    pub(super) fn is_native(&self) -> bool {
        self.check.details.is_none()
    }

    pub(super) fn ttl(&self) -> Option<Duration> {
        match self.check.kind {
            Kind::Ttl(ttl) => Some(ttl),
            Kind::Attempts(_) => None,
        }
    }

    /// Grants the whole `ttl` and `remove_after` from now on.
    pub(super) fn restart_clocks(&mut self, now: Instant) {
        if self.state.is_failing {
            self.expires_at = None;
            self.failing_since = Some(now);
        } else {
            self.expires_at = self.ttl().map(|ttl| now + ttl);
            self.failing_since = None;
        }
    }

    /// Records the result of an attempt, or a report. Returns whether it is the first one or changes the status.
    pub(super) fn record(&mut self, outcome: &Outcome, now: Instant) -> bool {
        let outcome = Outcome::new(outcome.status, self.check.public_error(&outcome.output));

        let has_changed = match &self.check.kind {
            Kind::Attempts(check) => self.state.record_outcome(check, &outcome),
            Kind::Ttl(ttl) => {
                let before = self.state.status();
                self.state = State::of(&outcome);
                self.expires_at = Some(now + *ttl);
                outcome.status != before
            }
        };

        self.failing_since = if self.state.is_failing { self.failing_since.or(Some(now)) } else { None };
        has_changed
    }

    /// Whether a failure that the application has reported is still in effect.
    pub(super) fn has_reported_failure(&self) -> bool {
        self.state.is_failing && self.expires_at.is_some()
    }

    /// The error of a `ttl` check whose last report has expired. [`Self::record`] and [`Self::forget_report`] follow.
    pub(super) fn expiry_error(&self, now: Instant) -> Option<String> {
        let ttl = GoDuration::from(self.ttl()?);
        (self.expires_at? <= now).then(|| format!("no report within {ttl}"))
    }

    pub(super) fn forget_report(&mut self) {
        self.expires_at = None;
    }

    fn removal_at(&self) -> Option<Instant> {
        Some(self.failing_since? + self.check.remove_after?)
    }
}
