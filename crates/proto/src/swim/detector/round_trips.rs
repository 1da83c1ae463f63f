//! Measured round-trip times. The waits of the failure detector follow them.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::detector::ping::first_wait;
use crate::swim::member::Slot;

/// Each measurement moves the mean by this fraction of its difference.
const MEAN_WEIGHT: u32 = 8;

/// The last round-trip time to each member that has answered this node.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    last: BTreeMap<Slot, Duration>,
    /// The moving average over all members. `None` before the first measurement.
    mean: Option<Duration>,
}

impl RoundTrips {
    /// Stores a measurement. One above the probe timeout counts as the probe timeout, which bounds all waits.
    pub(crate) fn record(&mut self, config: &Config, slot: Slot, time: Duration) {
        let time = time.min(config.probe_timeout);
        self.last.insert(slot, time);
        let mean = self.mean.unwrap_or(time);
        self.mean = Some(mean - mean / MEAN_WEIGHT + time / MEAN_WEIGHT);
    }

    /// Forgets a member that has moved, or that is no longer in the table.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.last.remove(&slot);
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<Duration> {
        self.last.get(&slot).copied()
    }

    /// The time after which an ack of this member is late: two round trips, but at least [`first_wait`].
    pub(crate) fn ack_wait(&self, config: &Config, slot: Slot) -> Duration {
        let expected = self.get(slot).or(self.mean).unwrap_or_default();
        expected.saturating_mul(2).clamp(first_wait(config), config.probe_timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::config;

    #[test]
    fn wait_follows_the_member_or_else_the_mean() {
        let [near, far, unknown] = [1, 2, 3].map(Slot::from_index);
        let ms = Duration::from_millis;
        let mut round_trips = RoundTrips::default();
        assert_eq!(round_trips.ack_wait(&config(), unknown), ms(50));

        round_trips.record(&config(), far, ms(160));
        round_trips.record(&config(), near, ms(0));

        let waits = [near, far, unknown].map(|slot| round_trips.ack_wait(&config(), slot));
        assert_eq!(waits, [ms(50), ms(320), ms(280)]);

        round_trips.record(&config(), far, ms(9000));
        assert_eq!(round_trips.get(far), Some(ms(500)));
    }
}
