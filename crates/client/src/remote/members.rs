//! The address of a member, and the two tags that take it out of service. HashiCorp's agents pass these tags on.

use std::net::SocketAddr;

use serfdom_discovery::health::Verdict;
#[doc(inline)]
pub use serfdom_discovery::health::{DRAINED, DRAINED_TAG, FAILING_TAG};
use serfdom_proto::swim::Host;

use crate::message::Member;

/// The value of [`FAILING_TAG`]. Empty if the member does not have it.
pub(super) fn failing_checks(member: &Member) -> String {
    member.tags.get(FAILING_TAG).map(ToString::to_string).unwrap_or_default()
}

/// The problems that a member announces in its tags.
#[doc(hidden)]
#[must_use]
pub fn tagged_problems(member: &Member) -> Verdict {
    Verdict::of_tags(|key| member.tags.get(key).map(|value| value.as_bytes()))
}

/// Formats address and port as `IP:PORT`. Bytes that are not an IP address are shown as `?HEX:PORT`.
#[must_use]
pub fn address(member: &Member) -> String {
    let host = Host::from_bytes(member.addr.as_deref().unwrap_or_default());
    host_and_port(&host, member.port)
}

/// Like [`address`], for the agent, which has a member's host and port rather than an RPC message.
#[doc(hidden)]
pub fn host_and_port(host: &Host, port: u16) -> String {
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
