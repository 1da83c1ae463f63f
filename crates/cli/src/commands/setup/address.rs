//! Chooses the address on which the agent listens for other members.

use std::io::{self, IsTerminal};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use serfdom::DEFAULT_PORT;
use serfdom::internal::is_own_address;
use serfdom::transport::advertise::{expiring_addresses, reachable_addresses};
use serfdom_config::followed::is_private;
use serfdom_config::interface;
use serfdom_support::platform::interfaces::leased_addresses;

use crate::command::{Result, failed};
use crate::output::error_line;

/// The values of the settings `bind` and `interface`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) bind: String,
    pub(super) interface: Option<String>,
}

impl Choice {
    /// Follows the interface to its next address in the family of `ip`.
    pub(super) fn following(interface: String, ip: IpAddr, port: u16) -> Self {
        let wildcard = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        Self { bind: bind_text(wildcard, port), interface: Some(interface) }
    }

    /// Follows a lease, unless the interface has another address that could be mistaken for the next one.
    pub(super) fn around(ip: IpAddr, port: u16) -> Result<Self> {
        Ok(Self::among(&lasting_addresses()?, &leased_addresses(), ip, port))
    }

    fn among(all: &[(String, IpAddr)], leased: &[IpAddr], ip: IpAddr, port: u16) -> Self {
        let is_alone_on = |name: &String| {
            all.iter().all(|(interface, other)| {
                interface != name || *other == ip || other.is_ipv4() != ip.is_ipv4()
            })
        };
        match all.iter().find(|(_, own)| *own == ip) {
            Some((name, _)) if leased.contains(&ip) && is_alone_on(name) => {
                Self::following(name.clone(), ip, port)
            }
            _ => Self { bind: bind_text(ip, port), interface: None },
        }
    }
}

fn bind_text(ip: IpAddr, port: u16) -> String {
    if port == DEFAULT_PORT { ip.to_string() } else { SocketAddr::new(ip, port).to_string() }
}

/// What the agent will do if its address changes.
pub(super) fn describe(ip: IpAddr, followed_interface: Option<&str>) -> String {
    let remedy =
        "If that changes, run `serf setup` again. With -iface=NAME, the agent follows an interface instead";
    match followed_interface {
        Some(name) => format!("The agent follows the address of {name}, which is now {ip}."),
        None if leased_addresses().contains(&ip) => {
            format!("The agent is pinned to {ip}, although that is a lease. {remedy}.")
        }
        None => format!("The agent is pinned to {ip}. {remedy}."),
    }
}

/// Without the temporary addresses of IPv6, and those of containers' bridges.
pub(super) fn lasting_addresses() -> Result<Vec<(String, IpAddr)>> {
    reachable_addresses().map_err(failed("Error listing this machine's addresses"))
}

/// An address of the interface in `-iface`, in the family that the agent should use there. That of `like` comes first.
pub(super) fn on_interface(name: &str, like: Option<IpAddr>) -> Result<IpAddr> {
    let all = lasting_addresses()?;
    let own = all.iter().filter(|(interface, _)| interface == name).map(|(_, ip)| *ip);
    own.min_by_key(|ip| ip.is_ipv4() != like.is_none_or(|like| like.is_ipv4())).ok_or_else(|| {
        let list = all.iter().map(describe_candidate).collect::<Vec<_>>().join(", ");
        let cause = if interface::find(name).is_ok() { "has no usable address" } else { "does not exist" };
        format!("The interface '{name}' {cause}. This machine has {list}. Nothing was changed.").into()
    })
}

fn describe_candidate((interface, ip): &(String, IpAddr)) -> String {
    format!("{ip} on {interface}{}", if is_private(*ip) { "" } else { " (public)" })
}

/// The address of a machine that has no seed to show it the way. It is only chosen without a question if there is exactly one private candidate.
pub(super) fn without_seed() -> Result<IpAddr> {
    let all = lasting_addresses()?;
    if let Some(ip) = only_candidate(&all) {
        return Ok(ip);
    }
    if all.is_empty() {
        return Err("This machine has no network address. Connect it, or name one with -bind=ADDRESS.".into());
    }

    if !io::stdin().is_terminal() {
        let list = all.iter().map(describe_candidate).collect::<Vec<_>>().join(", ");
        return Err(format!(
            "Choose the address at which your other machines reach this one, with -bind=ADDRESS or -iface=NAME. It has {list}. \
             Nothing was changed."
        )
        .into());
    }

    error_line("At which address do your other machines reach this one?");
    for (index, candidate) in all.iter().enumerate() {
        error_line(&format!("  {}) {}", index + 1, describe_candidate(candidate)));
    }
    loop {
        error_line("Type its number:");
        let mut answer = String::new();
        if io::stdin().read_line(&mut answer).map_err(failed("Error reading the answer"))? == 0 {
            return Err("Nothing was changed. You can also name the address with -bind=ADDRESS.".into());
        }

        let is_meant = |number: usize, ip: IpAddr| {
            [number.to_string(), ip.to_string()].contains(&answer.trim().to_owned())
        };
        if let Some((_, (_, ip))) = (1..).zip(&all).find(|(number, (_, ip))| is_meant(*number, *ip)) {
            return Ok(*ip);
        }
    }
}

