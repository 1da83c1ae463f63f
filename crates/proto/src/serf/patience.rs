//! The limit on how long a node waits for its cluster before it serves what it has.

use core::time::Duration;

use crate::serf::context::Context;
use crate::swim::Instant;

/// The least time that absent members get to answer, even if `reconnect_timeout` is shorter.
const ANSWER_TIME: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(crate) struct Patience {
    /// When the current wait began. `None` while the node lacks nothing.
    since: Option<Instant>,
    is_over: bool,
    version: u64,
}

impl Patience {
    /// For a node whose predecessor had waited long enough.
    pub(crate) fn over(now: Instant) -> Self {
        Self { since: Some(now), is_over: true, version: 0 }
    }

    /// Whether the node has been waiting for `stale_after`.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Whether the wait has lasted as long as it takes for an absent member to expire.
    pub(crate) fn has_outlasted_roster(&self, cx: &Context) -> bool {
        cx.is_due(self.since.map(|since| since + cx.config().reconnect_timeout.max(ANSWER_TIME)))
    }

    /// Increases whenever a wait runs out, because that changes what watchers of the members may show.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Instant> {
        self.since.filter(|_| !self.is_over).map(|since| since + cx.config().stale_after)
    }

    /// Returns true if the wait has just run out.
    pub(crate) fn advance(&mut self, cx: &Context, is_waiting: bool) -> bool {
        if !is_waiting {
            *self = Self { version: self.version, ..Self::default() };
            return false;
        }

        self.since.get_or_insert_with(|| cx.now());
        let has_run_out = cx.is_due(self.deadline(cx));
        self.is_over |= has_run_out;
        self.version += u64::from(has_run_out);
        has_run_out
    }
}
