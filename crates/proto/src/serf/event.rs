//! Events that a node reports to its driver.

use crate::prelude::*;
use crate::serf::{Member, Outcome, QueryEvent, QueryKey, QueryOutcome, QueryReply, Write};
use crate::swim::{Address, CommandId, Name, Notice};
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
        /// The ack or response.
        answer: QueryReply,
    },
    /// A query of this node has ended. Reported once for each query that started.
    QueryEnded {
        /// The command that started the query.
        id: CommandId,
        /// The reason.
        why: QueryOutcome,
    },
    /// A key query changed the keyring, and [`crate::serf::Config::store_keys`] is set. The driver must store the
    /// keys and answer with [`crate::serf::Command::KeysStored`], in the order of these events.
    KeysChanged {
        /// Identifies the key query in the answer.
        key: QueryKey,
        /// All keys. The first one is the primary key.
        keys: Vec<Key>,
    },
    /// This node lost its name to another node in name conflict resolution and has shut down. Pending
    /// commands end as after [`crate::serf::Command::Shutdown`]. The driver should drop the node.
    NameLost {
        /// Number of votes for this node.
        ours: usize,
        /// Number of all votes.
        all: usize,
    },
    /// A command has ended.
    Done {
        /// The id of the command.
        id: CommandId,
        /// The result.
        outcome: Outcome,
    },
    /// A write to the snapshot file is due. Only nodes with a snapshot file report this.
    Snapshot(Write),
    /// A message for the log.
    Notice(Notice),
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

#[cfg(feature = "serde")]
impl serde::Serialize for MemberEventKind {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl fmt::Display for MemberEventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A user event, fired by a node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct UserEvent {
    /// Lamport time of the event clock.
    pub ltime: u64,
    /// The name of the event.
    pub name: Name,
    /// The payload. Empty if none was sent.
    #[cfg_attr(feature = "serde", serde(serialize_with = "serialize_bytes"))]
    pub payload: Arc<[u8]>,
    /// Whether only the latest event of this name matters. `false` if the event arrived by push/pull, which
    /// does not carry this flag.
    pub coalesce: bool,
}

#[cfg(feature = "serde")]
fn serialize_bytes<S: serde::Serializer>(bytes: &Arc<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl fmt::Display for UserEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "user-event: {}", self.name)
    }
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
