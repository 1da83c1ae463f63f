//! The interface to the layer above gossip. The machine passes the delegate to every call that may need it. A
//! delegate cannot call back into the machine: it answers, and queues its own work.

use crate::prelude::*;
use crate::swim::{Address, Backlog, Identity, Instant, Member, PeerCertificate, Recipient, State};

/// The layer above. All methods have defaults that do nothing, so a program that needs only membership
/// implements none.
pub trait Delegate {
    /// Reports an event. Events are reported in the order in which they happen.
    fn notify(&mut self, now: Instant, what: Notification<'_>) {
        let _ = (now, what);
    }

    /// Adds messages of the layer above to a datagram for `to`, as many as fit. Each costs its length and
    /// `overhead` bytes of `limit`. A [`crate::swim::TransmitQueue`] skips the messages that came from `to`.
    fn broadcasts(
        &mut self,
        now: Instant,
        to: Recipient,
        overhead: usize,
        limit: usize,
        put: &mut dyn FnMut(&[u8]),
    ) {
        let _ = (now, to, overhead, limit, put);
    }

    /// Whether messages wait to be gossiped. Gossip rounds continue while this is true.
    fn has_broadcasts(&self) -> bool {
        false
    }

    /// The size of the queued messages, with `overhead` bytes for each. It determines the part of a datagram
    /// that [`Delegate::broadcasts`] gets while membership changes are queued, too. The default reports an
    /// unlimited size.
    fn backlog(&self, overhead: usize) -> Backlog {
        let _ = overhead;
        Backlog { bytes: if self.has_broadcasts() { usize::MAX } else { 0 }, ..Backlog::default() }
    }

    /// Appends the state of the layer above to a push/pull. `join` is true if a node is joining.
    fn local_state(&mut self, join: bool, out: &mut Vec<u8>) {
        let _ = (join, out);
    }

    /// Whether to accept a claim that a node is alive. Called for all such claims, also for those of the
    /// local node. Claims without all six versions are rejected before. An error leaves the member list
    /// unchanged.
    fn accept_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
        let _ = claim;
        Ok(())
    }

    /// Whether to merge the state of a peer when a node joins. `claims` has all its members. An error cancels
    /// the merge.
    fn accept_merge(&mut self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        let _ = claims;
        Ok(())
    }

    /// Whether to call [`Delegate::accept_merge`]. If not, its list is not built.
    fn filters_merges(&self) -> bool {
        false
    }

    /// Whether a joining peer that [`Delegate::accept_merge`] rejects gets the reason instead of the local
    /// state. By default it gets the state, as from HashiCorp's Serf: then each side rejects only for itself.
    fn explains_refusals(&self) -> bool {
        false
    }

    /// Appends the payload of the ack to a direct ping. Returns false for no payload.
    fn ack_payload(&mut self, out: &mut Vec<u8>) -> bool {
        let _ = out;
        false
    }
}

/// A delegate that does nothing.
impl Delegate for () {}

/// A claim of a peer about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim<'a> {
    /// The name of the node.
    pub name: &'a [u8],
    /// The host of its address, as bytes.
    pub host: &'a [u8],
    /// The port of its address.
    pub port: u16,
    /// The meta data.
    pub meta: &'a [u8],
    /// The protocol versions, as received: minimum, maximum and current version of gossip, then of the layer
    /// above.
    pub versions: &'a [u8],
    /// The claimed state.
    pub state: State,
    /// The incarnation.
    pub incarnation: u32,
}

impl<'a> Claim<'a> {
    /// The claim that a node is alive.
    pub(crate) fn alive(node: &'a Identity, incarnation: u32) -> Self {
        Self {
            name: node.name.as_bytes(),
            host: node.addr.host.as_bytes(),
            port: node.addr.port,
            meta: &node.meta,
            versions: &node.versions,
            state: State::Alive,
            incarnation,
        }
    }

    /// The claimed identity of the node. Its versions are 0 unless the claim has all six.
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            name: self.name.into(),
            addr: Address::new(self.host, self.port),
            meta: self.meta.into(),
            versions: *self.versions.first_chunk().unwrap_or(&[0; 6]),
        }
    }
}

/// The reason why a policy rejected a claim, as text for the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// An event that is reported to a delegate.
#[derive(Debug)]
#[non_exhaustive]
pub enum Notification<'a> {
    /// An unknown, dead or left node became alive. The first one is the local node, at the start.
    Joined(&'a Member),
    /// A node was declared dead, or left.
    Left(&'a Member),
    /// The meta data of an alive node changed.
    Updated(&'a Member),
    /// A claim with another address for a known name was rejected.
    Conflict {
        /// The known node.
        existing: &'a Member,
        /// The address in the claim.
        other: &'a Address,
        /// The meta data in the claim.
        meta: &'a [u8],
    },
    /// A user message was received.
    Message {
        /// The socket address of the sender.
        from: &'a Address,
        /// The certificate of the sender, from transports with certificates.
        certificate: Option<&'a dyn PeerCertificate>,
        /// The message.
        bytes: &'a [u8],
    },
    /// A push/pull transferred the peer's state of the layer above. The member lists are merged already.
    RemoteState {
        /// The state. Empty if a joining peer has none.
        bytes: &'a [u8],
        /// Whether a node is joining.
        join: bool,
        /// Whether this node started the push/pull.
        initiated: bool,
    },
    /// A node answered the direct ping of a probe in time.
    PingCompleted {
        /// The node.
        member: &'a Member,
        /// The round-trip time.
        rtt: Duration,
        /// The payload of the ack.
        payload: &'a [u8],
    },
}
