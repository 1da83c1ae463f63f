//! Commands for a node, and their outcomes.

use crate::prelude::*;
use crate::serf::{EventTooLong, Query, QueryKey, RespondError, Tags, TagsTooLong};
use crate::swim::{self, Address, CommandId, ExchangeError, Name, Peer};

/// A command for a node. The caller chooses its `id`. Exactly one [`Event::Done`](super::Event::Done) with this id
/// reports its [`Outcome`]. `CloseQuery`, `KeysStored` and `SnapshotWritten` have no outcome.
#[derive(Debug)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Command {
    /// Join the cluster by contacting all of these peers. With `ignore_old`, user events from before the join are
    /// not reported. Ends with [`Outcome::Joined`]. Joins run one after another, and at most 64 wait.
    Join { id: CommandId, peers: Vec<Peer>, ignore_old: bool },
    /// Announce a leave and leave the cluster. Ends with [`Outcome::Ok`], normally within two
    /// `broadcast_timeout`s and a `leave_propagate_delay`. A stalled write to the snapshot file can add another
    /// `broadcast_timeout`. The node still answers peers afterwards. A second leave waits for the first.
    Leave { id: CommandId },
    /// Declare that a failed member has left. With `prune`, all nodes remove it from their lists at once. Ends when
    /// the intent has been gossiped. A live member refutes the intent. An unknown name is not an error.
    ForceLeave { id: CommandId, name: Name, prune: bool },
    /// Replace all tags of this node. They apply at once. Ends when they have been gossiped.
    SetTags { id: CommandId, tags: Tags },
    /// Send one UDP ping. Ends with [`Outcome::Pong`], or with [`Failure::Gossip`] after the probe timeout.
    Ping { id: CommandId, peer: Peer },
    /// Answer a key query: report whether the keys of [`Event::KeysChanged`](super::Event::KeysChanged) were stored.
    KeysStored { key: QueryKey, result: Result<(), String> },
    /// Fire a user event, which this node receives too. With `coalesce`, only the latest event of this name matters.
    /// Ends at once. An event that is too long for a datagram spreads only by push/pull, and logs a warning.
    UserEvent { id: CommandId, name: Name, payload: Vec<u8>, coalesce: bool },
    /// Send a query. Ends at once with [`Outcome::QueryStarted`]. Its replies and its end follow as events with the
    /// same id, which must differ from those of all running queries.
    Query { id: CommandId, query: Query },
    /// End the running query with this id.
    CloseQuery { id: CommandId },
    /// Respond to a received query. Ends at once.
    Respond { id: CommandId, key: QueryKey, payload: Vec<u8> },
    /// Report whether the write of an [`Event::Snapshot`](super::Event::Snapshot) is `done`, or has failed.
    SnapshotWritten { done: bool },
    /// Stop the node at once. Pending commands end with [`Failure::Shutdown`]. The node ignores all further input,
    /// and the driver should drop its streams. Without a leave before, peers detect a failure.
    Shutdown { id: CommandId },
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Outcome {
    /// The command succeeded.
    Ok,
    /// A join has ended. It failed if only `failed` has entries.
    Joined { contacted: Vec<Address>, failed: Vec<(Address, ExchangeError)> },
    /// A ping was answered after this time.
    Pong(Duration),
    /// A query was queued. Replies are accepted for `timeout`. `present` counts the members, including this node.
    QueryStarted { ltime: u64, timeout: Duration, present: usize },
    /// The command failed.
    Failed(Failure),
}

/// Why a command failed. Nothing was changed or sent, unless the variant says otherwise. Messages that operators see
/// match those of HashiCorp's Serf.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe most variants")]
pub enum Failure {
    #[error("Serf can't Join after Leave or Shutdown")]
    CannotJoin,
    #[error("too many joins are pending; retry later")]
    TooManyJoins,
    #[error("Leave called after Shutdown")]
    CannotLeave,
    /// The node was shut down before the command ended. The command may have taken effect.
    #[error("the node was shut down")]
    Shutdown,
    /// The intent was not gossiped often enough in time. It applies on this node and stays queued.
    #[error("timed out broadcasting node removal")]
    ForceLeaveTimeout,
    /// The intent applies on this node only.
    #[error("node name of {0} bytes does not fit in a datagram")]
    NameTooLong(usize),
    #[error(transparent)]
    TagsTooLong(#[from] TagsTooLong),
    #[error(transparent)]
    EventTooLong(#[from] EventTooLong),
    /// The configured protocol version has no queries.
    #[error("Feature not supported")]
    NotSupported,
    /// The encoded query exceeds `query_size_limit`, or the room in a datagram.
    #[error("query exceeds limit of {0} bytes")]
    QueryTooLong(usize),
    /// The query has more recipients than this node can track.
    #[error("too many queries are pending; retry later")]
    TooManyQueries,
    #[error(transparent)]
    Respond(#[from] RespondError),
    /// The new tags were not gossiped often enough in time. They apply and stay queued.
    #[error("timeout waiting for update broadcast")]
    TagsTimeout,
    #[error(transparent)]
    Gossip(swim::Failure),
}
