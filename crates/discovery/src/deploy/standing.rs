//! How an instance has fared since its installation. A supervisor hides each crash from whoever only asks whether the
//! checks pass right now, so the agent remembers the last failure, and announces it for a while.
//!
//! The agent ends that time by its own clock, so a reader needs neither a memory nor a matching clock.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_proto::swim::Instant;

/// An application that fails within this time must show that it can run for longer. Later failures are routine.
pub(super) const EARLY_FAILURE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Standing {
    /// Whether the instance was out of rotation before it got its version.
    pub was_out: bool,
    /// Whether it fails, or has failed lately.
    pub has_failed: bool,
    /// Whether it has not stayed healthy in its turn. That lasts until its next installation, or a restart of its agent.
    pub is_rejected: bool,
}

impl Standing {
    /// Reads the fourth word of an [announcement](super::Deployment).
    pub fn parse(text: &str) -> Self {
        let letters = text.split(';').next().and_then(|it| it.split(' ').nth(3)).unwrap_or_default();
        // Agents of 0.6.0 write `l` after repeated failures.
        Self {
            was_out: letters.contains('o'),
            has_failed: letters.contains(['f', 'l']),
            is_rejected: letters.contains('r'),
        }
    }

    /// Single letters fit into the room that released definitions reserve for an announcement.
    pub(super) fn letters(self) -> String {
        let letters = [(self.was_out, 'o'), (self.has_failed, 'f'), (self.is_rejected, 'r')];
        letters.into_iter().filter_map(|(applies, letter)| applies.then_some(letter)).collect()
    }
}

/// The course of an instance's checks since its installation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Course {
    /// They have not passed yet. Applications warm up, so that is not remembered.
    #[default]
    Starting,
    Steady {
        since: Instant,
    },
    /// `uptime` is how long they had passed before, if that was too short. Otherwise it is zero.
    Failing {
        uptime: Duration,
    },
    Recovered {
        since: Instant,
        uptime: Duration,
    },
}

impl Course {
    /// `id` names the service in the log.
    pub(super) fn observe(&mut self, is_failing: bool, id: &str, now: Instant) {
        match (*self, is_failing) {
            (Self::Starting, false) => {
                log::debug!(target: "agent", "service '{id}' has passed its checks for the first time");
                *self = Self::Steady { since: now };
            }
            (Self::Steady { since } | Self::Recovered { since, .. }, true) => {
                let uptime = now.since(since);
                log::debug!(target: "agent", "service '{id}' counts as failing for deploys: uptime={uptime:.1?}");
                *self = Self::Failing {
                    uptime: if uptime < EARLY_FAILURE_MAX { uptime } else { Duration::ZERO },
                };
            }
            (Self::Failing { uptime }, false) => {
                log::debug!(target: "agent", "service '{id}' holds up deploys for their healthy time plus {uptime:.1?}");
                *self = Self::Recovered { since: now, uptime };
            }
            (Self::Starting | Self::Failing { .. }, true)
            | (Self::Steady { .. } | Self::Recovered { .. }, false) => {}
        }
    }

    /// Whether a failure counts now.
    pub(super) fn has_failed(self, healthy_time: Duration, now: Instant) -> bool {
        matches!(self, Self::Starting | Self::Failing { .. })
            || self.end_of_failure(healthy_time, now).is_some()
    }

    /// When a failure that is over stops counting, if that is still to come.
    pub(super) fn end_of_failure(self, healthy_time: Duration, now: Instant) -> Option<Instant> {
        let Self::Recovered { since, uptime } = self else { return None };
        Some(since + healthy_time + uptime).filter(|end| now < *end)
    }
}
