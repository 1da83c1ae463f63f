//! When the attempts of a passing check make it suspect, and when that ends.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_proto::swim::Instant;

use super::Outcome;
use crate::service::suspicion::{Suspicion, Symptom};

/// The pause after a failed attempt. The next one confirms an error, or clears the suspicion.
pub(super) const REPEAT_PAUSE: Duration = Duration::from_millis(500);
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
    /// Present while the attempts fail. It is true if the first of them had an excuse.
    is_excused: Option<bool>,
    #[serde(skip)]
    passing_since: Option<Instant>,
}

impl Doubt {
    /// With an excuse, no suspicion begins until an attempt has succeeded again.
    pub(super) fn record_failure(&mut self, outcome: &Outcome, has_excuse: bool, now: Instant) {
        let is_first = self.is_excused.is_none();
        let is_excused = *self.is_excused.get_or_insert(has_excuse);
        if is_first {
            self.end_probation(now);
        }

        // Timeouts neither begin nor prolong a probation, or idle servers would wait outside while an overload goes on.
        let Suspicion { symptom, closed_ports } = &outcome.evidence;
        let is_strike = *symptom != Symptom::Timeout;
        self.passing_since.take_if(|_| is_strike);

        if let Some(suspicion) = &mut self.suspicion {
            suspicion.symptom = Symptom::Errors.min(*symptom);
            // A server that has opened its port again may not be ready, so only a success clears that.
            suspicion.closed_ports.extend(closed_ports);
            suspicion.closed_ports.sort_unstable();
            suspicion.closed_ports.dedup();
        } else if !is_excused && (!is_first || *symptom != Symptom::Errors) {
            (self.strikes, self.onset) = (self.strikes + u32::from(is_strike), *symptom);
            self.suspicion = Some(outcome.evidence.clone());
            let prefix = if self.is_on_probation() { CRASH_LOOP } else { "" };
            self.error = format!("{prefix}{}", outcome.output);
        }
    }

    pub(super) fn record_success(&mut self, now: Instant) {
        self.is_excused = None;
        self.passing_since.get_or_insert(now);
        self.end_probation(now);

        let symptom = if self.onset == Symptom::Refused { Symptom::Recovering } else { Symptom::Flaky };
        self.suspicion = self.is_on_probation().then(|| Suspicion { symptom, closed_ports: Vec::new() });
    }

    /// When to make an extra attempt, after one that has ended at this time.
    pub(super) fn next_attempt(&self, last: Instant) -> Option<Instant> {
        match self.passing_since.filter(|_| self.is_excused.is_none()) {
            Some(since) => self.is_on_probation().then(|| since + PROBATION),
            None => (self.is_excused.is_some() || self.is_on_probation()).then(|| last + REPEAT_PAUSE),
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
