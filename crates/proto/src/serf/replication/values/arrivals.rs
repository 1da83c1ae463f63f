//! When the latest shared values arrived at this node. That puts two writes in order without trusting their stamps.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::serf::state::entry::Entry;
use crate::swim::Instant;

/// Most entries that are remembered. A write that waits for copies takes milliseconds.
const ARRIVALS_MAX: usize = 1024;

/// The stamps of the latest entries, each with its time of arrival.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(VecDeque<(u64, Instant)>);

impl Arrivals {
    pub(super) fn record(&mut self, now: Instant, entry: &Entry) {
        if self.0.len() == ARRIVALS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((entry.stamp, now));
    }

    /// For how long this node has had an entry. A restart or a burst of writes makes it forget even a recent arrival,
    /// and the stamp is then the best guess. A stamp in the future comes from a wrong clock, and counts as old.
    pub(crate) fn age(&self, now: Instant, entry: &Entry) -> Duration {
        let arrival = self.0.iter().rev().find(|(stamp, _)| *stamp == entry.stamp);
        let time = arrival.map_or_else(|| Instant::from_nanos(entry.stamp), |(_, at)| *at);
        if time <= now { now.since(time) } else { Duration::MAX }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgotten_arrival_is_as_old_as_its_stamp_unless_that_is_ahead() {
        let entry = |stamp| Entry::new("k".into(), stamp, 0, None);
        let now = Instant::from_nanos(10_000);
        let mut arrivals = Arrivals::default();
        for stamp in [9_000, 11_000].into_iter().chain(0..ARRIVALS_MAX as u64) {
            arrivals.record(now, &entry(stamp));
        }

        let ages = [0, 9_000, 11_000].map(|stamp| arrivals.age(now, &entry(stamp)));
        assert_eq!(ages, [Duration::ZERO, Duration::from_micros(1), Duration::MAX]);
    }
}
