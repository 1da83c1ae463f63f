//! When the latest shared values have arrived at this node. That orders two writes without their clocks.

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

    /// For how long this node has had an entry. One that it no longer remembers counts as old.
    pub(crate) fn age(&self, now: Instant, entry: &Entry) -> Duration {
        let arrival = self.0.iter().rev().find(|(stamp, _)| *stamp == entry.stamp);
        arrival.map_or(Duration::MAX, |(_, at)| now.since(*at))
    }
}
