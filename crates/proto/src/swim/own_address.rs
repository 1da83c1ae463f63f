//! What a node knows about its own address: whether the cluster lists its name there, and whether peers can reach it.

use alloc::vec::Vec;

use crate::swim::env::Env;
use crate::swim::identity::Address;
use crate::swim::time::Instant;

/// A node probes in each interval. After this many intervals without an answer, its own address counts as broken.
const UNREACHED_INTERVALS: u32 = 4;
/// How often a move is announced. The route of a new address often comes up a moment after the address.
const ANNOUNCEMENTS: u8 = 3;
/// Most seeds that are remembered. A few are enough, because a seed that hears of a move passes it on.
const SEEDS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct OwnAddress {
    listing: Listing,
    /// Whether a probe has been answered at this node's current address. An ack goes to the advertised address, while a ping
    /// may have come through any other address of the host.
    is_reached: bool,
    /// The peer of the latest push/pull. Its port is 0 if it has dialled this node.
    contact: Option<Address>,
    first_contact: Instant,
    /// The peers that this node has dialled while nobody has reached it. A move is also announced at these
    /// addresses, because the ones that the peers advertise may not work either.
    seeds: Vec<Address>,
    last_move: Option<Move>,
}

/// Where the cluster lists the name of this node.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Listing {
    #[default]
    Unknown,
    /// At another address. This node is a duplicate, or it has restarted here and its peers have not noticed yet.
    Elsewhere,
    /// At this node's address. That is final, so that a duplicate cannot make the original doubt its name.
    Here,
}

#[derive(Debug)]
struct Move {
    former: Address,
    /// The last incarnation at the former address.
    incarnation: u32,
    announcements_left: u8,
}

impl OwnAddress {
    /// Whether another node has this node's name. Most messages carry only a name, so peers would apply them to that node.
    pub(crate) fn is_name_taken(&self) -> bool {
        self.listing == Listing::Elsewhere
    }

    pub(crate) fn record_listed_here(&mut self) {
        self.listing = Listing::Here;
    }

    /// Records whether a peer has a present member with this node's name at another address.
    pub(crate) fn record_listed_elsewhere(&mut self, is_present: bool) {
        if self.listing != Listing::Here {
            self.listing = if is_present { Listing::Elsewhere } else { Listing::Unknown };
        }
    }

    pub(crate) fn is_reached(&self) -> bool {
        self.is_reached
    }

    pub(crate) fn record_reached(&mut self) {
        self.is_reached = true;
        self.seeds.clear();
    }

    pub(crate) fn record_contact(&mut self, env: &Env, peer: Address) {
        // A peer that advertises this node's own address leads back here.
        if peer.same_host(&env.config().advertise) {
            return;
        }
        if !self.is_reached && peer.port != 0 && self.seeds.len() < SEEDS_MAX && !self.seeds.contains(&peer) {
            self.seeds.push(peer.clone());
        }
        if self.contact.replace(peer).is_none() {
            self.first_contact = env.now();
        }
    }

    pub(crate) fn contact(&self) -> Option<&Address> {
        self.contact.as_ref()
    }

    pub(crate) fn seeds(&self) -> &[Address] {
        &self.seeds
    }

    /// Whether this node has found a cluster, but no member has been able to reach it since.
    pub(crate) fn is_unreached(&self, env: &Env) -> bool {
        let wait = env.config().probe_interval.saturating_mul(UNREACHED_INTERVALS);
        let has_waited = self.contact.is_some() && env.now().since(self.first_contact) >= wait;
        !self.is_reached && has_waited && !wait.is_zero()
    }

    pub(crate) fn record_move(&mut self, now: Instant, former: Address, incarnation: u32) {
        self.is_reached = false;
        self.first_contact = now;
        self.last_move = Some(Move { former, incarnation, announcements_left: ANNOUNCEMENTS });
    }

    /// Whether this node had this address before its last move.
    pub(crate) fn is_former(&self, address: &Address) -> bool {
        self.last_move.as_ref().is_some_and(|it| it.former.same_socket(address))
    }

    /// Counts an announcement of the last move. Returns the last incarnation at the former address, unless all are sent.
    pub(crate) fn take_announcement(&mut self) -> Option<u32> {
        let last = self.last_move.as_mut()?;
        last.announcements_left = last.announcements_left.checked_sub(1)?;
        Some(last.incarnation)
    }
}
