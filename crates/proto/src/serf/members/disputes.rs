//! Tells two nodes with one name from one node that has changed its address. At first, both look like a conflict.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{Address, Instant, Name};

/// Gossip with the old address of a member ends within this time.
const ECHO_TIME: Duration = Duration::from_secs(60);
/// Most disputes, and most moves, that are remembered.
const NAMES_MAX: usize = 64;

/// Both lists have the latest entry first.
#[derive(Debug, Default)]
pub(crate) struct Disputes {
    /// The names that a second address has claimed.
    open: Vec<Name>,
    moves: Vec<Move>,
}

#[derive(Debug)]
struct Move {
    name: Name,
    former: Address,
    at: Instant,
}

impl Disputes {
    /// The number of conflicts that no move has explained.
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn record_claim(&mut self, now: Instant, name: &Name, other: &Address) {
        let is_echo =
            |it: &Move| it.name == *name && it.former.same_socket(other) && now.since(it.at) < ECHO_TIME;
        if !self.open.contains(name) && !self.moves.iter().any(is_echo) {
            self.open.insert(0, name.clone());
            self.open.truncate(NAMES_MAX);
        }
    }

    pub(crate) fn record_move(&mut self, now: Instant, name: &Name, former: &Address) {
        self.open.retain(|open| open != name);
        self.moves.insert(0, Move { name: name.clone(), former: former.clone(), at: now });
        self.moves.truncate(NAMES_MAX);
    }
}
