//! When the attempts of a check make it suspect, and when that ends. This is also the only detector of crash loops.

use std::fmt::Arguments;
use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_proto::swim::Instant;

use super::Outcome;
use crate::service::suspicion::{Suspicion, Symptom};

/// The pause after a failed attempt. The next one confirms an error, or clears the suspicion.
pub(super) const REPEAT_PAUSE: Duration = Duration::from_millis(500);
/// Unless the port refuses, that pause doubles up to this fraction of the check's interval, or [`REPEAT_PAUSE_MAX`]. A
/// health page may be costly, or have a rate limit that the regular attempts need.
const INTERVAL_FRACTION: u32 = 5;
const REPEAT_PAUSE_MAX: Duration = Duration::from_secs(30);
/// After this many suspicions without [`PROBATION`] of health between them, the check must pass for that long.
/// Otherwise each start in a crash loop would reload every proxy in the cluster.
const STRIKES_MAX: u32 = 3;
const PROBATION: Duration = Duration::from_secs(30);
/// After this part of a probation, the check no longer names the ports that were closed. Otherwise the first server that
/// ends its probation would push out all others that have recovered just after it.
const CRASH_MEMORY: Duration = Duration::from_secs(15);
const CRASH_LOOP: &str =
    "it has failed repeatedly, as in a crash loop, so it must pass for 30s; the failure was: ";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(from = "Handed", into = "Handed")]
pub(super) struct Doubt {
    phase: Phase,
    /// The number of suspicions since the check last passed for [`PROBATION`], up to [`STRIKES_MAX`].
    strikes: u32,
    /// The error with which the suspicion began. It stays, so that it wakes no reader in vain.
    pub(super) error: String,
}

/// Each `pause` is the time until the next extra attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Passing {
        since: Instant,
    },
    /// One attempt has got an error, which may be chance.
    Unconfirmed,
    /// One attempt has timed out, which a healthy server can do too. It is suspect, but loses nothing else, and `since`
    /// is still the time since which it has passed.
    Slow {
        suspicion: Suspicion,
        since: Instant,
    },
    /// The attempts fail, but raise no suspicion until one has succeeded again.
    Excused {
        pause: Duration,
    },
    Suspect {
        suspicion: Suspicion,
        pause: Duration,
    },
    /// The attempts succeed again, but the suspicion stays.
    Probation {
        suspicion: Suspicion,
        since: Instant,
    },
}

/// What is handed over at a restart, possibly to another version. A probation then begins anew.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Handed {
    suspicion: Option<Suspicion>,
    error: String,
    strikes: u32,
    pause: Option<Duration>,
}

impl Doubt {
    pub(super) fn suspicion(&self) -> Option<&Suspicion> {
        match &self.phase {
            Phase::Slow { suspicion, .. }
            | Phase::Suspect { suspicion, .. }
            | Phase::Probation { suspicion, .. } => Some(suspicion),
            Phase::Passing { .. } | Phase::Unconfirmed | Phase::Excused { .. } => None,
        }
    }

    /// Whether the last attempt has succeeded.
    pub(super) fn is_passing(&self) -> bool {
        self.pause().is_none()
    }

    /// When to make an extra attempt, after one that has ended at this time. `every` is the check's interval.
    pub(super) fn next_attempt(&self, last: Instant, every: Duration) -> Option<Instant> {
        let longest = REPEAT_PAUSE.max(every / INTERVAL_FRACTION);
        match &self.phase {
            Phase::Probation { suspicion, since } if suspicion.crashed_ports.is_empty() => {
                Some(*since + PROBATION)
            }
            Phase::Probation { since, .. } => Some(*since + CRASH_MEMORY),
            _ => self.pause().map(|pause| last + pause.min(longest)),
        }
    }

