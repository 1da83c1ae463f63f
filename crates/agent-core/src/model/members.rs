//! Members as JSON, for the command line and the HTTP API.

use std::collections::BTreeMap;

use serde::Serialize;
use serfdom_client::message::Member;
use serfdom_client::remote::members::{address, host_and_port};
use serfdom_discovery::tags;
use serfdom_support::text::lossy;
use utoipa::ToSchema;

/// A member. Invalid UTF-8 in names and tags is replaced by U+FFFD.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = Member)]
pub struct MemberDocument {
    /// The node name.
    pub name: String,
    /// Gossip address, as `IP:PORT`.
    pub addr: String,
    /// Gossip port, which `addr` contains as well.
    pub port: u16,
    /// The tags.
    pub tags: BTreeMap<String, String>,
    /// `alive`, `leaving`, `left` or `failed`.
    pub status: String,
    /// The member's versions of the Serf protocol.
    pub protocol: Protocol,
}

/// Versions of the Serf protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct Protocol {
    /// The newest supported version.
    pub max: u8,
    /// The oldest supported version.
    pub min: u8,
    /// The version in use.
    pub version: u8,
}

impl MemberDocument {
    /// Converts a member from the RPC protocol.
    #[must_use]
    pub fn of(member: &Member) -> Self {
        Self {
            name: member.name.to_string(),
            addr: address(member),
            port: member.port,
            tags: member.tags.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
            status: member.status.to_string(),
            protocol: Protocol {
                max: member.delegate_max,
                min: member.delegate_min,
                version: member.delegate_cur,
            },
        }
    }

    /// Converts a member of the local node.
    #[doc(hidden)]
    pub fn of_member(member: &serfdom::Member) -> Self {
        let versions = member.versions;
        Self {
            name: lossy(member.name.as_bytes()),
            addr: host_and_port(&member.addr.host, member.addr.port),
            port: member.addr.port,
            tags: tags::of(member),
            status: member.status.to_string(),
            protocol: Protocol {
                max: versions.delegate_max,
                min: versions.delegate_min,
                version: versions.delegate_cur,
            },
        }
    }
}

/// The estimated round-trip time between two members, in JSON.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct RoundTrip {
    /// The name of a member.
    pub node: String,
    /// The name of the other member.
    pub other: String,
    /// The time in milliseconds.
    pub rtt_ms: f64,
}