/// An interface's IPv6 address is no rival to its IPv4 address, because both lead to the same network.
fn only_candidate(all: &[(String, IpAddr)]) -> Option<IpAddr> {
    let private: Vec<_> = all.iter().filter(|(_, ip)| is_private(*ip)).collect();
    let has_ipv4 = |name: &str| private.iter().any(|(interface, ip)| interface == name && ip.is_ipv4());

    let mut candidates = private.iter().filter(|(interface, ip)| ip.is_ipv4() || !has_ipv4(interface));
    let (_, first) = candidates.next()?;
    candidates.next().is_none().then_some(*first)
}

/// The address of a machine that has reached its cluster from `source`.
pub(super) fn towards_seed(source: IpAddr) -> Result<IpAddr> {
    let ip = if expiring_addresses().contains(&source) { lasting_beside(source)? } else { source };
    if is_private(ip) || ip.is_loopback() {
        return Ok(ip);
    }
    Err(format!(
        "This machine reaches the cluster from {ip}, which is not a private address. If the agent should listen there, \
         add -bind={ip}. Nothing was changed."
    )
    .into())
}

/// The system prefers a temporary IPv6 address, which it derives from a lasting one with the same first 64 bits.
fn lasting_beside(temporary: IpAddr) -> Result<IpAddr> {
    let network = |ip: IpAddr| if let IpAddr::V6(ip) = ip { Some(ip.to_bits() >> 64) } else { None };
    let mut all = lasting_addresses()?.into_iter().map(|(_, ip)| ip);
    all.find(|ip| network(*ip) == network(temporary)).ok_or_else(|| {
        format!(
            "This machine reaches the cluster from {temporary}, which will expire. Name a lasting address with \
             -bind=ADDRESS. Nothing was changed."
        )
        .into()
    })
}

/// Checks the address that the agent would bind, and that `file` may have set. Its port may still belong to the agent that
/// it replaces.
pub(super) fn require_own(address: SocketAddr, file: Option<&Path>) -> Result {
    if is_own_address(address) {
        return Ok(());
    }
    let setting = file.map_or_else(|| "-bind".to_owned(), |file| format!("'bind' in {}", file.display()));
    Err(format!(
        "The agent cannot listen on {}, because this machine doesn't have that address. Set {setting} to one of its \
         addresses. Nothing was changed.",
        address.ip()
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(addresses: &str) -> Vec<(String, IpAddr)> {
        let entries = addresses.split(' ').map(|entry| entry.split_once('=').unwrap());
        entries.map(|(interface, ip)| (interface.to_owned(), ip.parse().unwrap())).collect()
    }

    #[test]
    fn only_a_lease_that_is_alone_in_its_family_is_followed() {
        let leased = ["10.0.0.1", "fd00::1"].map(|ip| ip.parse().unwrap());
        for (addresses, port, bind, interface) in [
            ("eth0=10.0.0.1 eth0=fd00::1 eth1=10.1.0.1", 7946, "0.0.0.0", Some("eth0")),
            ("eth0=fd00::1 eth0=10.0.0.1", 8000, "[::]:8000", Some("eth0")),
            ("eth0=10.0.0.1 eth0=10.0.0.100", 7946, "10.0.0.1", None),
            ("eth0=10.0.0.2", 8000, "10.0.0.2:8000", None),
        ] {
            let all = parse(addresses);
            let expected = Choice { bind: bind.to_owned(), interface: interface.map(str::to_owned) };
            assert_eq!(Choice::among(&all, &leased, all[0].1, port), expected, "{addresses}");
        }
    }

    #[test]
    fn only_a_single_private_network_is_chosen_unasked() {
        for (addresses, chosen) in [
            ("eth0=10.0.0.1", Some("10.0.0.1")),
            ("eth0=203.0.113.5 eth1=10.0.0.1", Some("10.0.0.1")),
            ("eth0=fd00::1 eth0=10.0.0.1 eth0=2001:4860::1", Some("10.0.0.1")),
            ("eth0=fd00::1", Some("fd00::1")),
            ("eth0=10.0.0.1 wg0=fd00::1", None),
            ("eth0=10.0.0.1 tailscale0=100.100.0.1", None),
            ("eth0=10.0.0.1 eth0=10.0.0.2", None),
            ("eth0=203.0.113.5 eth0=2001:4860::1", None),
        ] {
            let all = parse(addresses);
            assert_eq!(only_candidate(&all).map(|ip| ip.to_string()).as_deref(), chosen, "{addresses}");
        }
    }
}
