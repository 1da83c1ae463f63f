//! The results of the calls for invitations and roles. None of them takes or returns the admin key.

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
    /// The invitation of the agent.
    pub invitation: String,
    /// For each role, the patterns of each right.
    pub roles: BTreeMap<String, BTreeMap<String, Vec<String>>>,
    pub invitations: Vec<Invitation>,
    pub revoked: Vec<String>,
    pub unverified: Vec<Member>,
    pub invalid_values: usize,
    /// The members of an incomplete `serf keys -rotate -exclude`.
    pub excluded: BTreeSet<String>,
    pub next_role_stamp: u64,
    pub next_floor: u64,
}

/// The same result with the fields that later agents add.
#[derive(Debug, Clone, Default, Deserialize, Serialize, derive_more::Deref, derive_more::DerefMut)]
#[serde(default)]
#[non_exhaustive]
pub struct Overview {
    #[serde(flatten)]
    #[deref]
    #[deref_mut]
    pub status: Status,
    /// Whether the agent takes a [`Request`]. Version 0.2 does not, and lacks the fields below.
    pub takes_requests: bool,
    /// The name of the agent.
    pub node: String,
    pub possibly_stale: bool,
    /// Whether members have failed while no peer answered, so that they may well be running.
    pub is_cut_off: bool,
    /// The members that have been absent for longer than `reconnect_timeout`. They may be running too.
    pub expired: Vec<String>,
    pub role_stamps: BTreeMap<String, u64>,
    pub intents: Vec<Intent>,
    /// Those of the agent's gossip keys.
    pub key_fingerprints: Vec<u64>,
    /// The live members with `trust_audit`.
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
    pub exposed_keys: Vec<u64>,
    pub stamp: u64,
    pub is_finished: bool,
}

/// The body of [`TRUST_ADMIN`](super::wire::name::TRUST_ADMIN). Records are in base64.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Request {
    /// Returns [`Added`].
    Publish(Publication),
    /// Returns the stamp of the next floor, and the keys that it names in base64. The commands of version 0.3 send it.
    PlanCollection,
    /// Returns those of these members that have not confirmed in time that they have the same records.
    Confirm(Vec<String>),
    /// Returns the roles, invitations and revocations.
    Export,
    Import(Vec<String>),
    /// Signs the values that a member retains. Returns [`Added`].
    Adopt {
        member: String,
        is_dry_run: bool,
    },
    /// Returns the stamp and the value of the current floor.
    CurrentFloor,
    /// Returns the number and the value of the next record that collects deletions up to this stamp, or null.
    PlanForgetting(u64),
}

#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Publication {
    pub record: String,
    /// The stamp of the record that it replaces, or 0 if there is none. If that has changed, nothing is added.
    pub base: Option<u64>,
    /// Whether a floor is added although a member may have other values.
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
    /// The number of values that the agent has signed anew.
    pub count: usize,
    /// The first of their keys.
    pub keys: Vec<String>,
    /// Why no other member has confirmed the record and those values. `None` also in a cluster of one.
    pub unconfirmed: Option<String>,
}
