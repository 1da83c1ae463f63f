//! One service of this node, with its drain, its weight and the states of its checks. The time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom_proto::swim::Instant;
use serfdom_proto::text::go_duration;
use serfdom_proto::trees::CollectTree;

use crate::check::service::{Kind, OnRegistration, Origin, ServiceCheck, public_line, public_reason};
use crate::check::state::State;
use crate::check::{Check, Outcome};
use crate::definition::Definition;
use crate::local::error::InvalidChange;
use crate::local::handover::{HandedCheck, HandedService};
use crate::local::stored::StoredService;
use crate::service::{CheckResult, CheckStatus, NO_RESULT, Service};

pub(super) struct Entry {
    pub(super) definition: Definition,
    pub(super) is_drained: bool,
    /// Empty if the service is not drained, or no client has given a reason.
    pub(super) drain_reason: String,
    /// The weight that an operator has set in place of that of the definition.
    pub(super) weight: Option<u16>,
    /// In the order of the definition.
    pub(super) checks: Vec<RunningCheck>,
}

pub(super) struct RunningCheck {
    pub(super) check: ServiceCheck,
    pub(super) state: State,
    /// When the last report of a `ttl` check expires. `None` if it has expired.
    expires_at: Option<Instant>,
    /// When the check has failed for its `remove_after`. `None` while it passes.
    removal_at: Option<Instant>,
    /// When the next attempt is due. `None` before the first result.
    pub(super) next_attempt: Option<Instant>,
    /// Whether its attempts are requested.
    is_started: bool,
}

impl Entry {
    /// Creates an entry that takes over the drain, the weight and the states of the checks from the one with the same ID.
    pub(super) fn new(definition: Definition, previous: Option<Self>, now: Instant) -> Self {
        let is_drained = previous.as_ref().is_some_and(|previous| previous.is_drained);
        let drain_reason =
            previous.as_ref().map(|previous| previous.drain_reason.clone()).unwrap_or_default();
        let weight = previous.as_ref().and_then(|previous| previous.weight);

        let reported = previous.iter().flat_map(|previous| &previous.checks).filter(|it| it.keeps_report());
        let mut reports: BTreeMap<_, _> =
            reported.map(|it| (it.check.name.clone(), it.state.clone())).collect_tree();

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
        Self { definition, is_drained, drain_reason, weight, checks }
    }

    pub(super) fn is_registered(&self) -> bool {
        self.definition.origin == Origin::Client
    }

    pub(super) fn counts_as_drained(&self) -> bool {
        self.is_drained || self.weight == Some(0)
    }

    pub(super) fn is_failing(&self) -> bool {
        self.checks.iter().any(|running| running.state.is_failing())
    }

