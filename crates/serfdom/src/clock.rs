//! The clock of all state machines in this process.
//!
//! It counts nanoseconds since the Unix epoch, but it reads the system's date only once. So it is monotonic.
//! A common epoch lets nodes with synchronized clocks coordinate their probes, so that each member is probed
//! once per interval.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serfdom_proto::swim::Instant;

/// One moment on both clocks.
struct Origin {
    system: std::time::Instant,
    machine: Instant,
}

static ORIGIN: LazyLock<Origin> = LazyLock::new(|| {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Origin { system: std::time::Instant::now(), machine: Instant::ZERO + since_epoch }
});

/// The current time for a machine.
pub(crate) fn now() -> Instant {
    ORIGIN.machine + ORIGIN.system.elapsed()
}

/// Converts a time of a machine. None if it is beyond the range of the system's clock.
pub(crate) fn system_time(at: Instant) -> Option<std::time::Instant> {
    ORIGIN.system.checked_add(at.since(ORIGIN.machine))
}

/// Converts past times of a machine to dates.
pub(crate) struct Dates {
    /// The date of [`Instant::ZERO`].
    zero: SystemTime,
}

impl Dates {
    /// A smaller difference between the clocks is ignored. So one time has the same date in each conversion.
    const DRIFT_MAX: Duration = Duration::from_millis(500);

    /// Compares the clocks. The system's date may have been set since the process has started.
    pub(crate) fn now() -> Self {
        let zero = SystemTime::now().checked_sub(now().since(Instant::ZERO)).unwrap_or(UNIX_EPOCH);
        let drift = zero.duration_since(UNIX_EPOCH).unwrap_or_else(|earlier| earlier.duration());
        Self { zero: if drift > Self::DRIFT_MAX { zero } else { UNIX_EPOCH } }
    }

    pub(crate) fn of(&self, at: Instant) -> SystemTime {
        self.zero + at.since(Instant::ZERO)
    }
}

/// The end of a timeout that starts at this moment, on the system's clock. A peer can send any timeout. One
/// beyond the range of the clock is replaced by about 136 years.
pub(crate) fn system_deadline(timeout: Duration) -> std::time::Instant {
    const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

    let now = std::time::Instant::now();
    now.checked_add(timeout).or_else(|| now.checked_add(NEVER)).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_beyond_clock_range_is_none_or_far_away() {
        let far = system_time(Instant::from_nanos(u64::MAX));
        assert!(far.is_none_or(|at| at > std::time::Instant::now() + Duration::from_secs(1 << 30)));
    }
}
