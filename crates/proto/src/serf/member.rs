//! Members as reported to the driver, and the state of the local node.

use alloc::string::String;
use alloc::sync::Arc;

use derive_more::Display;

use crate::serf::sites::{SITE_TAG, ZONE_TAG, read_tag};
use crate::serf::tags::{self, Tags};
use crate::swim::{Address, Identity, Name, Peer};

/// The status of a member in the Serf layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Display)]
#[display("{}", self.as_str())]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "lowercase"))]
pub enum Status {
    /// The member is not tracked. Used only for status values received from peers.
    #[default]
    None = 0,
    /// The member is alive.
    Alive = 1,
    /// The member announced that it will leave, but is still alive.
    Leaving = 2,
    /// The member left, or an operator declared that it left.
    Left = 3,
    /// The member stopped responding without a leave.
    Failed = 4,
}

impl Status {
    /// The status as shown to operators, in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }

    /// Whether the member still takes part in the cluster.
    pub(crate) fn is_present(self) -> bool {
        matches!(self, Self::Alive | Self::Leaving)
    }
}

/// Life cycle state of a node. It only moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Display)]
#[display("{}", self.as_str())]
pub enum NodeState {
    /// The node takes part in the cluster.
    #[default]
    Alive = 0,
    /// The node is leaving the cluster.
    Leaving = 1,
    /// The node has left. It still answers peers.
    Left = 2,
    /// The node was shut down and ignores all input.
    Shutdown = 3,
}

impl NodeState {
    /// Name of the state, as shown to operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Shutdown => "shutdown",
        }
    }
}

/// A snapshot of a member's state. Cloning is cheap because the data is shared.
///
/// `I` and `A` are the types of the name and the address. The defaults hold them as sent on the wire.
///
/// ```
/// use serfdom_proto::serf::{Member, Status};
///
/// fn is_live_web_server(member: &Member) -> bool {
///     member.status == Status::Alive && member.tag("role").is_some_and(|role| role == "web")
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Member<I = Name, A = Address> {
    /// The name of the member.
    pub name: I,
    /// The address at which other members reach it.
    pub addr: A,
    /// The encoded tags as received; see [`Member::tags`]. Further bytes may follow them. Serialized as the decoded `tags`.
    #[cfg_attr(feature = "serde", serde(rename = "tags", serialize_with = "serialize_tags"))]
    pub meta: Arc<[u8]>,
    /// The status of the member.
    pub status: Status,
    /// The protocol versions of the member.
    pub versions: Versions,
}

impl Member {
    pub(crate) fn new(identity: &Identity, status: Status) -> Self {
        let Identity { name, addr, meta, versions } = identity.clone();
        Self { name, addr, meta, status, versions: versions.into() }
    }
}

impl<I, A> Member<I, A> {
    /// Decodes the tags on each call. If the encoding is damaged, returns the tags before the damage.
    pub fn tags(&self) -> Tags {
        tags::decode(&self.meta)
    }

    /// The value of one tag, if the member has it. To read several, call [`Member::tags`] once.
    pub fn tag(&self, key: &str) -> Option<String> {
        self.tags().remove(key)
    }

    /// The tag `site` in lower case, if it is a [valid name](crate::serf::is_site_name).
    pub fn site(&self) -> Option<String> {
        read_tag(&self.meta, SITE_TAG)
    }

    /// Like [`Member::site`], for the tag `zone`.
    pub fn zone(&self) -> Option<String> {
        read_tag(&self.meta, ZONE_TAG)
    }
}

impl From<&Member> for Peer {
    fn from(member: &Member) -> Self {
        Self::new(member.addr.clone(), member.name.clone())
    }
}

impl From<&crate::swim::Member> for Peer {
    fn from(member: &crate::swim::Member) -> Self {
        Self::new(member.addr.clone(), member.name.clone())
    }
}

/// The oldest and newest protocol version that a member supports, and the current one that it uses. `protocol` is
/// the gossip protocol, and `delegate` the Serf protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Versions {
    /// The oldest version of the gossip protocol that the member supports.
    pub protocol_min: u8,
    /// The newest version of the gossip protocol that the member supports.
    pub protocol_max: u8,
    /// The version of the gossip protocol that the member uses.
    pub protocol_cur: u8,
    /// The oldest version of the Serf protocol that the member supports.
    pub delegate_min: u8,
    /// The newest version of the Serf protocol that the member supports.
    pub delegate_max: u8,
    /// The version of the Serf protocol that the member uses.
    pub delegate_cur: u8,
}

impl From<[u8; 6]> for Versions {
    fn from(versions: [u8; 6]) -> Self {
        let [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur] = versions;
        Self { protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur }
    }
}

#[cfg(feature = "serde")]
fn serialize_tags<S: serde::Serializer>(meta: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serde::Serialize::serialize(&tags::decode(meta), serializer)
}
