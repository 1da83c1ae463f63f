//! Chooses the address that a node advertises: the configured one, the bound one, or a private address of the host.
//!
//! A node that has chosen the address itself replaces it when the host loses it, for example with a new DHCP lease, and
//! tells its members. If no member can reach the first choice, the node moves to the address that leads to its cluster.
//! A configured address never changes.
//!
//! The encoding of the address matters, since peers compare addresses byte by byte. A configured or bound
//! IPv4 address has 4 bytes, and one that was found on an interface has 16.

use std::io;
use std::net::{IpAddr, SocketAddr};

use serfdom_proto::swim::{Address, Host};

use crate::transport::host_addresses::{self, HostAddress};

/// An address of an interface of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interface {
    /// The IP address.
    pub ip: IpAddr,
    /// Length of the network prefix, in bits.
    pub prefix: u8,
    /// Whether the default route uses this interface.
    pub default_route: bool,
}

impl Interface {
    fn of(address: &HostAddress) -> Self {
        Self { ip: address.ip, prefix: address.prefix, default_route: address.default_route }
    }
}

/// No address to advertise was found.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdvertiseError {
    /// The operating system did not list the interfaces.
    #[error("failed to get interface addresses")]
    Interfaces(#[from] io::Error),
    /// The node is bound to a wildcard address, and this host has no private address.
    #[error("no private IP address found, and explicit IP not provided")]
    NoPrivateAddress,
}

/// Chooses the address to advertise. `ip` and `port` are the configured values. `bound` is the requested address with
/// the port that was bound. `interfaces` is called only if `ip` is `None` and `bound` is a wildcard address.
///
/// # Errors
/// The interfaces cannot be listed, or have no private address.
#[doc(hidden)]
pub fn choose(
    ip: Option<IpAddr>,
    port: Option<u16>,
    bound: SocketAddr,
    interfaces: impl FnOnce() -> io::Result<Vec<Interface>>,
) -> Result<Address, AdvertiseError> {
    let port = port.unwrap_or_else(|| bound.port());
    if let Some(ip) = ip.or_else(|| Some(bound.ip()).filter(|ip| !ip.is_unspecified())) {
        return Ok(SocketAddr::new(ip, port).into());
    }
    // HashiCorp's Serf does this only for the IPv4 wildcard. For IPv6 it advertises `::`, which is unreachable.
    let ip = private_ip(&interfaces()?).ok_or(AdvertiseError::NoPrivateAddress)?;
    Ok(found_address(ip, port))
}

/// Encodes an address that was found on an interface.
pub(crate) fn found_address(ip: IpAddr, port: u16) -> Address {
    let host = match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    Address { host: Host::V6(host.octets()), port }
}

/// Returns the private address that peers can most likely reach. It prefers the interface of the default
/// route, then IPv4 over IPv6, then the larger network.
fn private_ip(interfaces: &[Interface]) -> Option<IpAddr> {
    let private = interfaces.iter().filter(|i| is_private(i.ip));
    private
        .min_by_key(|i| (is_provider_address(i.ip), !i.default_route, i.ip.is_ipv6(), i.prefix))
        .map(|i| i.ip)
}

/// Whether an address is in the part of 2001::/16 that providers assign to public hosts. It is the last choice.
fn is_provider_address(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if matches!(ip.segments(), [0x2001, 0x200..=0xffff, ..]))
}

/// Whether an address is in a special-purpose block of RFC 6890 that routers forward. The blocks are those of
/// HashiCorp's Serf. It takes all of 2001::/16 for the RFC's 2001::/23.
pub(crate) fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            ip.is_private()
                || matches!(ip.octets(), [100, 64..=127, ..] | [192, 88, 99, _] | [198, 18..=19, ..])
        }
        IpAddr::V6(ip) => match ip.segments() {
            // Documentation and ORCHID are not forwarded.
            [0x2001, 0xdb8 | 0x10..=0x1f, ..] => false,
            [0x2001 | 0x2002, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..] | [0x100, 0, 0, 0, ..] => true,
            _ => ip.is_unique_local(),
        },
    }
}

/// Lists the addresses of this host's interfaces that are up.
///
/// # Errors
/// The operating system did not list the interfaces. WebAssembly never does.
pub fn interfaces() -> io::Result<Vec<Interface>> {
    Ok(host_addresses::list()?.iter().map(Interface::of).collect())
}

/// Like [`interfaces`], for [`choose`]. It omits container bridges and expiring addresses, unless only they are private.
///
/// # Errors
/// See [`interfaces`].
#[doc(hidden)]
pub fn preferred_interfaces() -> io::Result<Vec<Interface>> {
    Ok(preferred(&host_addresses::list()?))
}

/// The lasting addresses at which other hosts could reach this one, each with the name of its interface.
///
/// # Errors
/// See [`interfaces`].
#[doc(hidden)]
pub fn reachable_addresses() -> io::Result<Vec<(String, IpAddr)>> {
    let all = host_addresses::list()?.into_iter();
    let useful = all.filter(|it| it.is_routable() && !it.is_on_container_bridge() && !it.expires);
    Ok(useful.map(|it| (it.interface, it.ip)).collect())
}

/// The IPv6 addresses of this host that are temporary or deprecated.
#[doc(hidden)]
pub fn expiring_addresses() -> Vec<IpAddr> {
    host_addresses::expiring()
}

fn preferred(all: &[HostAddress]) -> Vec<Interface> {
    let rank = |it: &HostAddress| (it.is_on_container_bridge(), it.expires);
    let best = all.iter().filter(|it| is_private(it.ip)).map(rank).min();
    all.iter().filter(|it| Some(rank(it)) == best).map(Interface::of).collect()
}

