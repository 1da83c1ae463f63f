//! When the attempts of a passing check make it suspect, and when that ends.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_proto::swim::Instant;

use super::Outcome;
use super::commands::{Effect, GRACE, Onset};
use crate::service::suspicion::{Suspicion, Symptom};

/// The pause after a failed attempt. The next one confirms an error, or clears the suspicion.
pub(super) const REPEAT_PAUSE: Duration = Duration::from_millis(500);
/// That pause doubles up to this time while the application answers with errors. Its health page may be costly, or have
/// a rate limit that the regular attempts need.
const REPEAT_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A server that has timed out within this time and then answered again is slow, not hung. Taking it out at each timeout
/// would only move an overload from one server to the next.
const SLOW_TIME: Duration = Duration::from_secs(30);
/// After this many suspicions without [`PROBATION`] of health between them, the check must pass for that long.
/// Otherwise each start in a crash loop would reload every proxy in the cluster.
const STRIKES_MAX: u32 = 3;
const PROBATION: Duration = Duration::from_secs(30);
const CRASH_LOOP: &str =
    "it has failed repeatedly, as in a crash loop, so it must pass for 30s; the failure was: ";

/// It is handed over at a restart, after which a probation begins anew.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Doubt {
    pub(super) suspicion: Option<Suspicion>,
    /// The error with which the suspicion began. It stays, so that it wakes no reader in vain.
    pub(super) error: String,
    strikes: u32,
    /// The symptom with which the latest suspicion began.
    onset: Symptom,
    /// The pause before the next extra attempt. Present while the attempts fail.
    pause: Option<Duration>,
    /// Whether the first of those attempts had an excuse.
    is_excused: bool,
    /// Until when a failure has one, because a file's command may have restarted the application.
    #[serde(skip)]
    excused_until: Instant,
    /// The end of the grace after the latest command, harmless or not.
    #[serde(skip)]
    command_until: Instant,
    /// That of the latest failure which a command may have caused. Another failure must not wipe out that evidence.
    #[serde(skip)]
    latest_onset: Option<Onset>,
    #[serde(skip)]
    slow_until: Instant,
    #[serde(skip)]
    passing_since: Option<Instant>,
}

impl Doubt {
    /// See [`State::note_command`](super::state::State::note_command).
    pub(super) fn note_command(&mut self, effect: &mut Effect, now: Instant) {
        self.command_until = now + GRACE;
        if !effect.note_run(self.latest_onset.as_ref(), self.pause.is_none(), now) {
            self.excused_until = self.command_until;
        }
    }

    /// If the first failed attempt has an excuse or finds that the check `has_failed`, no suspicion begins until an attempt
    /// has succeeded again.
    pub(super) fn record_failure(&mut self, outcome: &Outcome, onset: Onset, has_failed: bool) {
        let (Suspicion { symptom, closed_ports }, now) = (&outcome.evidence, *onset.end());
        let (is_first, is_timeout) = (self.pause.is_none(), *symptom == Symptom::Timeout);
        // Timeouts neither begin nor prolong a probation, or idle servers would wait outside while an overload goes on.
        // Nor do restarts during a drain, which are meant.
        let is_strike = !is_timeout && !outcome.is_drained;

        if is_first {
            self.is_excused = has_failed || *onset.start() < self.excused_until;
            if is_strike && *onset.start() <= self.command_until {
                self.latest_onset = Some(onset);
            }
            self.end_probation(now);
        }
        self.passing_since.take_if(|_| is_strike);

        let is_slow = is_timeout && self.suspicion.is_none() && now < self.slow_until;
        if is_timeout {
            self.slow_until = now + SLOW_TIME;
        }
        self.pause = Some(match self.pause {
            // The application may still be at work on that attempt, and each further one would tie up another worker.
            _ if is_timeout => REPEAT_PAUSE_MAX,
            Some(pause) if *symptom == Symptom::Errors => REPEAT_PAUSE_MAX.min(2 * pause),
            _ => REPEAT_PAUSE,
        });

        if let Some(suspicion) = &mut self.suspicion {
            suspicion.symptom = Symptom::Errors.min(*symptom);
            // A server that has opened its port again may not be ready, so only a success clears that.
            suspicion.closed_ports.extend(closed_ports);
            suspicion.closed_ports.sort_unstable();
            suspicion.closed_ports.dedup();
        } else if !self.is_excused && !is_slow && (!is_first || *symptom != Symptom::Errors) {
            (self.strikes, self.onset) = (self.strikes + u32::from(is_strike), *symptom);
            self.suspicion = Some(outcome.evidence.clone());
            let prefix = if self.is_on_probation() { CRASH_LOOP } else { "" };
            self.error = format!("{prefix}{}", outcome.output);
        }
    }

    pub(super) fn record_success(&mut self, now: Instant) {
        self.pause = None;
        self.passing_since.get_or_insert(now);
        self.end_probation(now);

        let symptom = if self.onset == Symptom::Refused { Symptom::Recovering } else { Symptom::Flaky };
        self.suspicion = self.is_on_probation().then(|| Suspicion { symptom, closed_ports: Vec::new() });
    }

    /// When to make an extra attempt, after one that has ended at this time.
    pub(super) fn next_attempt(&self, last: Instant) -> Option<Instant> {
        match (self.pause, self.passing_since) {
            (Some(pause), _) => Some(last + pause),
            (None, Some(since)) => self.is_on_probation().then(|| since + PROBATION),
            (None, None) => self.is_on_probation().then(|| last + REPEAT_PAUSE),
        }
    }

    fn is_on_probation(&self) -> bool {
        self.strikes >= STRIKES_MAX
    }

    fn end_probation(&mut self, now: Instant) {
        if self.passing_since.is_some_and(|since| now >= since + PROBATION) {
            (self.strikes, self.suspicion) = (0, None);
        }
    }
}