    /// The checks that make attempts.
    pub(super) fn attempts(&self) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter_map(|running| running.check.attempts())
    }

    /// Returns the checks whose attempts must begin. Those that it has taken over continue.
    pub(super) fn start_attempts(&mut self) -> Vec<&Check> {
        let mut started = Vec::new();
        for running in self.checks.iter_mut().filter(|running| !running.is_started) {
            running.is_started = true;
            started.extend(running.check.attempts());
        }
        started
    }

    /// The service as other members see it.
    pub(super) fn announced(&self) -> Service {
        let checks = self.checks.iter().map(RunningCheck::result).collect();
        let mut service = Service { is_drained: self.is_drained, checks, ..self.definition.service.clone() };

        if !self.drain_reason.is_empty() {
            service.details.get_or_insert_default().drain_reason.clone_from(&self.drain_reason);
        }
        if let Some(weight) = self.weight {
            service.override_weight(weight);
        }
        service
    }

    /// What must survive a restart.
    pub(super) fn stored(&self) -> StoredService {
        let mut stored = StoredService::default();
        stored.set_definition(&self.definition);
        stored.weight = self.weight;
        stored.is_drained = self.is_drained;
        stored.drain_reason.clone_from(&self.drain_reason);

        for running in self.checks.iter().filter(|running| running.ttl().is_some()) {
            let (name, outcome) = (running.check.name.clone(), running.state.outcome());
            if outcome.status != CheckStatus::Passing || running.keeps_report() {
                stored.reports.insert(name, outcome);
            }
        }
        stored
    }

    /// Takes the drain, the weight and the reports from the last run.
    pub(super) fn restore(&mut self, stored: &StoredService) {
        self.weight = stored.weight;
        if stored.is_drained {
            self.is_drained = true;
            self.drain_reason = public_reason(&stored.drain_reason);
        }

        for running in self.checks.iter_mut().filter(|running| running.ttl().is_some()) {
            let name = running.check.name.as_str();
            let renamed = self.definition.renamed_checks.iter().find(|(_, current)| *current == name);
            let former = renamed.and_then(|(former, _)| stored.reports.get(former));
            if let Some(outcome) = stored.reports.get(name).or(former) {
                running.state = State::of(&Outcome::new(outcome.status, public_line(&outcome.output)));
            }
        }
    }

    pub(super) fn handover(&self, now: Instant) -> HandedService {
        let mut handed = HandedService::of(&self.definition);
        handed.weight = self.weight;
        handed.is_drained = self.is_drained;
        handed.drain_reason.clone_from(&self.drain_reason);

        for running in &self.checks {
            handed.checks.insert(running.check.name.clone(), running.handover(now));
        }
        handed
    }

    /// The entry that the last agent had for this definition. No attempt of it is requested yet.
    pub(super) fn from_handover(definition: Definition, handed: &HandedService, now: Instant) -> Self {
        let mut entry = Self::new(definition, None, now);
        entry.weight = handed.weight;
        entry.is_drained = handed.is_drained;
        entry.drain_reason.clone_from(&handed.drain_reason);

        for running in &mut entry.checks {
            if let Some(check) = handed.checks.get(&running.check.name) {
                running.take_over(check, now);
            }
        }
        entry
    }

    /// The positions of the checks that a report is for: the one with this name, or all that have a `ttl`.
    pub(super) fn reported_checks(&self, name: Option<&str>) -> Result<Vec<usize>, InvalidChange> {
        let name_at = |index: usize| self.checks[index].check.name.as_str();
        let id = self.definition.id();

        let all: Vec<usize> =
            (0..self.checks.len()).filter(|&index| self.checks[index].ttl().is_some()).collect();
        if all.is_empty() {
            return Err(InvalidChange::NoTtlCheck(id.to_owned()));
        }
        let Some(name) = name else { return Ok(all) };

        match all.iter().find(|&&index| name_at(index) == name) {
            Some(&index) => Ok(vec![index]),
            None => {
                let known = all.iter().map(|&index| name_at(index).to_owned()).collect();
                Err(InvalidChange::UnknownTtlCheck { id: id.to_owned(), name: name.to_owned(), known })
            }
        }
    }

    /// The earliest time at which a report expires, or the service is removed.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.checks.iter().flat_map(|running| [running.expires_at, running.removal_at]).flatten().min()
    }

    /// The check that has failed for its `remove_after`.
    pub(super) fn cause_of_removal(&self, now: Instant) -> Option<&ServiceCheck> {
        let is_due = |running: &&RunningCheck| running.removal_at.is_some_and(|time| time <= now);
        self.checks.iter().find(is_due).map(|running| &running.check)
    }
}

impl RunningCheck {
    /// `is_failing` is the state of a check without a first status.
    fn new(check: ServiceCheck, is_failing: bool, now: Instant) -> Self {
        let state = match check.kind {
            Kind::Attempts { first_status: None, .. } => State::without_result(is_failing),
            Kind::Attempts { first_status: Some(status), .. } => State::initial(status),
            Kind::Reports { first_status, .. } => State::of(&Outcome::new(first_status, "")),
            // A start must not wait for it: the status of another node arrives only after the join.
            Kind::Alias { .. } => State::of(&Outcome::new(CheckStatus::Failing, NO_RESULT)),
        };

        let mut running =
            Self { check, state, expires_at: None, removal_at: None, next_attempt: None, is_started: false };
        running.restart_clocks(now);
        running
    }

    fn with_report(mut self, report: Option<State>, now: Instant) -> Self {
        if let Some(state) = report
            && self.keeps_report()
        {
            self.state = state;
            self.restart_clocks(now);
        }
        self
    }

    pub(super) fn keeps_report(&self) -> bool {
        matches!(self.check.kind, Kind::Reports { on_registration: OnRegistration::KeepsReport, .. })
    }

    /// Whether a registration counts as a report of success. It does not withdraw a failure that is still in effect.
    pub(super) fn passes_at_registration(&self) -> bool {
        let has_reported_failure = self.state.is_failing() && self.expires_at.is_some();
        let passes = matches!(self.check.kind, Kind::Reports { on_registration: OnRegistration::Passes, .. });
        passes && !has_reported_failure
    }

