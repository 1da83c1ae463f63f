//! Tells two nodes with one name from one node that has changed its address. At first, both look like a conflict.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{Address, Instant, Name};

/// Gossip with the old address of a member ends within this time.
const ECHO_TIME: Duration = Duration::from_secs(60);
/// A dispute ends this long after the last claim. The second node has probably been stopped or renamed.
const DISPUTE_TIME: Duration = Duration::from_secs(300);
/// Most disputes, and most moves, that are remembered.
const NAMES_MAX: usize = 64;

/// Both lists have the latest entry first.
#[derive(Debug, Default)]
pub(crate) struct Disputes {
    /// The names that a second address has claimed, each with its last claim.
    open: Vec<OtherAddress>,
    /// The former addresses of members.
    moves: Vec<OtherAddress>,
}

/// An address of a member other than the listed one.
#[derive(Debug)]
struct OtherAddress {
    name: Name,
    address: Address,
    at: Instant,
}

impl Disputes {
    /// The number of recent conflicts that no move has explained.
    pub(crate) fn count(&self, now: Instant) -> usize {
        self.open.iter().filter(|open| now.since(open.at) < DISPUTE_TIME).count()
    }

    pub(crate) fn record_claim(&mut self, now: Instant, name: &Name, other: &Address) {
        let is_echo = |it: &OtherAddress| {
            it.name == *name && it.address.same_socket(other) && now.since(it.at) < ECHO_TIME
        };
        if !self.moves.iter().any(is_echo) {
            self.close(name);
            self.open.insert(0, OtherAddress { name: name.clone(), address: other.clone(), at: now });
            self.open.truncate(NAMES_MAX);
        }
    }

    /// Ends the dispute about a name, which at most one node still has.
    pub(crate) fn close(&mut self, name: &Name) {
        self.open.retain(|open| open.name != *name);
    }

    /// Takes the other address in the dispute about a name for the former one of its member.
    pub(crate) fn explain_by_move(&mut self, now: Instant, name: &Name) {
        if let Some(open) = self.open.iter().find(|open| open.name == *name) {
            self.record_move(now, name, &open.address.clone());
        }
    }

    pub(crate) fn record_move(&mut self, now: Instant, name: &Name, former: &Address) {
        self.close(name);
        self.moves.insert(0, OtherAddress { name: name.clone(), address: former.clone(), at: now });
        self.moves.truncate(NAMES_MAX);
    }
}
