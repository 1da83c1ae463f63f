//! One check of the node or of a service, with its state and its deadlines.

use std::fmt::Arguments;
use std::time::Duration;

use serfdom_proto::swim::Instant;
use serfdom_proto::text::go_duration;

use crate::check::service::{Kind, OnRegistration, ServiceCheck, public_line};
use crate::check::state::State;
use crate::check::{Check, Outcome, Redirect};
use crate::local::handover::HandedCheck;
use crate::service::suspicion::Suspicion;
use crate::service::{CheckResult, CheckStatus, NO_RESULT};

pub(super) struct RunningCheck {
    pub(super) check: ServiceCheck,
    pub(super) state: State,
    /// Whether it comes from the setting `checks`, so that the tag `failing` names it while it fails.
    pub(super) sets_tag: bool,
    /// With `sets_tag`, the latest error, including the output of the command. Only this node shows it.
    pub(super) private_error: Option<String>,
    /// When the last report of a `ttl` check expires. `None` if it has expired.
    expires_at: Option<Instant>,
    /// When `remove_after` runs out, and the service is removed. `None` while the check passes.
    removal_at: Option<Instant>,
    /// When the next attempt is due. `None` before the first result.
    pub(super) next_attempt: Option<Instant>,
    /// Whether the caller has been asked to start making its attempts.
    pub(super) is_started: bool,
    /// For an alias of a service on this node, the suspicion of that service.
    pub(super) inherited: Option<Box<Suspicion>>,
    /// The text of [`Redirect::Away`], if the last attempt has had that.
    pub(super) redirected_to: Option<String>,
}

impl RunningCheck {
    /// `is_failing` is the state before the first result, unless the check sets a `first_status`.
    pub(super) fn new(check: ServiceCheck, is_failing: bool, now: Instant) -> Self {
        let state = match check.kind {
            Kind::Attempts { first_status: None, .. } => State::without_result(is_failing),
            Kind::Attempts { first_status: Some(status), .. } => State::initial(status),
            Kind::Reports { first_status, .. } => State::of(&Outcome::new(first_status, "")),
            // An alias counts as having a result. The agent's start must not wait for one, because the status
            // of another node arrives only after the join.
            Kind::Alias { .. } => State::of(&Outcome::new(CheckStatus::Failing, NO_RESULT)),
        };

        let mut running = Self {
            check,
            state,
            sets_tag: false,
            private_error: None,
            expires_at: None,
            removal_at: None,
            next_attempt: None,
            is_started: false,
            inherited: None,
            redirected_to: None,
        };
        running.restart_clocks(now);
        running
    }

    /// A check of the setting `checks`.
    pub(super) fn setting_tag(check: Check, is_failing: bool, now: Instant) -> Self {
        let check = ServiceCheck {
            name: check.name.clone(),
            kind: Kind::Attempts { check: Box::new(check), first_status: None },
            remove_after: None,
            output_max: None,
            details: None,
        };
        Self { sets_tag: true, ..Self::new(check, is_failing, now) }
    }

    pub(super) fn with_report(mut self, report: Option<State>, now: Instant) -> Self {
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
        let mut result =
            CheckResult { details: self.check.details.clone(), ..self.state.result(&self.check.name) };
        if self.inherited.is_some() && !result.is_failing {
            (result.suspicion, result.error) =
                (self.inherited.clone(), "the aliased service is suspect".to_owned());
        }
        result
    }

    pub(super) fn ttl(&self) -> Option<Duration> {
        match self.check.kind {
            Kind::Reports { ttl, .. } => Some(ttl),
            Kind::Attempts { .. } | Kind::Alias { .. } => None,
        }
    }

    /// Restarts the `ttl` of a check that doesn't fail, or the `remove_after` of one that does.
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
            // Ignore `first_status`: it was true at the registration, but the service may have died since.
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

    pub(super) fn handover(&self, now: Instant) -> HandedCheck {
        HandedCheck {
            state: self.state.clone(),
            next_attempt_in: self.next_attempt.map(|time| time.since(now)),
            expires_in: self.expires_at.map(|time| time.since(now)),
            failing_for: self.removal_from(now).zip(self.removal_at).map(|(whole, rest)| whole.since(rest)),
        }
    }

    /// Takes the state and the deadlines from a handover. A deadline that the handover lacks starts anew.
    pub(super) fn take_over(&mut self, handed: &HandedCheck, now: Instant) {
        self.state = handed.state.clone();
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
    pub(super) fn record(&mut self, outcome: &Outcome, title: Arguments<'_>, now: Instant) -> bool {
        if self.sets_tag && outcome.status == CheckStatus::Failing {
            self.private_error = Some(outcome.output.clone());
        }
        self.redirected_to = match &outcome.redirect {
            Some(Redirect::Away(target)) => Some(public_line(target)),
            Some(Redirect::Within) | None => None,
        };
        let outcome = Outcome { output: self.public_error(&outcome.output), ..outcome.clone() };

        let has_changed = match &self.check.kind {
            Kind::Attempts { check, .. } => {
                if !outcome.is_extra {
                    self.next_attempt = Some(now + check.every);
                }
                self.state.record_outcome(check, &outcome, title, now)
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

    /// The error of a `ttl` check whose last report has expired. The caller then calls [`Self::record`] and
    /// [`Self::forget_report`].
    pub(super) fn expiry_error(&self, now: Instant) -> Option<String> {
        let ttl = go_duration(self.ttl()?);
        (self.expires_at? <= now).then(|| format!("no report within {ttl}"))
    }

    /// Lets a `ttl` check fail until its next report.
    pub(super) fn await_report(&mut self, now: Instant) {
        self.state = State::of(&Outcome::new(CheckStatus::Failing, NO_RESULT));
        self.restart_clocks(now);
    }

    pub(super) fn forget_report(&mut self) {
        self.expires_at = None;
    }

    /// The earliest time at which its report expires, or its service is removed.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.expires_at.into_iter().chain(self.removal_at).min()
    }

    /// Whether it has failed for its `remove_after`.
    pub(super) fn removes_service(&self, now: Instant) -> bool {
        self.removal_at.is_some_and(|time| time <= now)
    }

    fn public_error(&self, error: &str) -> String {
        match self.check.attempts() {
            Some(check) if self.sets_tag => check.test.without_output(error).to_owned(),
            _ => self.check.public_error(error),
        }
    }

    fn removal_from(&self, failure: Instant) -> Option<Instant> {
        Some(failure + self.check.remove_after?)
    }
}

pub(super) fn any_fails(checks: &[RunningCheck]) -> bool {
    checks.iter().any(|running| running.state.is_failing())
}
