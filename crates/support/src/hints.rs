//! Hints about addresses that cannot be bound or reached. Each names the flags and keys to change.

use std::io;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serfdom::transport::advertise::Interface;

/// The default address of Docker's bridge, the same on every machine.
const DOCKER_BRIDGE: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);

/// Returns a warning if the node listens on IPv6 but advertises an IPv4 address, although this machine has a
/// global IPv6 address. Also warns if the chosen address is that of Docker's bridge.
pub fn advertise_warning(bind: IpAddr, advertised: IpAddr, local: &[Interface]) -> Option<String> {
    if bind.is_unspecified() && advertised == DOCKER_BRIDGE {
        return Some(format!(
            "other machines probably cannot reach the advertised address {advertised}, which Docker uses: set \
             another address with -advertise or 'advertise'"
        ));
    }

    if bind != Ipv6Addr::UNSPECIFIED || !advertised.is_ipv4() {
        return None;
    }
    let is_global =
        |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if !ip.is_loopback() && !ip.is_unicast_link_local());
    let global = local.iter().map(|interface| interface.ip).find(is_global)?;
    Some(format!(
        "members that only have IPv6 cannot reach the advertised address {advertised}: set an IPv6 address \
         with -advertise or 'advertise', such as {global}"
    ))
}

/// Hint for a port that cannot be bound. `setting` names its flag and key.
pub fn for_bind(error: &io::Error, setting: &str) -> String {
    let remedy = match error.kind() {
        ErrorKind::AddrInUse => {
            "another program, perhaps an agent, uses this port: stop it, or set another port"
        }
        ErrorKind::AddrNotAvailable => "no interface of this machine has that address: set another",
        ErrorKind::PermissionDenied => "set a port from 1024 up",
        _ => "set another address",
    };
    format!("{remedy} with {setting}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_bridge_gets_a_warning_unless_it_is_bound() {
        assert!(advertise_warning(Ipv4Addr::UNSPECIFIED.into(), DOCKER_BRIDGE.into(), &[]).is_some());
        assert_eq!(advertise_warning(DOCKER_BRIDGE.into(), DOCKER_BRIDGE.into(), &[]), None);
    }

    #[test]
    fn ipv6_listener_that_advertises_ipv4_gets_a_warning() {
        let interfaces = |ips: &[&str]| -> Vec<Interface> {
            let interface =
                |ip: &&str| Interface { ip: ip.parse().expect("an IP"), prefix: 8, default_route: false };
            ips.iter().map(interface).collect()
        };
        let both = ["127.0.0.1", "::1", "10.0.0.7", "fe80::7", "2600::7"];
        for (bind, advertised, ips, is_warned) in [
            ("::", "10.0.0.7", &both[..], true),
            ("::", "10.0.0.7", &both[..4], false),
            ("::", "2600::7", &both, false),
            ("0.0.0.0", "10.0.0.7", &both, false),
        ] {
            let ip = |text: &str| text.parse().expect("an IP");
            let warning = advertise_warning(ip(bind), ip(advertised), &interfaces(ips));
            assert_eq!(warning.is_some(), is_warned, "{bind} {advertised} {ips:?}");
            assert!(warning.is_none_or(|text| text.ends_with("such as 2600::7")));
        }
    }
}
