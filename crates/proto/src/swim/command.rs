//! Commands for a gossip machine, and their results. The owner numbers its commands; [`Event::Done`] returns
//! the number.

use crate::prelude::*;
use crate::swim::{Address, Name, Notice};
use crate::wire::Key;

/// The number of a command. The owner chooses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub u64);

/// The address of a node, and its name if known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The address.
    pub addr: Address,
    /// The name, if known.
    pub name: Option<Name>,
}

impl Peer {
    /// A node with this address. An empty name stands for an unknown one.
    pub(crate) fn new(addr: Address, name: Name) -> Self {
        Self { addr, name: (!name.as_bytes().is_empty()).then_some(name) }
    }

    pub(crate) fn is_nameless(&self) -> bool {
        self.name.as_ref().is_none_or(|n| n.as_bytes().is_empty())
    }
}

/// A command of the owner.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Exchange full states with these peers, a few at the same time. Ends with [`Outcome::Joined`].
    Join {
        /// The number of the command.
        id: CommandId,
        /// The peers to contact.
        peers: Vec<Peer>,
    },
    /// Leave the cluster. Ends with [`Outcome::Ok`] when the leave has been gossiped, at once if there are no
    /// other members, or with [`Failure::Timeout`]. The node still answers pings afterwards.
    Leave {
        /// The number of the command.
        id: CommandId,
        /// Maximum time to wait. Zero for no limit.
        timeout: Duration,
    },
    /// Announce new meta data, which applies at once. Ends with [`Outcome::Ok`] when it has been gossiped, at
    /// once if there are no other members, or with [`Failure::Timeout`].
    UpdateMeta {
        /// The number of the command.
        id: CommandId,
        /// The meta data, at most [`crate::swim::META_MAX`] bytes.
        meta: Vec<u8>,
        /// Maximum time to wait. Zero for no limit.
        timeout: Duration,
    },
    /// Measure the round-trip time to a node. Ends with [`Outcome::Pong`] or [`Failure::NoResponse`].
    Ping {
        /// The number of the command.
        id: CommandId,
        /// The node to ping.
        peer: Peer,
    },
    /// Send a user message in a datagram of its own. It is not repeated, and its loss is not reported.
    Send {
        /// The recipient.
        to: Peer,
        /// The message.
        bytes: Vec<u8>,
    },
    /// Send a user message over a stream. Ends with [`Outcome::Ok`] when it is written.
    SendReliable {
        /// The number of the command.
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
        /// The number of the command.
        id: CommandId,
        /// The change.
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

/// An event that a gossip machine reports to its owner.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// A command is finished.
    Done {
        /// The number of the command.
        id: CommandId,
        /// Its result.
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
    /// A join is finished. It failed if `contacted` is empty.
    Joined {
        /// The peers that exchanged states with this node.
        contacted: Vec<Address>,
        /// The other peers, with the reason.
        failed: Vec<(Address, String)>,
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
    /// The node did not answer in time.
    #[error("no response")]
    NoResponse,
    /// The meta data is too long. Nothing was changed.
    #[error("the meta data is {0} bytes long; the limit is 512")]
    MetaTooLong(usize),
    /// The message is too long. Nothing was sent.
    #[error("the message is {0} bytes long; the limit is 20 MiB")]
    MessageTooLong(usize),
    /// The stream broke.
    #[error("{0}")]
    Stream(String),
    /// The local node has left, and announces nothing more.
    #[error("this node has left")]
    Left,
    /// The delegate or the list of allowed networks rejects the local node's own claim. Nothing was changed.
    #[error("refused: {0}")]
    Refused(String),
    /// The configuration requires a node name, and none was given.
    #[error("a node name is required")]
    NameRequired,
    /// The keyring rejected the change.
    #[error(transparent)]
    Key(#[from] crate::swim::keyring::KeyringError),
}
