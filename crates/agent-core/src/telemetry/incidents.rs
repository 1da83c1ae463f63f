//! Recent faults of the local node that no probe can find later. They are recorded when the node wakes up,
//! so it needs no timer.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serfdom_discovery::problems::Incident;

/// How long a fault is reported.
const RETENTION: Duration = Duration::from_secs(300);
/// A smaller step of the system clock is not reported, in seconds.
const JUMP_MIN: f64 = 2.0;
/// If reading both clocks takes longer, the process was interrupted in between.
const READING_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub(super) struct Incidents {
    clocks: Option<Clocks>,
    jump: Option<Jump>,
    stalls: Counter,
    conflicts: Counter,
}

/// Both clocks at one moment.
#[derive(Clone, Copy)]
struct Clocks {
    monotonic: Instant,
    /// Seconds since 1970.
    system: f64,
}

#[derive(Clone, Copy)]
struct Jump {
    at: Instant,
    seconds: i64,
}

/// A counter of the node, and the time of its last change.
#[derive(Clone, Copy, Default)]
struct Counter {
    value: u64,
    changed: Option<Instant>,
}

impl Counter {
    fn record(&mut self, now: Instant, value: u64) {
        if value != self.value {
            *self = Self { value, changed: Some(now) };
        }
    }
}

impl Incidents {
    pub(super) fn record(&mut self, stats: &serfdom::Stats) {
        let now = Instant::now();
        let system = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if now.elapsed() < READING_MAX {
            self.compare_clocks(Clocks { monotonic: now, system: system.as_secs_f64() });
        }

        self.stalls.record(now, stats.driver.stalls);
        self.conflicts.record(now, stats.gossip.conflicts);
    }

    fn compare_clocks(&mut self, now: Clocks) {
        let Some(before) = self.clocks.replace(now) else { return };

        let elapsed = (now.monotonic - before.monotonic).as_secs_f64();
        let jump = now.system - before.system - elapsed;
        if jump.abs() >= JUMP_MIN {
            self.jump = Some(Jump { at: now.monotonic, seconds: jump.round() as i64 });
        }
    }

    pub(super) fn recent(&self, now: Instant) -> Vec<Incident> {
        let recent = |at: Instant| if now - at < RETENTION { Some((now - at).as_secs()) } else { None };

        let mut incidents = Vec::new();
        if let Some(Jump { at, seconds }) = self.jump
            && let Some(ago) = recent(at)
        {
            incidents.push(Incident::ClockJumped { ago, seconds });
        }
        if let Some(ago) = self.stalls.changed.and_then(recent) {
            incidents.push(Incident::Stalled { ago });
        }
        if let Some(ago) = self.conflicts.changed.and_then(recent) {
            incidents.push(Incident::NameClaimed { ago });
        }
        incidents
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_jump_is_reported_until_the_retention_ends() {
        let mut incidents = Incidents::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);

        incidents.compare_clocks(Clocks { monotonic: at(0), system: 1000.0 });
        incidents.compare_clocks(Clocks { monotonic: at(500), system: 1501.0 });
        assert_eq!(incidents.recent(at(500)), []);

        incidents.compare_clocks(Clocks { monotonic: at(501), system: 1442.0 });
        assert_eq!(incidents.recent(at(503)), [Incident::ClockJumped { ago: 2, seconds: -60 }]);
        assert_eq!(incidents.recent(at(501) + RETENTION), []);
    }
}