/// The address that a node with a wildcard address would choose now.
pub(crate) fn best_private_ip(all: &[HostAddress]) -> Option<IpAddr> {
    private_ip(&preferred(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(text: &str, default_route: bool) -> Interface {
        let (ip, prefix) = text.split_once('/').unwrap();
        Interface { ip: ip.parse().unwrap(), prefix: prefix.parse().unwrap(), default_route }
    }

    #[test]
    fn private_address_is_preferred_to_a_public_one_on_the_default_route() {
        let interfaces = [interface("2001:41d0::5/64", true), interface("10.0.0.5/24", false)];
        assert_eq!(private_ip(&interfaces), Some(interfaces[1].ip));
    }

    #[test]
    fn container_bridges_and_expiring_addresses_come_last() {
        for (host, expected) in [
            (&["eth0 203.0.113.5 default", "docker0 172.17.0.1", "eth1 10.9.0.2"][..], "10.9.0.2"),
            (&["eth0 203.0.113.5 default", "docker0 172.17.0.1"], "172.17.0.1"),
            (&["eth0 fd00::aa default temporary", "eth0 fd00::5 default"], "fd00::5"),
            (&["docker0 172.17.0.1", "eth0 fd00::aa temporary"], "fd00::aa"),
        ] {
            let all: Vec<_> = host.iter().map(|text| HostAddress::parse(text)).collect();
            assert_eq!(best_private_ip(&all), expected.parse().ok(), "{host:?}");
        }
    }

    #[test]
    fn only_private_addresses_are_chosen() {
        for (ip, is_private) in [
            ("10.1.2.3", true),
            ("100.64.0.1", true),
            ("100.127.255.255", true),
            ("172.31.255.255", true),
            ("192.168.1.1", true),
            ("fdff::1", true),
            ("198.19.249.5", true),
            ("192.88.99.1", true),
            ("2001:470::1", true),
            ("2002::1", true),
            ("64:ff9b::1", true),
            ("198.20.0.1", false),
            ("192.0.2.1", false),
            ("240.0.0.1", false),
            ("2001:db8::1", false),
            ("2001:1f::1", false),
            ("8.8.8.8", false),
            ("100.128.0.1", false),
            ("127.0.0.1", false),
            ("169.254.1.1", false),
            ("::1", false),
            ("fe80::1", false),
            ("2600::1", false),
        ] {
            assert_eq!(private_ip(&[interface(&format!("{ip}/8"), true)]).is_some(), is_private, "{ip}");
        }
    }

    #[test]
    fn private_ip_prefers_default_route_then_ipv4_then_larger_network() {
        let choose = |texts: &[(&str, bool)]| {
            let all: Vec<_> = texts.iter().map(|(text, default)| interface(text, *default)).collect();
            private_ip(&all).map(|ip| ip.to_string())
        };
        assert_eq!(choose(&[]), None);
        assert_eq!(choose(&[("127.0.0.1/8", false), ("8.8.8.8/24", true)]), None);
        assert_eq!(choose(&[("10.0.0.1/8", false), ("192.168.0.1/24", true)]).unwrap(), "192.168.0.1");
        assert_eq!(choose(&[("fd00::1/64", true), ("10.0.0.1/8", false)]).unwrap(), "fd00::1");
        assert_eq!(choose(&[("fd00::1/8", true), ("10.0.0.1/24", true)]).unwrap(), "10.0.0.1");
        assert_eq!(choose(&[("192.168.0.1/24", false), ("10.0.0.1/8", false)]).unwrap(), "10.0.0.1");
        // The order of equal candidates is kept.
        assert_eq!(choose(&[("10.2.0.1/24", false), ("10.1.0.1/24", false)]).unwrap(), "10.2.0.1");
    }

    #[test]
    fn chosen_address_has_expected_text_and_length() {
        let eth0 = || Ok(vec![interface("127.0.0.1/8", false), interface("10.0.0.7/24", true)]);
        for (ip, port, bound, text, len) in [
            (None, None, "0.0.0.0:7946", "10.0.0.7:7946", 16),
            (None, None, "[::]:7946", "10.0.0.7:7946", 16),
            (None, Some(80), "0.0.0.0:7946", "10.0.0.7:80", 16),
            (None, None, "192.168.1.1:7000", "192.168.1.1:7000", 4),
            (None, None, "[fd00::1]:7000", "[fd00::1]:7000", 16),
            (Some("1.2.3.4"), None, "0.0.0.0:7946", "1.2.3.4:7946", 4),
            (Some("1.2.3.4"), Some(99), "192.168.1.1:7946", "1.2.3.4:99", 4),
            (Some("::ffff:1.2.3.4"), None, "0.0.0.0:7946", "1.2.3.4:7946", 4),
            (Some("2600::1"), None, "0.0.0.0:7946", "[2600::1]:7946", 16),
        ] {
            let ip = ip.map(|ip: &str| ip.parse().unwrap());
            let address = choose(ip, port, bound.parse().unwrap(), eth0).unwrap();
            assert_eq!((address.to_string().as_str(), address.host.as_bytes().len()), (text, len), "{bound}");
        }
    }

    #[test]
    fn wildcard_without_private_address_is_an_error() {
        let bound = "0.0.0.0:7946".parse().unwrap();
        let error = choose(None, None, bound, || Ok(vec![interface("127.0.0.1/8", false)])).unwrap_err();
        assert_eq!(error.to_string(), "no private IP address found, and explicit IP not provided");
    }

    #[test]
    fn interfaces_include_loopback() {
        assert!(interfaces().unwrap().iter().any(|i| i.ip.is_loopback()));
    }
}