    pub(super) fn is_alias(&self) -> bool {
        matches!(self.check.kind, Kind::Alias { .. })
    }

    pub(super) fn result(&self) -> CheckResult {
        CheckResult { details: self.check.details.clone(), ..self.state.result(&self.check.name) }
    }

    pub(super) fn ttl(&self) -> Option<Duration> {
        match self.check.kind {
            Kind::Reports { ttl, .. } => Some(ttl),
            Kind::Attempts { .. } | Kind::Alias { .. } => None,
        }
    }

    /// Grants the whole `ttl` and `remove_after` from now on.
    fn restart_clocks(&mut self, now: Instant) {
        if self.state.is_failing() {
            self.expires_at = None;
            self.removal_at = self.removal_from(now);
        } else {
            self.expires_at = self.ttl().map(|ttl| now + ttl);
            self.removal_at = None;
        }
    }

    /// Moves the deadlines, for a time in which no report could arrive.
    pub(super) fn delay_clocks(&mut self, delay: Duration) {
        self.expires_at = self.expires_at.map(|time| time + delay);
        self.removal_at = self.removal_at.map(|time| time + delay);
    }

    /// Prepares a start without a handover. `report_age` is the time since the last report, if it is stored.
    pub(super) fn resume(&mut self, report_age: Option<Duration>, now: Instant) {
        if self.is_alias() {
            return;
        }
        let Some(ttl) = self.ttl() else {
            // The first status was true at the registration, and the service may have died since.
            self.state = State::without_result(true);
            self.restart_clocks(now);
            return;
        };

        let rest = ttl.saturating_sub(report_age.unwrap_or_default());
        if rest.is_zero() && !self.state.is_failing() {
            let error = format!("no report within {} before the start of the agent", go_duration(ttl));
            self.state = State::of(&Outcome::new(CheckStatus::Failing, error));
        }

        self.restart_clocks(now);
        if !self.state.is_failing() {
            self.expires_at = Some(now + rest);
        }
    }

    fn handover(&self, now: Instant) -> HandedCheck {
        HandedCheck {
            state: (&self.state).into(),
            next_attempt_in: self.next_attempt.map(|time| time.since(now)),
            expires_in: self.expires_at.map(|time| time.since(now)),
            failing_for: self.removal_from(now).zip(self.removal_at).map(|(whole, rest)| whole.since(rest)),
        }
    }

    /// A clock that the handover lacks starts anew.
    fn take_over(&mut self, handed: &HandedCheck, now: Instant) {
        self.state = State::from(&handed.state);
        self.restart_clocks(now);

        if let (Some(time), Some(check)) = (handed.next_attempt_in, self.check.attempts()) {
            self.next_attempt = Some(now + time.min(check.every));
        }
        if let (Some(time), Some(ttl)) = (handed.expires_in, self.ttl()) {
            self.expires_at = Some(now + time.min(ttl));
        }
        if let Some(time) = handed.failing_for {
            self.removal_at = self.removal_from(now).map(|whole| whole - time);
        }
    }

    /// Records the result of an attempt, or a report. Returns whether it is the first one or changes the status.
    pub(super) fn record(&mut self, outcome: &Outcome, now: Instant) -> bool {
        let outcome = Outcome::new(outcome.status, self.check.public_error(&outcome.output));

        let has_changed = match &self.check.kind {
            Kind::Attempts { check, .. } => {
                self.next_attempt = Some(now + check.every);
                self.state.record_outcome(check, &outcome)
            }
            Kind::Reports { .. } | Kind::Alias { .. } => {
                let before = self.result();
                let is_first = self.is_alias() && before.is_pending();
                self.state = State::of(&outcome);
                self.expires_at = self.ttl().map(|ttl| now + ttl);
                is_first || outcome.status != before.status()
            }
        };

        self.removal_at =
            if self.state.is_failing() { self.removal_at.or_else(|| self.removal_from(now)) } else { None };
        has_changed
    }

    /// The error of a `ttl` check whose last report has expired. [`Self::record`] and [`Self::forget_report`] follow.
    pub(super) fn expiry_error(&self, now: Instant) -> Option<String> {
        let ttl = go_duration(self.ttl()?);
        (self.expires_at? <= now).then(|| format!("no report within {ttl}"))
    }

    pub(super) fn forget_report(&mut self) {
        self.expires_at = None;
    }

    fn removal_from(&self, failure: Instant) -> Option<Instant> {
        Some(failure + self.check.remove_after?)
    }
}
