//! Commands for a gossip machine, their outcomes, and its events.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::exchange_error::ExchangeError;
use crate::swim::identity::{Address, Peer};
use crate::swim::log::Notice;
use crate::swim::member::Member;
use crate::swim::seeds::{SeedCommand, SeedEvent};
use crate::wire::encrypt::Key;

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
    /// A command for the join list with this number. Only a [`Membership`](crate::swim::Membership) runs it, and
    /// uses the highest command numbers for the pings and joins that it starts itself.
    #[doc(hidden)]
    Seeds(u64, SeedCommand),
    /// Ends each running join that another node has answered, so that a silent peer does not delay it.
    #[doc(hidden)]
    EndAnsweredJoins,
    /// Ends a join with its results so far.
    #[doc(hidden)]
    EndJoin(CommandId),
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
    /// A request or a report about the join list with this number.
    #[doc(hidden)]
    Seeds(u64, SeedEvent),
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
