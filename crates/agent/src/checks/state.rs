//! Whether a check of the node or of a service fails, and how its results change that.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use super::Check;
use super::outcome::Outcome;
use crate::model::service::{CheckResult, CheckStatus, NO_RESULT};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    status: CheckStatus,
    has_result: bool,
    /// Number of results in a row that contradict [`Self::is_failing`].
    streak: u32,
    /// The last error of a failing check, or else the output of the last outcome, for all members.
    error: String,
}

/// A [`State`] as it passes to another version of the agent.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct HandedState {
    is_failing: bool,
    is_warning: bool,
    has_result: bool,
    streak: u32,
    error: String,
}

impl State {
    pub(crate) fn without_result(is_failing: bool) -> Self {
        Self::initial(if is_failing { CheckStatus::Failing } else { CheckStatus::Passing })
    }

    /// The state before the first attempt.
    pub(crate) fn initial(status: CheckStatus) -> Self {
        let error = if status == CheckStatus::Failing { NO_RESULT } else { "" };
        Self { status, has_result: false, streak: 0, error: error.to_owned() }
    }

    /// The state after an outcome that decides alone.
    pub(crate) fn of(outcome: &Outcome) -> Self {
        Self { status: outcome.status, has_result: true, streak: 0, error: outcome.output.clone() }
    }

    pub(crate) fn status(&self) -> CheckStatus {
        self.status
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.status == CheckStatus::Failing
    }

    /// The argument of [`Self::of`].
    pub(crate) fn outcome(&self) -> Outcome {
        Outcome::new(self.status(), &self.error)
    }

    /// Like [`Self::record`], but a warning and the output of a success count too.
    pub(crate) fn record_outcome(&mut self, check: &Check, outcome: &Outcome) -> bool {
        let before = self.status();
        let error = if outcome.status == CheckStatus::Failing { Some(outcome.output.as_str()) } else { None };

        let decides = self.record(check, error);
        if error.is_none() && !self.is_failing() {
            *self = Self::of(outcome);
        }
        decides || self.status() != before
    }

    /// Records the result of an attempt. Returns whether it is the first one or changes [`Self::is_failing`].
    pub(crate) fn record(&mut self, check: &Check, error: Option<&str>) -> bool {
        let has_failed = error.is_some();
        self.streak = if has_failed == self.is_failing() { 0 } else { self.streak + 1 };

        let streak_needed = if has_failed { check.falls } else { check.rises };
        let decides = !self.has_result || self.streak >= streak_needed;
        if decides || (has_failed && self.is_failing()) {
            let status = if has_failed { CheckStatus::Failing } else { CheckStatus::Passing };
            *self = Self::of(&Outcome::new(status, error.unwrap_or_default()));
        }
        decides
    }

    /// False while the check fails only for lack of a result.
    pub(crate) fn is_decided(&self) -> bool {
        self.has_result || !self.is_failing()
    }

    pub(crate) fn result(&self, name: &str) -> CheckResult {
        CheckResult {
            name: name.into(),
            is_failing: self.is_failing(),
            error: self.error.clone(),
            is_warning: self.status == CheckStatus::Warning,
            details: None,
        }
    }
}

impl From<&State> for HandedState {
    fn from(state: &State) -> Self {
        Self {
            is_failing: state.is_failing(),
            is_warning: state.status == CheckStatus::Warning,
            has_result: state.has_result,
            streak: state.streak,
            error: state.error.clone(),
        }
    }
}

impl From<&HandedState> for State {
    fn from(handed: &HandedState) -> Self {
        let status = match (handed.is_failing, handed.is_warning) {
            (true, _) => CheckStatus::Failing,
            (false, true) => CheckStatus::Warning,
            (false, false) => CheckStatus::Passing,
        };
        Self { status, has_result: handed.has_result, streak: handed.streak, error: handed.error.clone() }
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
