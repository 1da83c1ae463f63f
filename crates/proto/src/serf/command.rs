//! Commands from the driver to a node, and their results. The driver chooses the id of each command, and the
//! [`crate::serf::Event::Done`] that ends the command carries it.

use crate::prelude::*;
use crate::serf::{EventTooLong, Query, QueryKey, RespondError, Tags, TagsTooLong};
use crate::swim::{Address, CommandId, Name, Peer};

/// A command from the driver.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Join the cluster of these peers. Ends with [`Outcome::Joined`]. Joins run one after another. At most
    /// 64 wait; further ones end with [`Failure::TooManyJoins`].
    Join {
        /// The id of this command.
        id: CommandId,
        /// The peers to contact. All of them are contacted.
        peers: Vec<Peer>,
        /// Whether to ignore user events that were fired before the join.
        ignore_old: bool,
    },
    /// Announce a leave and leave the cluster. Ends with [`Outcome::Ok`], normally within two
    /// [`crate::serf::Config::broadcast_timeout`]s and a [`crate::serf::Config::leave_propagate_delay`]. A stalled write
    /// to the snapshot file can add another `broadcast_timeout`.
    ///
    /// The node still answers peers afterwards, until it is dropped. A second leave waits for the first.
    Leave {
        /// The id of this command.
        id: CommandId,
    },
    /// Declare that a failed member has left. Ends with [`Outcome::Ok`] when the intent has been gossiped, or
    /// with [`Failure::ForceLeaveTimeout`]. A live member refutes the intent. An unknown name is not an
    /// error.
    ForceLeave {
        /// The id of this command.
        id: CommandId,
        /// The name of the member.
        name: Name,
        /// Whether all nodes remove the member from their lists at once.
        prune: bool,
    },
    /// Replace all tags of this node. They apply at once. Ends with [`Outcome::Ok`] when they have been
    /// gossiped, or with [`Failure::TagsTimeout`].
    SetTags {
        /// The id of this command.
        id: CommandId,
        /// The new tags.
        tags: Tags,
    },
    /// Send one UDP ping. Ends with [`Outcome::Pong`], or with [`Failure::Gossip`] after the probe timeout.
    Ping {
        /// The id of this command.
        id: CommandId,
        /// The node to ping.
        peer: Peer,
    },
    /// Answers [`crate::serf::Event::KeysChanged`]: whether the keys were stored. The node forwards the result to
    /// the node that sent the key query. There is no [`crate::serf::Event::Done`].
    KeysStored {
        /// The key from the event.
        key: QueryKey,
        /// The error message if the keys were not stored.
        result: Result<(), String>,
    },
    /// Fire a user event. Ends at once: with [`Outcome::Ok`] when the event is queued, or with
    /// [`Failure::EventTooLong`]. This node receives the event too.
    ///
    /// An event within [`crate::serf::Config::user_event_size_limit`] may still be too long for a datagram. It then
    /// spreads only by push/pull, which takes longer. A warning is logged.
    UserEvent {
        /// The id of this command.
        id: CommandId,
        /// The name of the event. Any bytes are valid, and it may be empty.
        name: Name,
        /// The payload.
        payload: Vec<u8>,
        /// Whether only the latest event of this name matters.
        coalesce: bool,
    },
    /// Send a query to the cluster. Ends at once with [`Outcome::QueryStarted`] or a [`Failure`]. Acks and
    /// responses follow as [`crate::serf::Event::QueryReply`], and [`crate::serf::Event::QueryEnded`] comes last.
    Query {
        /// The id of this command and of the query. It must differ from those of all running queries.
        id: CommandId,
        /// The query.
        query: Query,
    },
    /// End a running query now, with [`crate::serf::QueryOutcome::Closed`].
    CloseQuery {
        /// The id of the query.
        id: CommandId,
    },
    /// Respond to a query. Ends at once: with [`Outcome::Ok`] when the response is sent, or with
    /// [`Failure::Respond`].
    Respond {
        /// The id of this command.
        id: CommandId,
        /// The query to respond to.
        key: QueryKey,
        /// The response.
        payload: Vec<u8>,
    },
    /// Answers [`crate::serf::Event::Snapshot`]. There is no [`crate::serf::Event::Done`].
    SnapshotWritten {
        /// Whether everything was written.
        done: bool,
    },
    /// Stop the node. Ends with [`Outcome::Ok`] at once, and all pending commands end with
    /// [`Failure::Shutdown`]. The node ignores all further input, and the driver should drop its streams.
    /// Without a leave before, peers detect a failure.
    Shutdown {
        /// The id of this command.
        id: CommandId,
    },
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The command succeeded.
    Ok,
    /// A join has ended.
    Joined {
        /// The peers that were contacted.
        contacted: Vec<Address>,
        /// The peers that could not be contacted, each with the error. The join failed if only this list has
        /// entries.
        failed: Vec<(Address, String)>,
    },
    /// A ping was answered after this time.
    Pong(Duration),
    /// A query was queued for sending.
    QueryStarted {
        /// Lamport time of the query clock.
        ltime: u64,
        /// How long responses are accepted, from now on.
        timeout: Duration,
        /// Number of members present, including this node.
        present: usize,
    },
    /// The command failed.
    Failed(Failure),
}

/// Why a command failed. Messages that operators see match those of HashiCorp's Serf.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// The node is leaving, has left or was shut down. No peer was contacted.
    #[error("Serf can't Join after Leave or Shutdown")]
    CannotJoin,
    /// Too many joins are waiting. No peer was contacted.
    #[error("too many joins are pending; retry later")]
    TooManyJoins,
    /// The node was shut down before the leave. Nothing was changed.
    #[error("Leave called after Shutdown")]
    CannotLeave,
    /// The node was shut down before the command ended.
    #[error("the node was shut down")]
    Shutdown,
    /// The intent was not gossiped often enough in time. It applies on this node and stays queued.
    #[error("timed out broadcasting node removal")]
    ForceLeaveTimeout,
    /// The name is too long for a datagram. The intent applies on this node only.
    #[error("node name of {0} bytes does not fit in a datagram")]
    NameTooLong(usize),
    /// The tags are too long. Nothing was changed.
    #[error(transparent)]
    TagsTooLong(#[from] TagsTooLong),
    /// The user event is too long. It was not sent.
    #[error(transparent)]
    EventTooLong(#[from] EventTooLong),
    /// The configured protocol version has no queries. The query was not sent.
    #[error("Feature not supported")]
    NotSupported,
    /// The encoded query exceeds this limit: [`crate::serf::Config::query_size_limit`], or the room in a datagram.
    /// The query was not sent.
    #[error("query exceeds limit of {0} bytes")]
    QueryTooLong(usize),
    /// The query has more recipients than this node can track. The query was not sent.
    #[error("too many queries are pending; retry later")]
    TooManyQueries,
    /// The response was not sent.
    #[error(transparent)]
    Respond(#[from] RespondError),
    /// The new tags were not gossiped often enough in time. They apply and stay queued.
    #[error("timeout waiting for update broadcast")]
    TagsTimeout,
    /// Another error of the gossip layer.
    #[error(transparent)]
    Gossip(crate::swim::Failure),
}
