//! Commands for a node, and their outcomes.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::query::{Query, QueryKey, RespondError};
use crate::serf::request::{RequestError, RequestKey};
use crate::serf::state::{Decision, StateError, Write};
use crate::serf::tags::{Tags, TagsTooLong};
use crate::serf::trust::TrustError;
use crate::serf::user_event::EventTooLong;
use crate::swim::{self, Address, CommandId, ExchangeError, KeyChange, Name, Peer, SeedCommand};

/// A command for a node.
///
/// The caller chooses the `id`. Exactly one [`Event::Done`](super::Event::Done) with this id reports the
/// [`Outcome`]. `CloseQuery`, `KeysStored`, `SnapshotWritten` and `StateStored` have no outcome.
///
/// On a node that has shut down, commands end with a [`Failure`], usually [`Failure::Shutdown`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Join the cluster of these peers. Ends with [`Outcome::Joined`].
    ///
    /// Joins run one after another. At most 64 wait; further ones end with [`Failure::TooManyJoins`].
    Join {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The peers to contact. All of them are contacted.
        peers: Vec<Peer>,
        /// Whether to ignore user events that were fired before the join.
        ignore_old: bool,
    },
    /// Announce a leave and leave the cluster.
    ///
    /// Ends with [`Outcome::Ok`], normally within two `broadcast_timeout`s and a `leave_propagate_delay`. A
    /// stalled write to the snapshot file can add another `broadcast_timeout`. A node with shared values
    /// [hands them over](Command::HandOver) first.
    ///
    /// The node still answers peers afterwards. A second leave waits for the first.
    Leave {
        /// The id under which the outcome is reported.
        id: CommandId,
    },
    /// Declare that a failed member has left. A live member refutes the intent. An unknown name is not an
    /// error.
    ///
    /// Ends with [`Outcome::Ok`] when the intent has been gossiped, or with [`Failure::ForceLeaveTimeout`].
    /// A name that does not fit into a datagram ends with [`Failure::NameTooLong`].
    ForceLeave {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The name of the member.
        name: Name,
        /// Whether all nodes remove the member from their lists at once.
        prune: bool,
    },
    /// Replace all tags of this node. They apply at once.
    ///
    /// Ends with [`Outcome::Ok`] when they have been gossiped, or with [`Failure::TagsTimeout`].
    /// Tags that are not applied end with [`Failure::TagsTooLong`] or [`Failure::Gossip`].
    SetTags {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The new tags, at most [`META_MAX`](super::META_MAX) bytes when encoded.
        tags: Tags,
    },
    /// Send one UDP ping. Ends with [`Outcome::Pong`], or with [`Failure::Gossip`] after the probe timeout.
    Ping {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The node to ping. It need not be a member.
        peer: Peer,
    },
    /// Report whether the keys of [`Event::KeysChanged`](super::Event::KeysChanged) were stored. The node
    /// sends the result to the sender of the key query.
    KeysStored {
        /// The `key` of the event, which identifies the key query.
        key: QueryKey,
        /// The error message if the keys were not stored.
        result: Result<(), String>,
    },
    /// Fire a user event, which this node receives too. Ends at once, with [`Outcome::Ok`] or
    /// [`Failure::EventTooLong`].
    ///
    /// An event that is too long for a datagram spreads only by push/pull, and logs a warning.
    UserEvent {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The name of the event. Any bytes are valid, and it may be empty.
        name: Name,
        /// The data for the recipients. It may be empty.
        payload: Vec<u8>,
        /// Whether only the latest event of this name matters.
        coalesce: bool,
    },
    /// Send a query. Ends at once, with [`Outcome::QueryStarted`] or a [`Failure`].
    ///
    /// Acks and responses follow as [`Event::QueryReply`](super::Event::QueryReply), and
    /// [`Event::QueryEnded`](super::Event::QueryEnded) comes last.
    Query {
        /// The id of this command and of the query. It must differ from those of all running queries.
        id: CommandId,
        /// The name, payload, recipients and timeout of the query.
        query: Query,
    },
    /// End a running query, with [`QueryOutcome::Closed`](super::QueryOutcome::Closed).
    CloseQuery {
        /// The id of the command that started the query. An unknown id is ignored.
        id: CommandId,
    },
    /// Respond to a received query. Ends at once, with [`Outcome::Ok`] or [`Failure::Respond`].
    Respond {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The [`key`](super::QueryEvent::key) of the query.
        key: QueryKey,
        /// The response. Encoded, it must fit in `query_response_size_limit`.
        payload: Vec<u8>,
    },
    /// Report the result of the write that [`Event::Snapshot`](super::Event::Snapshot) requested.
    SnapshotWritten {
        /// Whether everything was written. The node repeats a failed write.
        done: bool,
    },
    /// Stop the node at once. Pending commands end with [`Failure::Shutdown`].
    ///
    /// The node ignores all further input, and the driver should drop its streams. Without a leave before,
    /// peers detect a failure.
    Shutdown {
        /// The id under which the outcome is reported.
        id: CommandId,
    },
    /// Change the replicated state. Ends with [`Outcome::Ok`] when the write is in effect and has the copies
    /// that it asks for, or with [`Failure::State`].
    Write {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The change.
        write: Write,
    },
    /// Report the result of the write that [`Event::StoreState`](super::Event::StoreState) requested.
    StateStored {
        /// The error message if the addition was not stored. The disk must then have none of it.
        result: Result<(), String>,
    },
    /// Send a request to one member, which may be this node. Ends with [`Outcome::Response`] or [`Failure::Request`].
    Request {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The name of the member.
        to: Name,
        /// At most [`BODY_MAX`](super::BODY_MAX) bytes.
        body: Vec<u8>,
        /// The longest wait for the response. More than 10 minutes count as 10 minutes.
        timeout: Duration,
    },
    /// Answer a received request. Ends at once, with [`Outcome::Ok`] or [`Failure::Request`].
    Reply {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The [`key`](super::Request::key) of the request.
        key: RequestKey,
        /// The response of at most [`BODY_MAX`](super::BODY_MAX) bytes, or the reason for a rejection.
        response: Result<Vec<u8>, String>,
    },
    /// Lock or unlock the keys of this node. While they are locked, it rejects all key queries and forwards none.
    /// Ends at once, with [`Outcome::Ok`].
    #[doc(hidden)]
    LockKeys {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// False unlocks the keys.
        is_locked: bool,
    },
    /// Change the keyring of this node alone, also while it is locked. The caller stores the keys. Ends at once, with
    /// [`Outcome::Ok`] or [`Failure::Gossip`].
    #[doc(hidden)]
    ChangeKeys {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The change.
        change: KeyChange,
    },
    /// Remove another member from the list of this node, whatever its status. A member that still has a valid key
    /// refutes this and returns. Ends at once, with [`Outcome::Ok`].
    #[doc(hidden)]
    Expel {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// The name of the member. The name of this node is ignored.
        name: Name,
    },
    /// Announce that this node will not answer for at most this time, because its process restarts. Peers keep it in
    /// service meanwhile. Member events and user events then wait in the [resumption](crate::serf::Node::resumption), so
    /// the driver must end the node. Ends at once, with [`Outcome::Ok`].
    #[doc(hidden)]
    Pause {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// Peers accept at most 30 s.
        duration: Duration,
    },
    /// A command for the join list with this number. It has no outcome.
    #[doc(hidden)]
    Seeds(u64, SeedCommand),
    /// Answer the pings for the [alias](crate::swim::seed_alias) of each of these entries of a join list. It has no outcome.
    #[doc(hidden)]
    AnswerForSeeds(Vec<String>),
    /// Refuse further writes of shared values, and wait until a member that stays has all values of this node.
    ///
    /// Ends within 20 s, with [`Outcome::Ok`] or [`StateError::NotHandedOver`]. The last member of a cluster has nothing
    /// to hand over. A second command has the outcome of the first.
    HandOver {
        /// The id under which the outcome is reported.
        id: CommandId,
    },
    /// Apply an operator's decision about the shared values. Ends with [`Outcome::Ok`] or [`Failure::State`].
    Decide {
        /// The id under which the outcome is reported.
        id: CommandId,
        /// What the operator has decided.
        decision: Decision,
    },
    /// Count and log a call that the driver has refused because of its sender's role. It has no outcome.
    #[doc(hidden)]
    RecordRefusal {
        /// The name of the sender.
        sender: Name,
        /// The missing right.
        error: TrustError,
    },
    /// Ends each running join that another node has answered, so that a silent peer does not delay it.
    #[doc(hidden)]
    EndAnsweredJoins,
    /// Nobody waits for this join or request any more, so it must not hold up others. It still ends with a result.
    #[doc(hidden)]
    Abandon(CommandId),
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The command succeeded.
    Ok,
    /// A join has ended. It failed if only `failed` has entries.
    Joined {
        /// The peers with which this node exchanged states.
        contacted: Vec<Address>,
        /// The other peers, each with its error.
        failed: Vec<(Address, ExchangeError)>,
    },
    /// A ping was answered after this time.
    Pong(Duration),
    /// A query was queued for sending.
    QueryStarted {
        /// Lamport time of the query.
        ltime: u64,
        /// How long replies are accepted, from this event on.
        timeout: Duration,
        /// Number of members that are alive or leaving, including this node.
        present: usize,
    },
    /// The command failed.
    Failed(Failure),
    /// A member has answered a request with this body.
    Response(Vec<u8>),
    /// A record is in effect. It would have invalidated the values of these keys, so the node has rewritten them.
    #[doc(hidden)]
    Rewritten(Vec<Name>),
}

