use std::collections::BTreeMap;

use serfdom_proto::swim::Instant;

/// Scheduled events, ordered by time and then by the order of insertion.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    events: BTreeMap<(Instant, u64), T>,
    planned: u64,
}

impl<T> Queue<T> {
    pub(crate) const EMPTY: Self = Self { events: BTreeMap::new(), planned: 0 };

    pub(crate) fn plan(&mut self, at: Instant, event: T) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    /// The events with their times, earliest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Instant, &T)> {
        self.events.iter().map(|((at, _), event)| (*at, event))
    }

    /// Removes the earliest event that is planned up to this time.
    pub(crate) fn pop(&mut self, until: Instant) -> Option<(Instant, T)> {
        let first = self.events.first_entry().filter(|first| first.key().0 <= until)?;
        Some((first.key().0, first.remove()))
    }
}
