//! Commands for a gossip machine, their outcomes, and its events.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::delegate::Refusal;
use crate::swim::identity::{Address, LoggedName, Name, Peer};
use crate::swim::log::Notice;
use crate::swim::member::Member;
use crate::wire::encrypt::Key;
use crate::wire::error::Malformed;

/// The number of a command. The caller chooses it, and [`Event::Done`] returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub u64);

/// A command for a gossip machine.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Exchange full states with these peers, a few at the same time. Ends with [`Outcome::Joined`].
    ///
    /// If no peer has answered, those that closed their streams are tried again, at most three times within
    /// seven gossip intervals.
    Join {
        /// The number that [`Event::Done`] returns.
        id: CommandId,
        /// The peers to contact.
        peers: Vec<Peer>,
    },
    /// Leave the cluster. Ends with [`Outcome::Ok`] when the leave has been gossiped, at once if there are no
    /// other members, or with [`Failure::Timeout`]. The node still answers pings afterwards.
    Leave {
        /// The number that [`Event::Done`] returns.
        id: CommandId,
        /// The longest wait for the broadcast. Zero means no limit.
        timeout: Duration,
    },
    /// Announce new meta data, which applies at once. Ends like [`Command::Leave`].
    UpdateMeta {
        /// The number that [`Event::Done`] returns.
        id: CommandId,
        /// The new meta data, at most [`crate::swim::META_MAX`] bytes.
        meta: Vec<u8>,
        /// The longest wait for the broadcast. Zero means no limit.
        timeout: Duration,
    },
    /// Measure the round-trip time to a node. Ends with [`Outcome::Pong`] or [`Failure::NoResponse`].
    Ping {
        /// The number that [`Event::Done`] returns.
        id: CommandId,
        /// The node to ping. It need not be a member.
        peer: Peer,
    },
    /// Send a user message in a datagram of its own. It is not repeated, and its loss is not reported.
    Send {
        /// The recipient.
        to: Peer,
        /// The message. It must fit into one datagram.
        bytes: Vec<u8>,
    },
    /// Send a user message over a stream. Ends with [`Outcome::Ok`] when it is written.
    SendReliable {
        /// The number that [`Event::Done`] returns.
        id: CommandId,
        /// The recipient.
        to: Peer,
        /// The message, at most 20 MiB.
        bytes: Vec<u8>,
    },
    /// Send broadcasts that the delegate queued outside of a call. Without this command they wait for the
    /// next input, which may never come on a node without peers.
    Wake,
    /// Change the keyring. Ends with [`Outcome::Ok`] or [`Failure::Key`].
    Keyring {
        /// The number that [`Event::Done`] returns.
        id: CommandId,
        /// The key, and what to do with it.
        change: KeyChange,
    },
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

/// The reason why a change of the keyring was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// The key must be installed before it can become the primary one.
    #[error("requested key is not in the keyring")]
    NotInRing,
    /// The key is the primary one. Another key must become the primary one first.
    #[error("removing the primary key is not allowed")]
    IsPrimary,
}

/// An event of a gossip machine. A bare [`crate::swim::Gossip`] reports only `Done` and `Notice`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// A node became alive. The first one is the local node.
    Joined(Member),
    /// A node failed or left, as its state shows.
    Left(Member),
    /// The meta data of a node changed.
    Updated(Member),
    /// A second address claims the name of a member. The member list did not change.
    Conflict {
        /// The member that has the name.
        existing: Member,
        /// The address in the rejected claim.
        other: Address,
    },
    /// A user message was received.
    Message {
        /// The socket address of the sender.
        from: Address,
        /// The message, as the sender passed it.
        bytes: Vec<u8>,
    },
    /// A node answered the direct ping of a probe.
    PingCompleted {
        /// The probed member.
        member: Member,
        /// The round-trip time.
        rtt: Duration,
        /// The payload of the ack. Empty if it has none.
        payload: Vec<u8>,
    },
    /// A command has ended.
    Done {
        /// The number that the caller gave the command.
        id: CommandId,
        /// The result of the command.
        outcome: Outcome,
    },
    /// A log line.
    Notice(Notice),
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The command succeeded.
    Ok,
    /// A join has ended. It failed if `contacted` is empty.
    Joined {
        /// The peers that exchanged states with this node.
        contacted: Vec<Address>,
        /// The other peers, each with the reason.
        failed: Vec<(Address, ExchangeError)>,
    },
    /// A ping was answered after this round-trip time.
    Pong(Duration),
    /// The command failed.
    Failed(Failure),
}

/// The reason why a command failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// The broadcast was not sent often enough in time. It stays queued.
    #[error("timeout waiting for the broadcast to be sent")]
    Timeout,
    /// The node did not answer within [`crate::swim::Config::probe_timeout`].
    #[error("no response")]
    NoResponse,
    /// The meta data has this many bytes, which is too long. Nothing was changed.
    #[error("the meta data is {0} bytes long; the limit is 512")]
    MetaTooLong(usize),
    /// The message has this many bytes, which is too long. Nothing was sent.
    #[error("the message is {0} bytes long; the limit is 20 MiB")]
    MessageTooLong(usize),
    /// The stream broke. The peer may have received the message.
    #[error(transparent)]
    Stream(ExchangeError),
    /// The local node has left, and announces nothing more.
    #[error("this node has left")]
    Left,
    /// The delegate or the list of allowed networks rejects the local node's own claim. Nothing was changed.
    #[error("refused: {0}")]
    Refused(String),
    /// [`crate::swim::Config::require_node_names`] is set, and the peer has no name. Nothing was sent.
    #[error("a node name is required")]
    NameRequired,
    /// The keyring rejected the change.
    #[error(transparent)]
    Key(#[from] KeyringError),
}

pub(crate) type ExchangeResult = Result<(), ExchangeError>;

/// Why an exchange over a stream failed. The messages are those of HashiCorp's Serf, where it has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExchangeError {
    /// The peer's host refused the connection: no process listens on the port.
    #[error("{0}")]
    ConnectionRefused(String),
    /// Another error of the transport.
    #[error("{0}")]
    Io(String),
    /// The connection to this address was not established in time.
    #[error("dial tcp {0}: i/o timeout")]
    DialTimeout(Address),
    /// The stream was connected, but the exchange did not end in time.
    #[error("i/o timeout")]
    Timeout,
    /// The peer closed the stream before its message was complete.
    #[error("EOF")]
    Closed,
    /// The node at the address did not answer a ping for this name.
    #[error("a node other than '{}' uses this address", LoggedName(.0.as_bytes()))]
    OtherNode(Name),
    /// [`crate::swim::Config::require_node_names`] is set, and the peer has no name. It was not dialled.
    #[error("a node name is required")]
    NameRequired,
    /// The peer replied with this error text, which is cut after 512 bytes.
    #[error("remote error: {0}")]
    Remote(String),
    /// The reply does not belong to the request.
    #[error("unexpected reply")]
    UnexpectedReply,
    /// The request exceeds 20 MiB. It was not sent.
    #[error("the local state is larger than peers accept")]
    StateTooLarge,
    /// The protocol versions of a node are outside of the range that all nodes support.
    #[error("{0}")]
    Versions(String),
    /// The delegate rejected the peer's state. No member was changed.
    #[error("merge refused: {0}")]
    MergeRefused(Refusal),
    /// The reply could not be decrypted or decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
}
