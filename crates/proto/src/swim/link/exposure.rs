//! The warning about a public address without encryption.

use core::net::IpAddr;

use crate::swim::env::Env;
use crate::swim::link::keyring::Keyring;
use crate::swim::log::{Severity, Topic};

/// Warns about a public address without encryption. Encryption is off by default, as in HashiCorp's Serf.
pub(crate) fn warn_of_exposure(env: &mut Env, keyring: &Keyring) {
    let addr = env.config().advertise.clone();
    if keyring.is_empty() && addr.host.ip().is_some_and(is_public) {
        let text = format_args!(
            "advertising the public address {addr} without encryption: any host can read and change \
             the membership; set an encryption key"
        );
        env.log(Severity::Warn, Topic::Config, text);
    }
}

/// Whether an address is publicly reachable: outside of the special ranges of RFC 6890.
fn is_public(ip: IpAddr) -> bool {
    let is_special = match ip {
        IpAddr::V4(ip) => {
            let is_unrouted = ip.is_private() || ip.is_link_local() || ip.is_documentation();
            is_unrouted || matches!(ip.octets(), [100, 64..128, ..] | [198, 18 | 19, ..] | [240..=255, ..])
        }
        IpAddr::V6(ip) => {
            ip.is_unique_local() || ip.is_unicast_link_local() || matches!(ip.segments(), [0x2001, 0xdb8, ..])
        }
    };
    !(is_special || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_addresses_are_not_public() {
        for ip in
            ["10.1.2.3", "127.0.0.1", "100.64.0.1", "192.168.0.1", "198.19.0.1", "::1", "fd00::1", "fe80::1"]
        {
            assert!(!is_public(ip.parse().unwrap()), "{ip}");
        }
        for ip in ["8.8.8.8", "100.128.0.1", "2a00::1"] {
            assert!(is_public(ip.parse().unwrap()), "{ip}");
        }
    }
}
