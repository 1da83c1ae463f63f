//! Members as JSON, for the command line and the HTTP API.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::Serialize;
use serfdom::proto::swim::Host;
use serfdom_client::message::Member;
use utoipa::ToSchema;

use super::tags;
use crate::support::text::lossy;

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
    pub(crate) fn of_member(member: &serfdom::Member) -> Self {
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

/// Formats address and port as `IP:PORT`. Bytes that are not an IP address are shown as `?HEX:PORT`.
#[must_use]
pub fn address(member: &Member) -> String {
    let host = Host::from_bytes(member.addr.as_deref().unwrap_or_default());
    host_and_port(&host, member.port)
}

fn host_and_port(host: &Host, port: u16) -> String {
    if let Some(ip) = host.ip() {
        return SocketAddr::new(ip, port).to_string();
    }
    if host.as_bytes().is_empty() {
        return format!(":{port}");
    }

    let hex: String = host.as_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("?{hex}:{port}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_formatted_for_every_length() {
        for (bytes, shown) in [
            (Some(vec![10, 0, 0, 1]), "10.0.0.1:80"),
            (Some([&[0; 15][..], &[1]].concat()), "[::1]:80"),
            (Some([&[0; 10][..], &[255, 255, 10, 0, 0, 1]].concat()), "10.0.0.1:80"),
            (Some(vec![1, 2]), "?0102:80"),
            (None, ":80"),
        ] {
            assert_eq!(address(&Member { addr: bytes, port: 80, ..Member::default() }), shown);
        }
    }
}
