//! How far the shared values of a node can be trusted, and what an operator can decide about them.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{LoggedName, Name};

/// The condition of the shared values of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Whether the values are those of the cluster: they have come from a peer that has caught up, or from
    /// most members. A node that expects no cluster counts as the whole cluster.
    pub is_confirmed: bool,
    /// Whether reads succeed: the values are confirmed, or come from a complete disk.
    pub is_readable: bool,
    /// Whether the values are not confirmed, but are the best that the node could get within
    /// [`stale_after`](crate::serf::Config::stale_after).
    pub is_possibly_stale: bool,
    /// Whether the node neither sends nor accepts values. It then only has those from earlier.
    pub is_off: bool,
    /// Whether the node is new, and can't get the values of a member because one of the two exchanges none.
    pub lacks_withheld_values: bool,
    /// Whether no live or absent member keeps the values on a disk.
    pub is_only_in_memory: bool,
    /// Until the values are confirmed: up to 16 names of silent members, and addresses of silent seeds.
    pub awaited: Vec<String>,
    /// For how long the node has known of changes that it cannot fetch. `None` below 5 s.
    pub lag: Option<Duration>,
    /// The ID of the cluster, once its members have agreed on one.
    pub cluster: Option<u64>,
    /// The live members that have the values of another cluster. The node exchanges none with them.
    pub foreign: Vec<Name>,
    /// The ID of their cluster. Without invitations, an ID is the date of the cluster's first write, in nanoseconds.
    pub foreign_cluster: Option<u64>,
    /// Whether most peers are foreign.
    pub is_apart: bool,
    /// The keys that have a value.
    pub keys: usize,
    /// The bytes of these keys and their values.
    pub bytes: usize,
    /// The deleted keys that the node remembers.
    pub deletions: usize,
    /// The bytes of these keys.
    pub deletion_bytes: usize,
    /// The date up to which deletions are forgotten, in nanoseconds.
    pub forgotten_until: Option<u64>,
    /// Why more than half of the room for deletions is in use.
    pub obstacle: Option<Obstacle>,
    /// The members whose clocks are this many seconds ahead, or behind if negative. This node may be among them.
    pub wrong_clocks: Vec<(Name, i64)>,
    /// The values that the node has given up since its start; see [`Stored::dropped`](super::Stored::dropped).
    pub dropped: u64,
    /// The values and deletions that this node accepted before their writer lost its right. It serves them, but no peer
    /// receives them until an admin signs them.
    pub retained: usize,
    /// The members that retain other values than this node. While there are some, its copy may be incomplete.
    pub retained_elsewhere: Vec<Name>,
}

/// Why a cluster does not forget its deletions.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// This member's release would keep the deletions, and could revive their keys.
    #[error("the member '{}' runs Serfdom 0.1: upgrade it", LoggedName(.0.as_bytes()))]
    Outdated(Name),
    /// The node may be in the smaller part of a split cluster.
    #[error("only {present} of {size} members are alive: start the others, or remove them")]
    NoMajority {
        /// The live members that exchange state.
        present: usize,
        /// The live and the absent members that exchange state.
        size: usize,
    },
    /// This member has not confirmed that it has the same deletions.
    #[error("the member '{}' has not agreed: check its log, its clock and TCP to it", LoggedName(.0.as_bytes()))]
    NotAgreed(Name),
    /// Few deletions are older than this [retention](crate::serf::Config::deletion_retention).
    #[error("most of them are younger than deletion_retention, {0:?}: wait, or shorten it")]
    TooRecent(Duration),
    /// This node has not caught up.
    #[error("this node has not caught up with its cluster")]
    NotCaughtUp,
    /// This member is in charge of forgetting deletions, so its status tells why that hasn't happened yet.
    #[error("the member '{}' is in charge of clearing them out: run `serf kv status` there", LoggedName(.0.as_bytes()))]
    Delegated(Name),
    /// The cluster has invitations. A stolen member could otherwise erase all values.
    #[error("clearing them out takes the admin key: run `serf trust collect`")]
    NeedsAdminKey,
    /// The live members are only a majority with this restarted member, whose former disk may have voted in another one.
    #[error(
        "the member '{}' has restarted while nearly half of the cluster is missing: start the others, or remove them",
        LoggedName(.0.as_bytes())
    )]
    Restarted(Name),
}

/// An operator's decision, in a situation that a node must not resolve by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision {
    /// The absent members and silent seeds no longer count, on any node. The values that this node can get are those of
    /// the cluster.
    Accept,
    /// The cluster of this node joins the foreign one. The last write of each key wins.
    Merge,
    /// The cluster of this node joins the foreign one, and gives up its own values.
    Discard,
    /// Forget the deletions that are older than their retention now, also without most members.
    Forget,
    /// Like [`Decision::Discard`], although most members have the values of this node.
    ForceDiscard,
}
