//! The calls that manage invitations and roles, with their bodies and results. None of them carries the admin
//! key: the client signs a *record*, such as a role or a revocation, and sends only that.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::operations;

operations! {
    pub TrustStatus(()) -> Option<Overview> = TRUST_STATUS;
    pub ClusterAccess(()) -> Access = TRUST_ACCESS;
    pub MembersWithUnsignedValues(()) -> Vec<Member> = TRUST_UNSIGNED;
    pub AddRecord(String) -> Added = TRUST_ADD;
    pub Administer(Request) -> serde_json::Value = TRUST_ADMIN;
}

/// The result of [`TRUST_STATUS`](super::wire::name::TRUST_STATUS). IDs have 16 hexadecimal digits.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Status {
    pub cluster: String,
    pub audit: bool,
    /// The ID of the agent's own invitation.
    pub invitation: String,
    /// For each role, the patterns of each right.
    pub roles: BTreeMap<String, BTreeMap<String, Vec<String>>>,
    pub invitations: Vec<Invitation>,
    pub revoked: Vec<String>,
    pub unverified: Vec<Member>,
    pub invalid_values: usize,
    /// The members that an unfinished `serf keys -rotate -exclude` was meant to shut out.
    pub excluded: BTreeSet<String>,
    /// The stamp, or version number, to sign the next change of a role with.
    pub next_role_stamp: u64,
    /// The stamp up to which deletions are old enough to be forgotten.
    pub next_floor: u64,
}

/// A [`Status`], with the fields that were added after version 0.2.
#[derive(Debug, Clone, Default, Deserialize, Serialize, derive_more::Deref, derive_more::DerefMut)]
#[serde(default)]
#[non_exhaustive]
pub struct Overview {
    #[serde(flatten)]
    #[deref]
    #[deref_mut]
    pub status: Status,
    /// Whether the agent accepts a [`Request`]. Version 0.2 does not, and lacks the fields below.
    pub takes_requests: bool,
    /// The name of the agent.
    pub node: String,
    /// Whether the agent has stopped waiting for its cluster, so its records may be out of date.
    pub possibly_stale: bool,
    /// Whether the agent seems to be cut off: members failed while no peer answered, so they may still be
    /// running.
    pub is_cut_off: bool,
    /// The members that have been absent for longer than `reconnect_timeout`. They may still be running.
    pub expired: Vec<String>,
    /// The stamp of each role's current record, by the name of the role.
    pub role_stamps: BTreeMap<String, u64>,
    /// The revocations that have begun, including the finished ones.
    pub intents: Vec<Intent>,
    /// The fingerprints of the agent's gossip keys. A key that a revoked machine knows stays in the list if
    /// it was replaced by a rotation that didn't know of the revocation.
    pub key_fingerprints: Vec<u64>,
    /// The live members in audit mode (`trust_audit`), which don't enforce roles.
    pub auditing: Vec<String>,
}

impl Overview {
    /// The members with a valid invitation.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.invitations.iter().flat_map(|invitation| &invitation.members)
    }
}

/// A revocation that an admin has begun.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Intent {
    pub id: String,
    pub names: String,
    /// The fingerprints of the gossip keys that the revoked machine knows, and that must be replaced.
    pub exposed_keys: Vec<u64>,
    pub stamp: u64,
    /// Whether the agent has the revocation, and none of the exposed keys.
    pub is_finished: bool,
}

/// The body of [`TRUST_ADMIN`](super::wire::name::TRUST_ADMIN). Records are in base64.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Request {
    /// Adds a record to the cluster. Returns [`Added`].
    Publish(Publication),
    /// Returns the stamp and the base64 value of the next floor: the record with which version 0.3 makes the
    /// cluster forget old deletions. Only the commands of that version send this request.
    PlanCollection,
    /// Waits until the named members have the same records as the agent. Returns the names of the members
    /// that have not confirmed that in time.
    Confirm(Vec<String>),
    /// Returns all records, for a backup.
    Export,
    /// Merges records, such as those of a backup, with the agent's own.
    Import(Vec<String>),
    /// Signs a member's retained values, which it keeps to itself because their signer has lost the right to
    /// write them. Returns [`Added`].
    Adopt { member: String, is_dry_run: bool },
    /// Returns the stamp and the base64 value of the current floor record. Adding that record again makes the
    /// agent sign the values that lack a valid signature.
    CurrentFloor,
    /// Returns the number and the base64 value of the next record that makes the cluster forget deletions up
    /// to the given stamp, or null if none is needed.
    PlanForgetting(u64),
}

#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Publication {
    pub record: String,
    /// The stamp of the record that this one replaces, or 0 if there is none. If the stored record has
    /// changed in the meantime, nothing is added. `None` skips this check.
    pub base: Option<u64>,
    /// Whether to add a floor record even if a live member has not confirmed that it has the same values.
    pub is_forced: bool,
}

impl Publication {
    pub fn new(record: String, base: Option<u64>, is_forced: bool) -> Self {
        Self { record, base, is_forced }
    }
}

#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Invitation {
    pub id: String,
    pub names: String,
    pub role: String,
    pub members: Vec<Member>,
}

#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Member {
    pub name: String,
    pub status: String,
    /// Why the member is not verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl Member {
    pub fn is_alive(&self) -> bool {
        matches!(self.status.as_str(), "alive" | "leaving")
    }
}

/// The result of [`TRUST_ACCESS`](super::wire::name::TRUST_ACCESS): what a new member needs to reach the cluster.
#[derive(Clone, Default, Deserialize, Serialize, derive_more::Debug)]
#[debug("Access({seeds:?})")]
#[serde(default)]
pub struct Access {
    /// The primary gossip key in base64. Empty without encryption.
    pub key: String,
    pub label: String,
    /// The gossip addresses of some live members.
    pub seeds: Vec<String>,
}

/// The result of [`TRUST_ADD`](super::wire::name::TRUST_ADD), whose body is a record in base64.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Added {
    /// The number of values that the agent has signed again, so that they stay valid.
    pub count: usize,
    /// The keys of those values, up to the first 1,000.
    pub keys: Vec<String>,
    /// Why no other member has confirmed that it has the record and those values. `None` if one has, or if
    /// the cluster has no other agent.
    pub unconfirmed: Option<String>,
}
