//! Tells two nodes with one name from one node that has changed its address. At first, both look like a conflict.

use core::time::Duration;

use crate::swim::{Address, Instant, Name, TimeMap};

/// Gossip with the old address of a member ends within this time.
const ECHO_TIME: Duration = Duration::from_secs(60);
/// Most disputes, and most moves, that are remembered.
const NAMES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Disputes {
    /// The names that a second address has claimed.
    open: TimeMap<Name>,
    /// The former addresses of members that have moved.
    moves: TimeMap<Name, Address>,
}

impl Disputes {
    /// The number of conflicts that no move has explained.
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn record_claim(&mut self, now: Instant, name: &Name, other: &Address) {
        let is_echo =
            |(at, former): (Instant, &Address)| former.same_socket(other) && now.since(at) < ECHO_TIME;
        if !self.moves.get(name).is_some_and(is_echo) {
            insert(&mut self.open, now, name, ());
        }
    }

    pub(crate) fn record_move(&mut self, now: Instant, name: &Name, former: &Address) {
        self.open.remove(name);
        insert(&mut self.moves, now, name, former.clone());
    }
}

fn insert<V>(map: &mut TimeMap<Name, V>, now: Instant, name: &Name, value: V) {
    map.insert(name.clone(), now, value);
    if map.len() > NAMES_MAX {
        map.pop_if(|_| true);
    }
}
