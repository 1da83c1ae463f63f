//! Events that a node reports to its driver.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use derive_more::Display;

use crate::serf::command::Outcome;
use crate::serf::condition::Transition;
use crate::serf::member::{Member, Status};
use crate::serf::query::{QueryEvent, QueryKey, QueryOutcome, QueryReply};
use crate::serf::request::Request;
use crate::serf::snapshot::Write;
use crate::serf::state::Stored;
use crate::swim::{Address, CommandId, Identity, Name, Notice, SeedEvent};
use crate::wire::Key;

/// An event for the driver.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// Members joined, left, failed, changed or were reaped.
    Member(MemberEvent),
    /// A user event. Each one is reported once.
    User(UserEvent),
    /// A query for this node. Each one is reported once.
    Query(QueryEvent),
    /// An ack or a response to a query of this node.
    QueryReply {
        /// The command that started the query.
        id: CommandId,
        /// The ack or the response, with its sender.
        answer: QueryReply,
    },
    /// A query of this node has ended. Reported once for each query that started.
    QueryEnded {
        /// The command that started the query.
        id: CommandId,
        /// Whether the query was complete, timed out or was closed.
        reason: QueryOutcome,
    },
    /// A key query changed the keyring, and [`crate::serf::Config::store_keys`] is set. The driver must store
    /// the keys and answer with [`crate::serf::Command::KeysStored`], in the order of the events.
    KeysChanged {
        /// Identifies the key query in the answer.
        key: QueryKey,
        /// All keys. The first one is the primary key.
        keys: Vec<Key>,
    },
    /// This node lost its name to another node in a vote of the members. It has stopped as after
    /// [`crate::serf::Command::Shutdown`]. The driver should drop the node.
    NameLost {
        /// Number of votes for this node.
        ours: usize,
        /// Number of all votes.
        all: usize,
    },
    /// A command has ended.
    Done {
        /// The id that the caller chose for the command.
        id: CommandId,
        /// The result of the command.
        outcome: Outcome,
    },
    /// A write to the snapshot file is due. Only nodes with a snapshot file report this.
    Snapshot(Write),
    /// A message for the log.
    Notice(Notice),
    /// A member has changed, and [`crate::serf::Config::report_transitions`] is set.
    Transition(Box<Transition>),
    /// The shared value with this key was set, changed or deleted.
    ValueChanged(Name),
    /// The state of the member with this name has changed, appeared or disappeared.
    MemberStateChanged(Name),
    /// The driver must store this addition durably, and answer with [`crate::serf::Command::StateStored`]. The next one
    /// follows only after that, except for a last one when the node ends. Only nodes with
    /// [`crate::serf::Config::stored_state`] report this.
    StoreState(Box<Stored>),
    /// A member waits for a response. The driver should answer with [`crate::serf::Command::Reply`].
    Request(Request),
    /// A request or a report about the join list with this number.
    #[doc(hidden)]
    Seeds(u64, SeedEvent),
}

/// The same change of one or more members. Without coalescing there is always exactly one member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct MemberEvent<I = Name, A = Address> {
    /// The kind of change.
    pub kind: MemberEventKind,
    /// The members in their state right after the change.
    pub members: Vec<Member<I, A>>,
}

/// The kinds of member events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{}", self.as_str())]
pub enum MemberEventKind {
    /// The member joined, or returned after it had left or failed.
    Join,
    /// The member left, or an operator declared that it left.
    Leave,
    /// The member stopped responding.
    Failed,
    /// The tags, address or versions of the member changed.
    Update,
    /// The member was removed from the list: it was gone for long enough, or was pruned.
    Reap,
}

impl MemberEventKind {
    /// The event name that event handlers and RPC clients use.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Join => "member-join",
            Self::Leave => "member-leave",
            Self::Failed => "member-failed",
            Self::Update => "member-update",
            Self::Reap => "member-reap",
        }
    }
}

/// A change of the member table, before it is reported as a [`MemberEvent`].
#[derive(Debug, Clone)]
#[must_use]
pub(crate) struct MemberChange {
    pub(crate) kind: MemberEventKind,
    pub(crate) identity: Arc<Identity>,
    /// The status right after the change. For a reap, the last status.
    pub(crate) status: Status,
    /// Whether a leave intent caused the change: a failed member was declared to have left, or was pruned.
    pub(crate) is_forced: bool,
}

impl MemberChange {
    /// Whether the member has stopped taking part in the cluster with this change.
    pub(crate) fn is_departure(&self) -> bool {
        matches!(self.kind, MemberEventKind::Leave | MemberEventKind::Failed)
    }

    pub(crate) fn to_member(&self) -> Member {
        Member::new(&self.identity, self.status)
    }
}

/// A user event, fired by a node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
#[display("user-event: {name}")]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct UserEvent {
    /// Lamport time of the event clock.
    pub ltime: u64,
    /// The name of the event.
    pub name: Name,
    /// The payload. Empty if none was sent.
    #[cfg_attr(feature = "serde", serde(serialize_with = "serialize_bytes"))]
    pub payload: Arc<[u8]>,
    /// Whether only the latest event of this name matters. Always `false` if the event arrived by push/pull.
    pub coalesce: bool,
}

#[cfg(feature = "serde")]
fn serialize_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn user_event_display_contains_its_name() {
        let event = UserEvent { ltime: 1, name: "test".into(), payload: Arc::from(&[][..]), coalesce: false };
        assert_eq!(event.to_string(), "user-event: test");
    }
}
