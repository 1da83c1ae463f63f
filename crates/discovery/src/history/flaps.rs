//! Finds the members that flap, also while they are reachable.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serfdom_proto::swim::Name;

use super::entry::{Change, Entry};

/// How long an outage counts.
pub const FLAP_WINDOW: Duration = Duration::from_secs(5 * 60);
/// A member with this many outages flaps. Two are enough if the node has delayed its return.
pub(crate) const OUTAGES_MIN: usize = 3;

#[derive(Default)]
struct Tally {
    outages: usize,
    is_down: bool,
    was_delayed: bool,
}

/// The members that flap, each with its number of outages. The entries are in their order, the oldest first.
pub fn flapping(entries: &[Entry], now: SystemTime) -> Vec<(Name, usize)> {
    let mut positions = BTreeMap::new();
    let mut tallies = Vec::new();

    for entry in entries {
        let position = *positions.entry(&entry.subject.node).or_insert(tallies.len());
        if position == tallies.len() {
            tallies.push((&entry.subject.node, Tally::default()));
        }

        let is_recent = now.duration_since(entry.time).is_ok_and(|age| age < FLAP_WINDOW);
        tallies[position].1.add(entry.change, is_recent);
    }

    tallies.retain(|(_, tally)| tally.outages >= if tally.was_delayed { 2 } else { OUTAGES_MIN });
    tallies.into_iter().map(|(name, tally)| (name.clone(), tally.outages)).collect()
}

impl Tally {
    fn add(&mut self, change: Change, is_recent: bool) {
        match change {
            // A member is usually unreachable before it fails. That is one outage.
            Change::Unreachable | Change::Failed => {
                self.outages += usize::from(is_recent && !self.is_down);
                self.is_down = true;
            }
            Change::Flapping => {
                self.was_delayed |= is_recent;
                self.is_down = false;
            }
            Change::Reachable | Change::Joined | Change::Restarted => self.is_down = false,
            Change::Left | Change::ForcedOut | Change::Removed | Change::Excluded => *self = Self::default(),
            _ => {}
        }
    }
}
