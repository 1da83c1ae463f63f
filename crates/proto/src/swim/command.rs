//! Commands for a gossip machine, their outcomes, and its events.

use crate::prelude::*;
use crate::swim::{Address, KeyringError, LoggedName, Member, Name, Notice, Refusal};
use crate::wire::{Key, Malformed};

/// The number of a command. The caller chooses it, and [`Event::Done`] returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub u64);

/// A node to contact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The gossip address.
    pub addr: Address,
    /// The name, if known.
    pub name: Option<Name>,
}

impl Peer {
    /// A node with this address. An empty name stands for an unknown one.
    pub(crate) fn new(addr: Address, name: Name) -> Self {
        Self { addr, name: (!name.as_bytes().is_empty()).then_some(name) }
    }

    /// The bytes of the name. Empty if it is unknown.
    pub(crate) fn name(&self) -> &[u8] {
        self.name.as_ref().map_or(&[], Name::as_bytes)
    }
}

/// A command for a gossip machine. A `timeout` of zero means no limit.
#[derive(Debug)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Command {
    /// Exchange full states with these peers, a few at the same time. Ends with [`Outcome::Joined`].
    Join { id: CommandId, peers: Vec<Peer> },
    /// Leave the cluster. Ends with [`Outcome::Ok`] when the leave has been gossiped, at once if there are no
    /// other members, or with [`Failure::Timeout`]. The node still answers pings afterwards.
    Leave { id: CommandId, timeout: Duration },
    /// Announce new meta data of at most [`crate::swim::META_MAX`] bytes, which applies at once. Ends like `Leave`.
    UpdateMeta { id: CommandId, meta: Vec<u8>, timeout: Duration },
    /// Measure the round-trip time to a node. Ends with [`Outcome::Pong`] or [`Failure::NoResponse`].
    Ping { id: CommandId, peer: Peer },
    /// Send a user message in a datagram of its own. It is not repeated, and its loss is not reported.
    Send { to: Peer, bytes: Vec<u8> },
    /// Send a user message of at most 20 MiB over a stream. Ends with [`Outcome::Ok`] when it is written.
    SendReliable { id: CommandId, to: Peer, bytes: Vec<u8> },
    /// Send broadcasts that the delegate queued outside of a call. Without this command they wait for the
    /// next input, which may never come on a node without peers.
    Wake,
    /// Change the keyring. Ends with [`Outcome::Ok`] or [`Failure::Key`].
    Keyring { id: CommandId, change: KeyChange },
}

/// A change of the keyring.
#[derive(Debug, Clone)]
pub enum KeyChange {
    /// Add a key, which is then accepted for decryption. No effect if the key exists.
    Install(Key),
    /// Encrypt with this key. It must be in the keyring.
    Use(Key),
    /// Remove this key. It must not be the primary one, which encrypts.
    Remove(Key),
}

/// An event of a gossip machine. A bare [`crate::swim::Gossip`] reports only `Done` and `Notice`.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Event {
    /// A node became alive. The first one is the local node.
    Joined(Member),
    /// A node failed or left, as its state shows.
    Left(Member),
    /// The meta data of a node changed.
    Updated(Member),
    /// The `other` address claims the name of an `existing` node. The member list did not change.
    Conflict { existing: Member, other: Address },
    /// A user message was received from this socket address.
    Message { from: Address, bytes: Vec<u8> },
    /// A node answered the direct ping of a probe, with this payload in its ack.
    PingCompleted { member: Member, rtt: Duration, payload: Vec<u8> },
    /// A command has ended.
    Done { id: CommandId, outcome: Outcome },
    /// A log line.
    Notice(Notice),
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Outcome {
    /// The command succeeded.
    Ok,
    /// A join has ended. It failed if no peer was `contacted`.
    Joined { contacted: Vec<Address>, failed: Vec<(Address, ExchangeError)> },
    /// A ping was answered after this round-trip time.
    Pong(Duration),
    /// The command failed.
    Failed(Failure),
}

/// The reason why a command failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe most variants")]
pub enum Failure {
    /// The broadcast was not sent often enough in time. It stays queued.
    #[error("timeout waiting for the broadcast to be sent")]
    Timeout,
    #[error("no response")]
    NoResponse,
    #[error("the meta data is {0} bytes long; the limit is 512")]
    MetaTooLong(usize),
    #[error("the message is {0} bytes long; the limit is 20 MiB")]
    MessageTooLong(usize),
    #[error(transparent)]
    Stream(ExchangeError),
    #[error("this node has left")]
    Left,
    /// The delegate or the list of allowed networks rejects the local node's own claim. Nothing was changed.
    #[error("refused: {0}")]
    Refused(String),
    #[error("a node name is required")]
    NameRequired,
    #[error(transparent)]
    Key(#[from] KeyringError),
}

pub(crate) type ExchangeResult = Result<(), ExchangeError>;

/// Why an exchange over a stream failed. The messages are those of HashiCorp's Serf, where it has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe most variants")]
pub enum ExchangeError {
    /// The peer's host refused the connection: no process listens on the port.
    #[error("{0}")]
    ConnectionRefused(String),
    /// Another error of the transport.
    #[error("{0}")]
    Io(String),
    #[error("dial tcp {0}: i/o timeout")]
    DialTimeout(Address),
    #[error("i/o timeout")]
    Timeout,
    /// The peer closed the stream before its message was complete.
    #[error("EOF")]
    Closed,
    #[error("a node other than '{}' uses this address", LoggedName(.0.as_bytes()))]
    OtherNode(Name),
    #[error("a node name is required")]
    NameRequired,
    #[error("remote error: {0}")]
    Remote(String),
    #[error("unexpected reply")]
    UnexpectedReply,
    #[error("the local state is larger than peers accept")]
    StateTooLarge,
    /// The protocol versions of a node are outside of the range that all nodes support.
    #[error("{0}")]
    Versions(String),
    #[error("merge refused: {0}")]
    MergeRefused(Refusal),
    #[error(transparent)]
    Malformed(#[from] Malformed),
}
