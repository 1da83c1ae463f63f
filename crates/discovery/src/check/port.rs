//! Watches the listener of a check's port, to notice a crash or a start before the next regular attempt.
//!
//! The kernel can tell that several times a second, without the application noticing. The watch only hurries an
//! attempt, so a wrong hint costs nothing else. A port that is forwarded without a listener never changes.

use std::time::Duration;

use serfdom_proto::swim::Instant;

use super::doubt::REPEAT_PAUSE;
use super::{Check, Standing};

/// The time between two looks. A crash is noticed after half of it on average, and each look wakes the agent.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(300);
/// The same while a deploy depends on this machine. systemd restarts an application after 100 ms, which would hide
/// most crashes.
pub const CLOSE_WATCH_INTERVAL: Duration = Duration::from_millis(50);
/// A server often listens before it is ready. Its check is repeated at this fraction of the time since the port has
/// opened, between [`REPEAT_PAUSE`] and [`START_PAUSE_MAX`].
const START_FRACTION: u32 = 60;
const START_PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct PortWatch {
    is_open: Option<bool>,
    /// When the port has opened, until an attempt succeeds.
    opened_at: Option<Instant>,
    due: Option<Instant>,
    has_failed: bool,
}

impl PortWatch {
    /// Records whether anything listens. `None` if that is unknown, or the port is on another machine.
    pub fn observe(&mut self, is_open: Option<bool>, now: Instant) {
        if is_open != self.is_open {
            let opened_at = (is_open == Some(true)).then_some(now);
            let due = (is_open == Some(true) || self.is_open == Some(true)).then_some(now);
            *self = Self { is_open, opened_at, due: is_open.and(due), ..*self };
        }
    }

    /// Records the end of a regular or an extra attempt.
    pub fn record(&mut self, has_failed: bool, now: Instant) {
        let pause = |opened_at| (now.since(opened_at) / START_FRACTION).clamp(REPEAT_PAUSE, START_PAUSE_MAX);
        self.opened_at = self.opened_at.filter(|_| has_failed);
        self.due = match self.is_open {
            // An attempt has seen the start before the watch. If the port closes again first, the watch sees no change.
            Some(false) if self.has_failed && !has_failed => Some(now + REPEAT_PAUSE),
            Some(false) => self.due.filter(|due| *due > now),
            _ => self.opened_at.map(|opened_at| now + pause(opened_at)),
        };
        self.has_failed = has_failed;
    }

    /// When to make an attempt besides the regular ones.
    pub fn extra_attempt(&self, check: &Check, standing: Standing) -> Option<Instant> {
        let is_news = match self.is_open {
            Some(true) => standing.is_failing || standing.extra_attempt.is_some(),
            _ => !standing.is_failing && check.has_suspicions(),
        };
        self.due.filter(|_| is_news).into_iter().chain(standing.extra_attempt).min()
    }
}
