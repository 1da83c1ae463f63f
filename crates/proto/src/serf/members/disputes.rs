//! Remembers the second address of a name, to tell two nodes with one name from one node that has moved. At first, both
//! look like a conflict.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{Address, Instant, Name};

/// After a member has moved, gossip with its old address dies down within this time. If another member has
/// that address by now and passes such gossip on, it looks like a second node's claim to the name.
const ECHO_TIME: Duration = Duration::from_secs(60);
/// A dispute ends this long after the last claim. The second node has probably been stopped or renamed.
const DISPUTE_TIME: Duration = Duration::from_secs(300);
/// Most addresses that are remembered.
const ADDRESSES_MAX: usize = 128;

/// The latest entry comes first.
#[derive(Debug, Default)]
pub(crate) struct Disputes(Vec<OtherAddress>);

/// An address of a member other than the listed one.
#[derive(Debug)]
struct OtherAddress {
    name: Name,
    address: Address,
    at: Instant,
    /// True if the member has moved away from `address`, false if a node at `address` has claimed its name.
    is_former: bool,
}

impl Disputes {
    /// The number of recent conflicts that no move has explained.
    pub(crate) fn count(&self, now: Instant) -> usize {
        self.0.iter().filter(|it| !it.is_former && now.since(it.at) < DISPUTE_TIME).count()
    }

    pub(crate) fn record_claim(&mut self, now: Instant, name: &Name, other: &Address) {
        let is_echo = |it: &OtherAddress| {
            it.is_former && it.name == *name && it.address.same_socket(other) && now.since(it.at) < ECHO_TIME
        };
        if !self.0.iter().any(is_echo) {
            self.record(OtherAddress {
                name: name.clone(),
                address: other.clone(),
                at: now,
                is_former: false,
            });
        }
    }

    /// Ends the dispute about a name, because at most one node still has it.
    pub(crate) fn close(&mut self, name: &Name) {
        self.0.retain(|it| it.is_former || it.name != *name);
    }

    /// Ends the dispute about a name by recording that its member has moved away from the other address.
    pub(crate) fn explain_by_move(&mut self, now: Instant, name: &Name) {
        if let Some(claim) = self.0.iter_mut().find(|it| !it.is_former && it.name == *name) {
            (claim.is_former, claim.at) = (true, now);
        }
    }

    pub(crate) fn record_move(&mut self, now: Instant, name: &Name, former: &Address) {
        self.record(OtherAddress { name: name.clone(), address: former.clone(), at: now, is_former: true });
    }

    fn record(&mut self, other: OtherAddress) {
        self.close(&other.name);
        self.0.insert(0, other);
        self.0.truncate(ADDRESSES_MAX);
    }
}
