//! The clock of a host, which may run faster or slower than simulated time.

use serfdom_proto::swim::Instant;

const MILLION: i128 = 1_000_000;
/// The slowest pace, 10 % of simulated time: the clock of a driver never stops or runs backwards.
const PPM_MIN: i32 = -900_000;

/// Converts between simulated time and a node's time. Both are stored as of the last change of the pace.
#[derive(Debug, Default)]
pub(super) struct Clock {
    world: i128,
    local: i128,
    /// How much faster than simulated time the clock runs, in parts per million.
    ppm: i128,
}

impl Clock {
    /// Changes the pace from `now` on, to at least [`PPM_MIN`].
    pub(super) fn set_pace(&mut self, now: Instant, ppm: i32) {
        self.local = self.local(now).as_nanos().into();
        self.world = now.as_nanos().into();
        self.ppm = ppm.max(PPM_MIN).into();
    }

    /// Sets the clock, and keeps its pace.
    pub(super) fn set(&mut self, now: Instant, local: Instant) {
        self.local = local.as_nanos().into();
        self.world = now.as_nanos().into();
    }

    /// What the node's clock shows at this simulated time.
    pub(super) fn local(&self, world: Instant) -> Instant {
        let mut passed = i128::from(world.as_nanos()) - self.world;
        // Most clocks are exact, and a division of 128 bits is slow.
        if self.ppm != 0 {
            passed = (passed * (MILLION + self.ppm)).div_euclid(MILLION);
        }

        let local = self.local + passed;
        Instant::from_nanos(u64::try_from(local).unwrap_or(0))
    }

    /// The earliest simulated time at which the node's clock shows `local` or more.
    pub(super) fn world(&self, local: Instant) -> Instant {
        let mut passed = i128::from(local.as_nanos()) - self.local;
        if self.ppm != 0 {
            let pace = MILLION + self.ppm;
            passed = (passed * MILLION + pace - 1).div_euclid(pace);
        }

        let world = (self.world + passed).max(0);
        Instant::from_nanos(u64::try_from(world).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use serfdom_proto::swim::Instant;

    use super::Clock;

    #[test]
    fn deadline_maps_to_the_earliest_simulated_time() {
        for ppm in [-500_000, -333, 0, 1, 77_777, 900_000] {
            let mut clock = Clock::default();
            clock.set_pace(Instant::from_nanos(1_000), ppm);
            for local in [1_000, 1_001, 5_555, 123_456_789, 9_876_543_210_123] {
                let local = Instant::from_nanos(local);
                let world = clock.world(local);
                assert!(clock.local(world) >= local, "{ppm} {local:?} {world:?}");
                let before = Instant::from_nanos(world.as_nanos().saturating_sub(1));
                assert!(clock.local(before) < local, "{ppm} {local:?}");
            }
        }
    }
}
