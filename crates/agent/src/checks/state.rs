//! Whether a check of the node or of a service fails, and how its results change that.

use std::fmt::Display;

use super::Check;
use crate::model::service::CheckResult;

/// The error of a check that fails because its first attempt has not ended.
const NO_RESULT: &str = "no result yet";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) is_failing: bool,
    pub(crate) has_result: bool,
    /// Number of results in a row that contradict `is_failing`.
    streak: u32,
    /// The last error of a failing check, for all members. Empty while it passes.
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
            has_result: true,
            streak: 0,
            error: error.unwrap_or_default().into(),
        }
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
            ..CheckResult::default()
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