    /// `has_excuse` only matters for the first failure after a success. `check` names the check in the log.
    pub(super) fn record_failure(
        &mut self,
        outcome: &Outcome,
        has_excuse: bool,
        check: Arguments<'_>,
        now: Instant,
    ) {
        self.forget_old_strikes(check, now);
        if outcome.is_drained {
            // Restarts during a drain are meant.
            self.strikes = 0;
        }

        let symptom = outcome.evidence.symptom;
        let pause = match self.pause() {
            Some(pause) if symptom != Symptom::Refused => REPEAT_PAUSE_MAX.min(2 * pause),
            _ => REPEAT_PAUSE,
        };
        // Only a lone timeout keeps its name.
        let mut suspicion = Suspicion { symptom: symptom.min(Symptom::Errors), ..outcome.evidence.clone() };

        self.phase = match (mem::take(&mut self.phase), symptom) {
            (Phase::Passing { .. }, _) if has_excuse => {
                log::debug!(target: "agent", "{check} has an excuse, so this failure raises no suspicion");
                Phase::Excused { pause }
            }
            (Phase::Excused { .. }, _) => Phase::Excused { pause },
            (Phase::Passing { .. }, Symptom::Errors) => {
                log::debug!(target: "agent", "{check} has got an error, which another attempt has to confirm");
                Phase::Unconfirmed
            }
            (Phase::Passing { since }, Symptom::Timeout) => {
                log::debug!(target: "agent", "{check} has timed out once, which is a suspicion but no strike");
                self.error.clone_from(&outcome.output);
                Phase::Slow { suspicion: outcome.evidence.clone(), since }
            }
            (Phase::Probation { suspicion, since }, Symptom::Timeout) if self.is_in_crash_loop() => {
                log::debug!(target: "agent", "{check} has timed out once, which doesn't prolong its probation");
                Phase::Slow { suspicion, since }
            }
            (Phase::Suspect { suspicion: earlier, .. }, _) => {
                // A server that has opened its port again may not be ready, so only a success clears that.
                suspicion.closed_ports.extend(earlier.closed_ports);
                suspicion.closed_ports.sort_unstable();
                suspicion.closed_ports.dedup();
                Phase::Suspect { suspicion, pause }
            }
            (
                Phase::Passing { .. } | Phase::Unconfirmed | Phase::Slow { .. } | Phase::Probation { .. },
                _,
            ) => {
                self.add_strike(&outcome.output);
                log::debug!(target: "agent", "{check} gets a strike: symptom={symptom:?} strikes={}", self.strikes);
                Phase::Suspect { suspicion, pause }
            }
        };
    }

    pub(super) fn record_success(&mut self, check: Arguments<'_>, now: Instant) {
        self.phase = match (mem::take(&mut self.phase), self.is_in_crash_loop()) {
            (passing @ (Phase::Passing { .. } | Phase::Probation { .. }), _) => passing,
            (Phase::Slow { suspicion, since }, true) => Phase::Probation { suspicion, since },
            (Phase::Slow { since, .. }, false) => Phase::Passing { since },
            (Phase::Suspect { suspicion, .. }, true) => {
                log::debug!(target: "agent", "{check} begins a probation of {PROBATION:?}");
                let crashed_ports = [suspicion.closed_ports, suspicion.crashed_ports].concat();
                let suspicion =
                    Suspicion { symptom: Symptom::Recovering, closed_ports: Vec::new(), crashed_ports };
                Phase::Probation { suspicion, since: now }
            }
            (Phase::Unconfirmed | Phase::Excused { .. } | Phase::Suspect { .. }, _) => {
                log::debug!(target: "agent", "an attempt of {check} has succeeded again: strikes={}", self.strikes);
                Phase::Passing { since: now }
            }
        };

        if let Phase::Probation { suspicion, since } = &mut self.phase
            && now >= *since + CRASH_MEMORY
        {
            suspicion.crashed_ports.clear();
        }
        self.forget_old_strikes(check, now);
        debug_assert_eq!(
            self.is_in_crash_loop(),
            self.suspicion().is_some(),
            "only a crash loop outlasts a success"
        );
    }

    fn pause(&self) -> Option<Duration> {
        match self.phase {
            Phase::Passing { .. } | Phase::Probation { .. } => None,
            Phase::Unconfirmed | Phase::Slow { .. } => Some(REPEAT_PAUSE),
            Phase::Excused { pause } | Phase::Suspect { pause, .. } => Some(pause),
        }
    }

    fn is_in_crash_loop(&self) -> bool {
        self.strikes >= STRIKES_MAX
    }

    fn add_strike(&mut self, error: &str) {
        self.strikes = STRIKES_MAX.min(self.strikes + 1);

        let prefix = if self.is_in_crash_loop() { CRASH_LOOP } else { "" };
        self.error = format!("{prefix}{error}");
    }

    fn forget_old_strikes(&mut self, check: Arguments<'_>, now: Instant) {
        if let Phase::Passing { since } | Phase::Probation { since, .. } = self.phase
            && self.strikes > 0
            && now >= since + PROBATION
        {
            log::debug!(target: "agent", "{check} has passed for {PROBATION:?}, so its strikes are forgotten");
            self.strikes = 0;
            self.phase = Phase::Passing { since };
        }
    }
}

impl Default for Phase {
    fn default() -> Self {
        Self::Passing { since: Instant::ZERO }
    }
}

impl From<Handed> for Doubt {
    fn from(Handed { suspicion, error, strikes, pause }: Handed) -> Self {
        let Some(suspicion) = suspicion else {
            return Self { strikes: strikes.min(STRIKES_MAX - 1), ..Self::default() };
        };
        Self { phase: Phase::Suspect { suspicion, pause: pause.unwrap_or(REPEAT_PAUSE) }, strikes, error }
    }
}

impl From<Doubt> for Handed {
    fn from(doubt: Doubt) -> Self {
        Self {
            suspicion: doubt.suspicion().cloned(),
            pause: doubt.pause(),
            strikes: doubt.strikes,
            error: doubt.error,
        }
    }
}
