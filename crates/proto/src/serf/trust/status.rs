//! What a node with a credential reports about its cluster.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::member::Member;
use crate::serf::trust::record::{Intent, Invitation};
use crate::serf::trust::role::Role;
use crate::swim::Name;

/// The records of a node, and its latest refusals.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The ID of the cluster: see [`AdminKey::cluster`](super::AdminKey::cluster).
    pub cluster: u64,
    /// Whether the node only counts what it would refuse.
    pub is_audit: bool,
    /// The invitation of this node.
    pub own: Invitation,
    /// The roles, sorted by name. `admin` is among them.
    pub roles: Vec<Role>,
    /// The invitations that are not revoked, sorted by ID.
    pub invitations: Vec<Invitation>,
    /// The IDs of the revoked invitations, sorted.
    pub revoked: Vec<u64>,
    /// The date up to which deletions are collected, in nanoseconds.
    pub collected_until: Option<u64>,
    /// The values that are unsigned, or whose signer lacks the right. They stay readable here, but a peer that
    /// enforces roles does not take them.
    pub invalid_values: usize,
    /// Up to 8 different refusals, newest first, each with the time since its last occurrence.
    pub refusals: Vec<(String, Duration)>,
    /// The refusals that a wrong clock can explain.
    #[doc(hidden)]
    pub refused_for_time: Vec<String>,
    /// A hash of all records. Nodes that agree have the same.
    pub digest: u64,
    /// The highest stamp of a role. A new version of a role needs a higher one.
    #[doc(hidden)]
    pub role_stamp: u64,
    /// The listed members that are in the audit mode, and so obey anyone. This node may be among them.
    pub auditing: Vec<Name>,
    /// The revocations that have begun, including the finished ones.
    #[doc(hidden)]
    pub intents: Vec<Intent>,
    /// The members whose release can't read the collections of this cluster.
    #[doc(hidden)]
    pub outdated: Vec<Name>,
}

/// A member whose signed state has its listed address.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifiedMember {
    /// The member with the tags that it has signed, as far as its role allows them.
    pub member: Member,
    /// The ID of its invitation.
    pub invitation: u64,
    /// The role of that invitation.
    pub role: Role,
    /// The signed tags that its role does not allow, each as `KEY=VALUE`.
    pub omitted_tags: Vec<String>,
}
