//! Whether a check of the node or of a service fails, and how its results change that.

use std::fmt::Arguments;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_proto::swim::Instant;

use super::commands::{Effect, Excuses};
use super::doubt::Doubt;
use super::{Check, Outcome, Standing};
use crate::service::{CheckResult, CheckStatus, NO_RESULT};

/// The pause between the successes that end a failure, unless they keep the interval.
const RISE_PAUSE: Duration = Duration::from_millis(100);

/// It is handed over at a restart, possibly to another version of the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct State {
    is_failing: bool,
    is_warning: bool,
    has_result: bool,
    /// Number of results in a row that contradict `is_failing`.
    streak: u32,
    /// Number of results in a row that agree with `is_failing` again, after too short a `streak`.
    return_streak: Option<NonZeroU32>,
    /// The text for all members: the last error of a failing check, or else the last outcome's output.
    error: String,
    doubt: Doubt,
    #[serde(skip)]
    excuses: Excuses,
    #[serde(skip)]
    last_attempt: Instant,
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
        let mut state = Self::default();
        state.settle(outcome);
        state
    }

    pub(crate) fn status(&self) -> CheckStatus {
        CheckStatus::of(self.is_failing, self.is_warning)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// The status and its text, from which [`Self::of`] can rebuild the state.
    pub(crate) fn outcome(&self) -> Outcome {
        Outcome::new(self.status(), &self.error)
    }

    pub(crate) fn standing(&self, check: &Check) -> Standing {
        let extra_attempt = match self.is_failing {
            true => (self.streak > 0 && !check.rises_slowly()).then(|| self.last_attempt + RISE_PAUSE),
            false => self.doubt.next_attempt(self.last_attempt, check.every),
        };
        Standing { is_failing: self.is_failing, extra_attempt }
    }

    /// Notes that a file's command runs, or has just ended. If the check has begun to fail during its last run, a
    /// failure that begins now raises no suspicion.
    pub(crate) fn note_command(&mut self, effect: &mut Effect, now: Instant) {
        self.excuses.note_command(effect, self.doubt.is_passing(), now);
    }

    /// Whether it has not failed, and neither has its last attempt.
    pub(crate) fn is_passing(&self) -> bool {
        !self.is_failing && self.doubt.is_passing()
    }

    /// Records the outcome of an attempt. Returns whether it is the first one or changes the status. `title` names the
    /// check in the log.
    pub(crate) fn record_outcome(
        &mut self,
        check: &Check,
        outcome: &Outcome,
        title: Arguments<'_>,
        now: Instant,
    ) -> bool {
        let (before, is_first) = (self.status(), !self.has_result);
        let has_failed = outcome.status == CheckStatus::Failing;

        if !check.has_suspicions() {
            self.doubt = Doubt::default();
        } else if has_failed {
            // The port watch reports a failure at once. One that a regular attempt finds may be as old as the last attempt.
            let onset = if outcome.is_extra { now } else { self.last_attempt }..=now;
            let has_excuse = self.doubt.is_passing() && self.excuses.note_failure(onset);
            self.doubt.record_failure(outcome, has_excuse || self.is_failing, title, now);
        } else {
            self.doubt.record_success(title, now);
        }
        self.last_attempt = now;
        if has_failed && outcome.is_extra && !self.is_failing {
            return false;
        }

        let in_a_row = self.count(has_failed);
        let needed = if has_failed { check.falls } else { check.rises };

        if is_first || in_a_row >= needed {
            self.settle(outcome);
        } else if has_failed && check.warns.is_some_and(|warns| in_a_row >= warns) {
            self.settle(&Outcome::new(CheckStatus::Warning, &outcome.output));
            self.streak = in_a_row;
        } else if outcome.status == before {
            self.error.clone_from(&outcome.output);
        }
        is_first || self.status() != before
    }

    /// Takes the status of an outcome, and begins to count anew.
    fn settle(&mut self, outcome: &Outcome) {
        self.is_failing = outcome.status == CheckStatus::Failing;
        self.is_warning = outcome.status == CheckStatus::Warning;
        self.has_result = true;
        self.error.clone_from(&outcome.output);
        (self.streak, self.return_streak) = (0, None);
    }

    /// Lets the next outcome set the status at once, as the first one does.
    pub(crate) fn forget_results(&mut self) {
        self.has_result = false;
    }

    /// Counts a result, and returns how many of its kind have come in a row. Returns `u32::MAX` for one that
    /// only confirms a settled state.
    fn count(&mut self, has_failed: bool) -> u32 {
        if has_failed != self.is_failing {
            self.return_streak = None;
            self.streak += 1;
            self.streak
        } else if self.streak > 0 || self.return_streak.is_some() {
            self.streak = 0;
            let longer = self.return_streak.map_or(NonZeroU32::MIN, |streak| streak.saturating_add(1));
            self.return_streak.insert(longer).get()
        } else {
            u32::MAX
        }
    }

    /// False while the check fails only for lack of a result.
    pub(crate) fn is_decided(&self) -> bool {
        self.has_result || !self.is_failing
    }

    pub(crate) fn result(&self, name: &str) -> CheckResult {
        let is_suspect = self.doubt.suspicion().is_some() && !self.is_failing;
        CheckResult {
            name: name.into(),
            is_failing: self.is_failing,
            error: if is_suspect { &self.doubt.error } else { &self.error }.clone(),
            suspicion: self.doubt.suspicion().cloned().map(Box::new),
            is_warning: self.is_warning,
            details: None,
        }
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
            state.record_outcome(&check, &Outcome::new(status, ""), format_args!("it"), Instant::ZERO);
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
                state.record_outcome(&check, &Outcome::new(status, ""), format_args!("it"), Instant::ZERO);
                state = serde_json::from_value(json!(state)).expect("its own format");
                signs.into_iter().find(|(_, status)| *status == state.status()).expect("a status").0
            };
            assert_eq!(results.chars().map(record).collect::<String>(), wanted, "{results}");
        }
    }
}
