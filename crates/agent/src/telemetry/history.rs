//! Recent faults of the local node that no probe can find later. The history is updated when the node wakes up,
//! so it needs no timer.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::doctor::fault::Fault;

/// How long a fault is reported.
const RETENTION: Duration = Duration::from_secs(300);
/// A smaller step of the system clock is not reported, in seconds.
const JUMP_MIN: f64 = 2.0;

#[derive(Clone, Default)]
pub(crate) struct History {
    /// The last reading of the monotonic clock, and of the system clock in seconds since 1970.
    clocks: Option<(Instant, f64)>,
    /// When the system clock last jumped, and by how many seconds.
    jump: Option<(Instant, i64)>,
    /// When the number of stalls last changed, and its value.
    stalls: Option<(Instant, u64)>,
    conflicts: Option<(Instant, u64)>,
}

impl History {
    pub(crate) fn record(&mut self, stats: &serfdom::Stats) {
        let (now, system) = (Instant::now(), SystemTime::now());
        // If reading the clocks took longer, the process was interrupted in between.
        if now.elapsed() < Duration::from_millis(100) {
            self.compare_clocks(now, system.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64());
        }
        let (stalls, conflicts) = (stats.driver.stalls, stats.gossip.conflicts);
        for (last, count) in [(&mut self.stalls, stalls), (&mut self.conflicts, conflicts)] {
            if count != last.map_or(0, |(_, count)| count) {
                *last = Some((now, count));
            }
        }
    }

    fn compare_clocks(&mut self, now: Instant, system: f64) {
        let Some((before, system_before)) = self.clocks.replace((now, system)) else { return };
        let jump = system - system_before - (now - before).as_secs_f64();
        if jump.abs() >= JUMP_MIN {
            self.jump = Some((now, jump.round() as i64));
        }
    }

    pub(crate) fn faults(&self, now: Instant) -> Vec<Fault> {
        let ago = |at: Instant| (now - at < RETENTION).then(|| (now - at).as_secs());
        let jump = self.jump.and_then(|(at, seconds)| Some(Fault::ClockJumped { ago: ago(at)?, seconds }));
        let stall = self.stalls.and_then(|(at, _)| Some(Fault::Stalled { ago: ago(at)? }));
        let conflict = self.conflicts.and_then(|(at, _)| Some(Fault::NameClaimed { ago: ago(at)? }));
        [jump, stall, conflict].into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_jump_is_reported_until_the_retention_ends() {
        let (mut history, start) = (History::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        history.compare_clocks(at(0), 1000.0);
        history.compare_clocks(at(500), 1501.0);
        assert_eq!(history.faults(at(500)), []);
        history.compare_clocks(at(501), 1442.0);
        assert_eq!(history.faults(at(503)), [Fault::ClockJumped { ago: 2, seconds: -60 }]);
        assert_eq!(history.faults(at(501) + RETENTION), []);
    }
}
