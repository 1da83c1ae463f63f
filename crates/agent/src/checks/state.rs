//! Whether a check of the node or of a service fails, and how its results change that.

use std::fmt::Display;

use super::Check;
use super::outcome::{Outcome, Status};
use crate::model::service::{CheckResult, NO_RESULT};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) is_failing: bool,
    is_warning: bool,
    pub(crate) has_result: bool,
    /// Number of results in a row that contradict `is_failing`.
    streak: u32,
    /// The last error of a failing check, or else the output of the last outcome, for all members.
    error: String,
}

impl State {
    pub(crate) fn without_result(is_failing: bool) -> Self {
        Self { has_result: false, ..Self::reported(is_failing.then_some(NO_RESULT)) }
    }

    /// The state after a result that decides alone.
    pub(crate) fn reported(error: Option<&str>) -> Self {
        Self {
            is_failing: error.is_some(),
            is_warning: false,
            has_result: true,
            streak: 0,
            error: error.unwrap_or_default().into(),
        }
    }

    /// The state after an outcome that decides alone.
    pub(crate) fn of(outcome: &Outcome) -> Self {
        Self {
            is_failing: outcome.status == Status::Critical,
            is_warning: outcome.status == Status::Warning,
            ..Self::reported(Some(&outcome.output))
        }
    }

    /// The state before the first attempt.
    pub(crate) fn initial(status: Status) -> Self {
        Self { is_warning: status == Status::Warning, ..Self::without_result(status == Status::Critical) }
    }

    pub(crate) fn status(&self) -> Status {
        if self.is_failing {
            Status::Critical
        } else if self.is_warning {
            Status::Warning
        } else {
            Status::Passing
        }
    }

    /// The argument of [`Self::of`].
    pub(crate) fn outcome(&self) -> Outcome {
        Outcome::new(self.status(), &self.error)
    }

    /// Like [`Self::record`], but a warning and the output of a success count too.
    pub(crate) fn record_outcome(&mut self, check: &Check, outcome: &Outcome) -> bool {
        let before = self.status();
        let error = if outcome.status == Status::Critical { Some(outcome.output.as_str()) } else { None };

        let decides = self.record(check, error);
        if error.is_none() && !self.is_failing {
            *self = Self::of(outcome);
        }
        decides || self.status() != before
    }

    /// Records the result of an attempt. Returns whether it is the first one or changes `is_failing`.
    pub(crate) fn record(&mut self, check: &Check, error: Option<&str>) -> bool {
        let has_failed = error.is_some();
        self.streak = if has_failed == self.is_failing { 0 } else { self.streak + 1 };

        let streak_needed = if has_failed { check.falls } else { check.rises };
        let decides = !self.has_result || self.streak >= streak_needed;
        if decides || (has_failed && self.is_failing) {
            *self = Self::reported(error);
        }
        decides
    }

    /// False while the check fails only for lack of a result.
    pub(crate) fn is_decided(&self) -> bool {
        self.has_result || !self.is_failing
    }

    pub(crate) fn result(&self, name: &str) -> CheckResult {
        CheckResult {
            name: name.into(),
            is_failing: self.is_failing,
            error: self.error.clone(),
            is_warning: self.is_warning,
            details: None,
        }
    }
}

/// Logs a result of a check. `has_changed` is true for the first one, and for one that changes the status.
pub(crate) fn log_result(check: impl Display, result: &Result<(), String>, has_changed: bool) {
    match result {
        Ok(()) if has_changed => log::info!(target: "agent", "{check} is passing"),
        Ok(()) => {}
        Err(reason) if has_changed => log::warn!(target: "agent", "{check} is failing: {reason}"),
        Err(reason) => log::debug!(target: "agent", "an attempt of {check} failed: {reason}"),
    }
}
