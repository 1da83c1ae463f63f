//! The clock of the state machines.
//!
//! It counts nanoseconds since the Unix epoch, but it reads the system's date only once in a process. So it is
//! monotonic. A common epoch lets nodes with synchronized clocks coordinate their probes, so that each member is
//! probed once per interval. Stamps of shared values add the [`step`] of the date since then. The clock advances with [`Runtime::now`], so it follows a runtime on virtual time.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serfdom_proto::swim::Instant;

use crate::runtime::Runtime;
use crate::runtime::process::Process;
use crate::runtime::sealed::Sealed;

/// The date at which a seeded network begins: 2027-01-01.
const SEEDED_DATE: Duration = Duration::from_secs(1_798_761_600);

/// One moment on both clocks.
#[derive(Clone, Copy)]
struct Origin {
    system: std::time::Instant,
    machine: Instant,
}

static ORIGIN: LazyLock<Origin> = LazyLock::new(|| {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Origin { system: std::time::Instant::now(), machine: Instant::ZERO + since_epoch }
});

/// The clock of the nodes on one runtime.
#[derive(Clone)]
pub(crate) struct Clock {
    runtime: Arc<dyn Runtime>,
    /// Present on a seeded in-memory network.
    seeded: Option<Origin>,
}

impl Clock {
    pub(crate) fn new(runtime: &Arc<dyn Runtime>) -> Self {
        let seeded = runtime.process(Sealed).and_then(Process::seeded);
        let seeded =
            seeded.map(|seeded| Origin { system: seeded.origin, machine: Instant::ZERO + SEEDED_DATE });
        Self { runtime: runtime.clone(), seeded }
    }

    pub(crate) fn runtime(&self) -> &dyn Runtime {
        &*self.runtime
    }

    /// Converts a time of a machine. None if it is beyond the range of the system's clock.
    pub(crate) fn system_time(&self, at: Instant) -> Option<std::time::Instant> {
        self.origin().system_time(at)
    }

    /// See [`step`]. The date of a seeded network has no steps.
    pub(crate) fn step(&self) -> Option<i64> {
        if self.seeded.is_some() { None } else { step() }
    }

    #[cfg(feature = "trust")]
    pub(crate) fn seeded_date(&self) -> Option<SystemTime> {
        self.seeded.map(|_| UNIX_EPOCH + self.now().since(Instant::ZERO))
    }

    fn origin(&self) -> &Origin {
        self.seeded.as_ref().unwrap_or_else(|| &ORIGIN)
    }

    /// The current time for a machine.
    pub(crate) fn now(&self) -> Instant {
        self.origin().machine_time(self.runtime.now())
    }

    /// The end of a timeout that starts at this moment, on the runtime's clock. A peer can send any timeout. One
    /// beyond the range of the clock is replaced by about 136 years.
    pub(crate) fn deadline(&self, timeout: Duration) -> std::time::Instant {
        const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

        let now = self.runtime.now();
        now.checked_add(timeout).or_else(|| now.checked_add(NEVER)).unwrap_or(now)
    }
}

impl Origin {
    /// Converts a time of a runtime. It lies before the origin if the runtime was paused before the first node started.
    fn machine_time(&self, at: std::time::Instant) -> Instant {
        match at.checked_duration_since(self.system) {
            Some(later) => self.machine + later,
            None => Instant::ZERO + self.machine.since(Instant::ZERO).saturating_sub(self.system - at),
        }
    }

    fn system_time(&self, at: Instant) -> Option<std::time::Instant> {
        if at < self.machine {
            // Some systems have no times before their boot.
            return Some(self.system.checked_sub(self.machine.since(at)).unwrap_or(self.system));
        }
        self.system.checked_add(at.since(self.machine))
    }
}

/// How far the system's date is ahead of the clock of the machines, in nanoseconds. `None` if the thread was
/// interrupted while it read the clocks.
fn step() -> Option<i64> {
    // Virtual time is no step, so this reads the real clock.
    let before = std::time::Instant::now();
    let date = Instant::ZERO + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let is_exact = before.elapsed() < Duration::from_micros(200);
    date.as_nanos().checked_signed_diff(ORIGIN.machine_time(before).as_nanos()).filter(|_| is_exact)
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
        // Virtual time is no drift, so this reads the real clock.
        let now = ORIGIN.machine_time(std::time::Instant::now());
        let zero = SystemTime::now().checked_sub(now.since(Instant::ZERO)).unwrap_or(UNIX_EPOCH);
        let drift = zero.duration_since(UNIX_EPOCH).unwrap_or_else(|earlier| earlier.duration());
        Self { zero: if drift > Self::DRIFT_MAX { zero } else { UNIX_EPOCH } }
    }

    pub(crate) fn of(&self, at: Instant) -> SystemTime {
        self.zero + at.since(Instant::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_on_both_sides_of_the_origin_convert_exactly() {
        let step = Duration::from_micros(1500);
        let before = ORIGIN.system.checked_sub(step).unwrap();
        let after = ORIGIN.system + step;

        assert_eq!(ORIGIN.machine_time(after).since(ORIGIN.machine_time(before)), 2 * step);
        assert_eq!(ORIGIN.system_time(ORIGIN.machine_time(before)), Some(before));
        assert_eq!(ORIGIN.system_time(ORIGIN.machine_time(after)), Some(after));
    }

    #[tokio::test(start_paused = true)]
    async fn clock_follows_virtual_time_and_counts_from_1970() {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        let clock = Clock::new(&crate::runtime::current().unwrap());

        let start = clock.now();
        assert!(start.since(Instant::ZERO).abs_diff(UNIX_EPOCH.elapsed().unwrap()) < DAY);

        tokio::time::advance(7 * DAY).await;
        assert_eq!(clock.now().since(start), 7 * DAY);
    }

    #[test]
    fn deadline_beyond_clock_range_is_none_or_far_away() {
        let far = ORIGIN.system_time(Instant::from_nanos(u64::MAX));
        assert!(far.is_none_or(|at| at > std::time::Instant::now() + Duration::from_secs(1 << 30)));
    }
}
