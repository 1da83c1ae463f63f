//! What the view receives from the failure detector, and what it returns after a claim.

use crate::swim::delegate::Claim;
use crate::swim::identity::Address;
use crate::swim::member::Slot;
use crate::swim::message::{Broadcast, Outgoing};

/// A change of the view, with the message that spreads it.
#[derive(Debug)]
pub(crate) struct Update {
    pub(crate) change: Change,
    pub(crate) broadcast: Broadcast,
}

/// The kind of an [`Update`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// A member is alive: it is new, or has a new incarnation.
    Alive(Slot),
    /// A member is alive at another address than before.
    Moved(Slot),
    /// This node suspects a member in its own name, and nobody else does yet.
    SuspectedLocally,
    /// The accusation of a peer has begun a suspicion.
    SuspectedByPeer(Slot),
    /// A suspicion has one more accuser.
    Confirmed,
    /// A member died or left.
    Gone(Slot),
    /// This node has refuted a wrong claim about itself.
    Refuted,
}

/// The result of a claim that a node is alive.
#[derive(Debug)]
pub(crate) enum AliveOutcome<'c> {
    /// The claim has no news, or was refused.
    Ignored,
    Applied(Update),
    /// The claim was stored, and its verification may start.
    Unverified,
    /// The node is new and the table is full. This claim can be added after members that are gone are
    /// forgotten.
    NeedsRoom(Claim<'c>),
    /// Another address claims the name of a member.
    Conflict {
        slot: Slot,
        claimant: Address,
    },
    /// The member has announced an incarnation that is not above `known`. It must refute an accusation with `known`.
    Outdated {
        known: u32,
    },
    /// The node is forgotten, and must first refute its death or leave with this `last` incarnation.
    Departed {
        last: u32,
    },
}

/// A member that did not answer a probe or a check of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Unreachable {
    pub(crate) slot: Slot,
    /// The incarnation that was tested. A member that has restarted has a higher one, and is not accused.
    pub(crate) incarnation: u32,
    pub(crate) symptom: Symptom,
}

/// What this node has observed of an unreachable member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Symptom {
    Silence,
    /// An ack came, but from a peer whose certificate does not carry the member's name. The suspicion takes
    /// the longest time.
    RelayedAck,
    /// The host refused a connection. That is evidence of a crash.
    Refusal,
    /// Another address claims the name. Peers that have accepted the new address will not confirm the suspicion, so
    /// it takes the shortest time.
    Moved,
}

/// The end of a suspicion that has timed out.
#[derive(Debug)]
pub(crate) struct Expiry {
    pub(crate) update: Update,
    /// If set, this accusation of the member is sent in place of the broadcast.
    pub(crate) direct_accusation: Option<Outgoing>,
}
