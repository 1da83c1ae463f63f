//! The short time in which a member list only seems complete.
//!
//! An agent that has restarted without state has a list of one, and a peer that joins it a list of two. Only the pings
//! of former peers reveal the cluster. So a list counts after a wait, unless a peer has recognized the agent.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serfdom::Serf;
use tokio::time::{Instant, timeout_at};

/// The wait in probe intervals. A member that still counts as alive is probed within 1.2 intervals.
const INTERVALS: f64 = 1.5;
/// Peers ping a failed member twice a second, whatever their probe interval is.
const TIME_MIN: Duration = Duration::from_millis(1500);
/// Clients wait for this time, so it must stay below their timeouts.
const TIME_MAX: Duration = Duration::from_secs(8);

/// A wait that begins at the start, or with the first full state if the agent expects one.
pub(super) struct Settling {
    serf: Serf,
    time: Duration,
    end: OnceLock<Instant>,
}

impl Settling {
    pub(super) fn start(serf: Serf, probe_interval: Duration) -> Arc<Self> {
        let time = probe_interval.mul_f64(INTERVALS).clamp(TIME_MIN, TIME_MAX);
        let mut changes = serf.watch_members();
        let settling = Arc::new(Self { serf, time, end: OnceLock::new() });

        // The wait must begin on time, even if no client asks.
        let watcher = settling.clone();
        tokio::spawn(async move {
            watcher.end();
            while watcher.end.get().is_none() && changes.changed().await.is_some() {
                watcher.end();
            }
        });
        settling
    }

    /// The end of the wait. `None` unless it is running.
    pub(super) fn end(&self) -> Option<Instant> {
        let now = Instant::now();
        if self.end.get().is_some_and(|end| *end <= now) {
            return None;
        }

        let gauges = self.serf.stats().gauges;
        if gauges.awaits_state {
            return None;
        }
        let end = *self.end.get_or_init(|| now + self.time);
        (!gauges.rejoined).then_some(end)
    }

    /// Returns when the wait is not running.
    pub(super) async fn wait(&self) {
        let Some(end) = self.end() else { return };
        let mut changes = self.serf.watch_members();
        while self.end().is_some() && matches!(timeout_at(end, changes.changed()).await, Ok(Some(_))) {}
    }
}