/// Why a command failed. Nothing was changed or sent, unless the variant says otherwise. Messages that operators see
/// match those of HashiCorp's Serf.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// The node is leaving, has left or was shut down.
    #[error("Serf can't Join after Leave or Shutdown")]
    CannotJoin,
    /// 64 joins are already waiting for the running one.
    #[error("too many joins are pending; retry later")]
    TooManyJoins,
    /// The node was shut down before the leave.
    #[error("Leave called after Shutdown")]
    CannotLeave,
    /// The node was shut down before the command ended. The command may have taken effect.
    #[error("the node was shut down")]
    Shutdown,
    /// The intent was not gossiped often enough in time. It applies on this node and stays queued.
    #[error("timed out broadcasting node removal")]
    ForceLeaveTimeout,
    /// The name, of this length, is too long for a datagram. The intent applies on this node only.
    #[error("node name of {0} bytes does not fit in a datagram")]
    NameTooLong(usize),
    /// The encoded tags are too long.
    #[error(transparent)]
    TagsTooLong(#[from] TagsTooLong),
    /// The user event is too long.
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
    /// The response to a query was not sent.
    #[error(transparent)]
    Respond(#[from] RespondError),
    /// The new tags were not gossiped often enough in time. They apply and stay queued.
    #[error("timeout waiting for update broadcast")]
    TagsTimeout,
    /// The gossip layer rejected the new tags, or a ping was not answered.
    #[error(transparent)]
    Gossip(swim::Failure),
    /// The replicated state cannot be read or written.
    #[error(transparent)]
    State(#[from] StateError),
    /// A request has no response, or a response was not sent.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The role of this node does not allow the command, or a record is refused.
    #[error(transparent)]
    Trust(#[from] TrustError),
}
