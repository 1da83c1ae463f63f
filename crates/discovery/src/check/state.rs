//! Whether a check of the node or of a service fails, and how its results change that.

use std::fmt::Display;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_proto::swim::Instant;

use super::doubt::Doubt;
use super::{Check, Outcome, Standing};
use crate::service::{CheckResult, CheckStatus, NO_RESULT};

/// The pause between the successes that end a failure, unless they keep the interval.
const RISE_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    status: CheckStatus,
    has_result: bool,
    /// Number of results in a row that contradict [`Self::is_failing`].
    streak: u32,
    /// Number of results in a row that agree with [`Self::is_failing`] again, after too short a `streak`.
    return_streak: u32,
    /// The text for all members: the last error of a failing check, or else the last outcome's output.
    error: String,
    doubt: Doubt,
    last_attempt: Instant,
}

/// A [`State`] as it is handed over at a restart, possibly to another version of the agent.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct HandedState {
    is_failing: bool,
    is_warning: bool,
    has_result: bool,
    streak: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    return_streak: Option<NonZeroU32>,
    error: String,
    doubt: Doubt,
}

impl State {
    pub(crate) fn without_result(is_failing: bool) -> Self {
        Self::initial(if is_failing { CheckStatus::Failing } else { CheckStatus::Passing })
    }

    /// The state before the first attempt.
    pub(crate) fn initial(status: CheckStatus) -> Self {
        let error = if status == CheckStatus::Failing { NO_RESULT } else { "" };
        Self { has_result: false, ..Self::of(&Outcome::new(status, error)) }
    }

    /// The state that one outcome sets at once, regardless of `falls` and `rises`.
    pub(crate) fn of(outcome: &Outcome) -> Self {
        Self {
            status: outcome.status,
            has_result: true,
            streak: 0,
            return_streak: 0,
            error: outcome.output.clone(),
            doubt: Doubt::default(),
            last_attempt: Instant::ZERO,
        }
    }

    pub(crate) fn status(&self) -> CheckStatus {
        self.status
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.status == CheckStatus::Failing
    }

    /// The status and its text, from which [`Self::of`] can rebuild the state.
    pub(crate) fn outcome(&self) -> Outcome {
        Outcome::new(self.status(), &self.error)
    }

    pub(crate) fn standing(&self, check: &Check) -> Standing {
        let extra_attempt = match self.is_failing() {
            true => (self.streak > 0 && !check.rises_slowly()).then(|| self.last_attempt + RISE_PAUSE),
            false => self.doubt.next_attempt(self.last_attempt),
        };
        Standing { is_failing: self.is_failing(), extra_attempt }
    }

    /// Records the outcome of an attempt. Returns whether it is the first one or changes the status.
    ///
    /// A failure that may have begun before `excused_until` raises no suspicion.
    pub(crate) fn record_outcome(
        &mut self,
        check: &Check,
        outcome: &Outcome,
        excused_until: Instant,
        now: Instant,
    ) -> bool {
        let (before, is_first) = (self.status, !self.has_result);
        let has_failed = outcome.status == CheckStatus::Failing;

        // The port watch reports a failure at once. One that a regular attempt finds may be as old as the last attempt.
        let onset = if outcome.is_extra { now } else { self.last_attempt };
        self.last_attempt = now;
        if !check.has_suspicions() {
            self.doubt = Doubt::default();
        } else if has_failed {
            self.doubt.record_failure(outcome, onset < excused_until || self.is_failing(), now);
        } else {
            self.doubt.record_success(now);
        }
        if has_failed && outcome.is_extra && !self.is_failing() {
            return false;
        }

        let in_a_row = self.count(has_failed);
        if is_first || in_a_row >= if has_failed { check.falls } else { check.rises } {
            (self.status, self.has_result, self.streak, self.return_streak) = (outcome.status, true, 0, 0);
        } else if has_failed && check.warns.is_some_and(|warns| in_a_row >= warns) {
            (self.status, self.streak, self.return_streak) = (CheckStatus::Warning, in_a_row, 0);
        } else if outcome.status != self.status {
            return false;
        }
        self.error.clone_from(&outcome.output);
        is_first || self.status != before
    }

    /// Lets the next outcome set the status at once, as the first one does.
    pub(crate) fn forget_results(&mut self) {
        self.has_result = false;
    }

    /// Counts a result, and returns how many of its kind have come in a row. Returns `u32::MAX` for one that
    /// only confirms a settled state.
    fn count(&mut self, has_failed: bool) -> u32 {
        if has_failed != self.is_failing() {
            self.return_streak = 0;
            self.streak += 1;
            self.streak
        } else if self.streak > 0 || self.return_streak > 0 {
            self.streak = 0;
            self.return_streak += 1;
            self.return_streak
        } else {
            u32::MAX
        }
    }

    /// False while the check fails only for lack of a result.
    pub(crate) fn is_decided(&self) -> bool {
        self.has_result || !self.is_failing()
    }

    pub(crate) fn result(&self, name: &str) -> CheckResult {
        let is_suspect = self.doubt.suspicion.is_some() && !self.is_failing();
        CheckResult {
            name: name.into(),
            is_failing: self.is_failing(),
            error: if is_suspect { &self.doubt.error } else { &self.error }.clone(),
            suspicion: self.doubt.suspicion.clone().map(Box::new),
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
            return_streak: NonZeroU32::new(state.return_streak),
            error: state.error.clone(),
            doubt: state.doubt.clone(),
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
        Self {
            status,
            has_result: handed.has_result,
            streak: handed.streak,
            return_streak: handed.return_streak.map_or(0, NonZeroU32::get),
            error: handed.error.clone(),
            doubt: handed.doubt.clone(),
            last_attempt: Instant::ZERO,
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::formats::config;

    fn check(falls: u32) -> Check {
        config(&json!({"checks": [{"falls": falls, "rises": 2}]})).checks.remove(0)
    }

    #[test]
    fn first_result_decides_and_later_ones_need_a_streak() {
        let check = check(3);
        let mut state = State::without_result(true);
        let record = |result| {
            let status = if result == '-' { CheckStatus::Failing } else { CheckStatus::Passing };
            state.record_outcome(&check, &Outcome::new(status, ""), Instant::ZERO, Instant::ZERO);
            if state.is_failing() { '-' } else { '+' }
        };
        assert_eq!("+--+---+-++".chars().map(record).collect::<String>(), "++++++----+");
    }

    #[test]
    fn failures_warn_before_they_decide_also_across_handovers() {
        let check = Check { warns: Some(2), ..check(4) };
        for (results, wanted) in
            [("+-----++", "++ww---+"), ("+--+-++", "++wwww+"), ("--+----", "----ww-"), ("+w+-ww", "+w+++w")]
        {
            let signs =
                [('+', CheckStatus::Passing), ('w', CheckStatus::Warning), ('-', CheckStatus::Failing)];
            let mut state = State::without_result(true);
            let record = |result| {
                let (_, status) = signs.into_iter().find(|(sign, _)| *sign == result).expect("a sign");
                state.record_outcome(&check, &Outcome::new(status, ""), Instant::ZERO, Instant::ZERO);
                state = State::from(&HandedState::from(&state));
                signs.into_iter().find(|(_, status)| *status == state.status()).expect("a status").0
            };
            assert_eq!(results.chars().map(record).collect::<String>(), wanted, "{results}");
        }
    }
}
