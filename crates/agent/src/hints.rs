//! Hints for errors that stop the agent from starting. Operators and scripts rely on the error messages, so a
//! hint is a line of its own. It names the flags and keys to change.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use serfdom::StartError;
use serfdom::transport::BindError;
use serfdom::transport::advertise;

/// Hint for a node that cannot start.
pub(crate) fn for_start(error: &StartError) -> Option<String> {
    match error {
        StartError::Bind(BindError::Tcp { source, .. } | BindError::Udp { source, .. }) => {
            Some(for_bind(source, "-bind or 'bind'"))
        }
        StartError::Snapshot(error) => Some(
            match error.error.kind() {
                io::ErrorKind::NotFound => "create its directory, or set another file with -snapshot",
                io::ErrorKind::PermissionDenied => {
                    "the agent's user needs permission to read and write it, and to create files in its directory"
                }
                _ => "set another file with -snapshot",
            }
            .into(),
        ),
        StartError::Advertise(_) => {
            Some("set an address that other members can reach with -advertise or 'advertise'".into())
        }
        _ => None,
    }
}

/// Returns a warning if the node listens on IPv6 but advertises an IPv4 address, although this machine has a
/// global IPv6 address.
pub(crate) fn advertise_warning(
    bind: IpAddr,
    advertised: IpAddr,
    interfaces: &[advertise::Interface],
) -> Option<String> {
    let is_global =
        |ip: IpAddr| matches!(ip, IpAddr::V6(v6) if !v6.is_loopback() && !v6.is_unicast_link_local());
    let is_hidden = bind == Ipv6Addr::UNSPECIFIED && advertised.is_ipv4();
    let global = interfaces.iter().map(|interface| interface.ip).find(|ip| is_global(*ip))?;
    is_hidden.then(|| {
        format!(
            "members that only have IPv6 cannot reach the advertised address {advertised}: set an IPv6 address \
             with -advertise or 'advertise', such as {global}"
        )
    })
}

/// Hint for a port that cannot be bound. `setting` names its flag and key.
pub(crate) fn for_bind(error: &io::Error, setting: &str) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!(
                "another program, perhaps an agent, uses this port: stop it, or set another port with {setting}"
            )
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("no interface of this machine has that address: set another with {setting}")
        }
        io::ErrorKind::PermissionDenied => format!("set a port from 1024 up with {setting}"),
        _ => format!("set another address with {setting}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_listener_that_advertises_ipv4_gets_a_warning() {
        let interfaces = |ips: &[&str]| -> Vec<advertise::Interface> {
            let interface = |ip: &&str| advertise::Interface {
                ip: ip.parse().expect("an IP"),
                prefix: 8,
                default_route: false,
            };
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
