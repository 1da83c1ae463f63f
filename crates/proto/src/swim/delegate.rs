//! The interface to the layer above gossip. The machine passes the delegate to every call that may need it. A
//! delegate cannot call back into the machine: it answers, and queues its own work.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::broadcast::{Backlog, Recipient};
use crate::swim::certificate::PeerCertificate;
use crate::swim::finding::Finding;
use crate::swim::identity::{Address, Identity, Name, Peer};
use crate::swim::member::{Member, State};
use crate::swim::time::Instant;

/// The layer above. All methods have defaults that do nothing, so a program that needs only membership implements none.
///
/// ```
/// use serfdom_proto::swim::{Address, Config, Delegate, Gossip, Instant, Notification};
///
/// struct JoinCounter(usize);
///
/// impl Delegate for JoinCounter {
///     fn notify(&mut self, _now: Instant, notification: Notification<'_>) {
///         if let Notification::Joined(_) = notification {
///             self.0 += 1;
///         }
///     }
/// }
///
/// let mut joins = JoinCounter(0);
/// let config = Config::lan("a".into(), Address::new(&[10, 0, 0, 1], 7946));
/// Gossip::new(config, [1; 32], Instant::ZERO, &mut joins)?;
/// assert_eq!(joins.0, 1, "the local node has joined");
/// # Ok::<(), serfdom_proto::swim::ConfigError>(())
/// ```
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait Delegate {
    /// Reports an event. Events are reported in the order in which they happen.
    fn notify(&mut self, now: Instant, notification: Notification<'_>) {}

    /// Adds messages of the layer above to a datagram for `to`, as many as fit. Each costs its length and
    /// `overhead` bytes of `limit`. A [`crate::swim::TransmitQueue`] skips the messages that came from `to`.
    fn broadcasts(&mut self, to: Recipient, overhead: usize, limit: usize, put: &mut dyn FnMut(&[u8])) {}

    /// Whether messages wait to be gossiped. Gossip rounds continue while this is true.
    fn has_broadcasts(&self) -> bool {
        false
    }

    /// The size of the queued messages, with `overhead` bytes for each. It determines the part of a datagram
    /// that [`Delegate::broadcasts`] gets while membership changes are queued, too. Unlimited by default.
    fn backlog(&self, overhead: usize) -> Backlog {
        Backlog { bytes: if self.has_broadcasts() { usize::MAX } else { 0 }, ..Backlog::default() }
    }

    /// Appends the state of the layer above to a push/pull. `join` is true if a node is joining.
    fn local_state(&mut self, join: bool, out: &mut Vec<u8>) {}

    /// Whether to accept a claim that a node is alive. Called for all such claims, also for those of the local node.
    /// Claims without all six versions are rejected before.
    ///
    /// # Errors
    ///
    /// A [`Refusal`] rejects the claim. The member list stays unchanged, and the reason is logged.
    fn accept_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    /// Whether to merge the state of a peer, with all its members in `claims`, when a node joins.
    ///
    /// # Errors
    ///
    /// A [`Refusal`] cancels the merge. The member list stays unchanged.
    fn accept_merge(&mut self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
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

    /// Whether a node at another address may take over the name of a dead member as soon as it refutes the death.
    /// Applies only while [`crate::swim::Config::dead_node_reclaim`] is zero.
    fn releases_dead_names(&self) -> bool {
        false
    }

    /// Whether a member observes others on request, and reads reports of unreachable members. If that is false for
    /// the local node, it never receives [`Notification::Unreachable`].
    fn detects_unreachable(&self, member: &Identity) -> bool {
        false
    }

    /// Whether a member reads the replicated state of the Serf layer.
    #[doc(hidden)]
    fn reads_state(&self, member: &Identity) -> bool {
        false
    }

    /// Whether a member also reads the further parts of member states.
    #[doc(hidden)]
    fn reads_parts(&self, member: &Identity) -> bool {
        false
    }

    /// Whether members pass this message on byte for byte. A peer that sends the same bytes then has the message.
    #[doc(hidden)]
    fn is_forwarded_unchanged(&self, message: &[u8]) -> bool {
        false
    }

    /// Whether a member reads the digests of member lists.
    #[doc(hidden)]
    fn reads_list_digests(&self, member: &Identity) -> bool {
        false
    }

    /// Never called.
    #[doc(hidden)]
    #[deprecated(since = "0.4.0", note = "a joining node detects failures like any other")]
    fn awaits_first_state(&self) -> bool {
        false
    }

    /// A message for the target of a probe, which travels in the datagram of the ping.
    fn probe_attachment(&mut self, target: &Identity) -> Option<Vec<u8>> {
        None
    }

    /// Appends the payload of the ack to a direct ping. Returns false for no payload.
    fn ack_payload(&mut self, out: &mut Vec<u8>) -> bool {
        false
    }
}

/// A delegate that does nothing.
impl Delegate for () {}

/// A claim of a peer about a node, as received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim<'a> {
    /// The name of the node.
    pub name: &'a [u8],
    /// The host of its address. A valid IP address has 4 or 16 bytes, but a claim may have any number.
    pub host: &'a [u8],
    /// Its gossip port.
    pub port: u16,
    /// Its meta data: opaque bytes of the layer above.
    pub meta: &'a [u8],
    /// Its protocol versions, in the order of [`Identity::versions`]. A claim may have any number of them.
    pub versions: &'a [u8],
    /// The claimed state.
    pub state: State,
    /// The incarnation of the node that the claim refers to.
    pub incarnation: u32,
}

impl<'a> Claim<'a> {
    /// The claim that a node is alive.
    pub(crate) fn alive(Identity { name, addr, meta, versions }: &'a Identity, incarnation: u32) -> Self {
        let (name, host) = (name.as_bytes(), addr.host.as_bytes());
        Self { name, host, port: addr.port, meta, versions, state: State::Alive, incarnation }
    }

    pub(crate) fn addr(&self) -> Address {
        Address::new(self.host, self.port)
    }

    /// The bytes that the claimed identity would occupy.
    pub(crate) fn size(&self) -> usize {
        self.name.len() + self.meta.len() + self.host.len()
    }

    /// The claimed identity of the node. Its versions are 0 unless the claim has all six.
    pub(crate) fn identity(&self) -> Identity {
        let versions = self.versions.first_chunk().copied().unwrap_or_default();
        Identity { name: self.name.into(), addr: self.addr(), meta: self.meta.into(), versions }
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
    /// A claim was rejected, because a member at another address has its name.
    Conflict {
        /// The member that has the name.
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
        /// The certificate of the sender. Only some transports have certificates.
        certificate: Option<&'a dyn PeerCertificate>,
        /// The message, as the sender passed it.
        bytes: &'a [u8],
    },
    /// A push/pull transferred the peer's state of the layer above. The member lists are merged already.
    RemoteState {
        /// The state. Empty if a joining peer has none.
        bytes: &'a [u8],
        /// Whether the push/pull is part of a join.
        join: bool,
        /// Whether this node started the push/pull.
        initiated: bool,
    },
    /// A node answered the direct ping of a probe in time.
    PingCompleted {
        /// The probed member.
        member: &'a Member,
        /// The round-trip time.
        rtt: Duration,
        /// The payload of the ack. Empty if it has none.
        payload: &'a [u8],
    },
    /// Follows `Left` if no peer has answered this node during the whole suspicion. This node may be cut off.
    LostInSilence(&'a Member),
    /// A node that is unknown or dead here has pinged this node by name. So it lists this node as a member.
    UnknownPeer(&'a Peer),
    /// Precedes the `Left` of a member that was declared dead.
    Dead {
        /// The dead member.
        member: &'a Member,
        /// The reason.
        finding: &'a Finding,
    },
    /// Several observers cannot reach a member. `Reachable` or `Left` follows.
    Unreachable {
        /// The member, which is alive or suspect.
        member: &'a Member,
        /// The reason.
        finding: &'a Finding,
    },
    /// An unreachable member has answered again.
    Reachable(&'a Member),
    /// Follows `Left` if no peer has confirmed the suspicion. The peers are not told, and may still list the member.
    #[doc(hidden)]
    LostUnconfirmed(&'a Member),
    /// A member has answered a probe on a stream, but none of its datagrams.
    #[doc(hidden)]
    AnsweredOnlyByStream(&'a Member),
    /// Never reported.
    #[doc(hidden)]
    ExchangedInSurge { member: &'a Member, join: bool },
    /// The members of another site do not answer, apart from `exception`. Repeated if `exception` changes.
    #[doc(hidden)]
    SiteLost { site: &'a Name, exception: Option<&'a Name> },
    /// A lost site answers again.
    #[doc(hidden)]
    SiteAnswered(&'a Name),
    /// Follows `Conflict` unless the claim may be old news about a member that has moved.
    #[doc(hidden)]
    Disputed { name: &'a Name, other: &'a Address },
}
