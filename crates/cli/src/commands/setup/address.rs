//! Chooses the address on which the agent listens for other members.

use std::io::{self, IsTerminal};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;

use serfdom::transport::advertise::reachable_addresses;
use serfdom_client::os_error;

use crate::command::{Result, failed};
use crate::output::error_line;

/// The address of the first machine. It is only chosen without a question if there is exactly one private candidate.
pub(super) fn of_first_member() -> Result<IpAddr> {
    let all = reachable_addresses().map_err(failed("Error listing this machine's addresses"))?;
    if let Some(ip) = only_candidate(&all) {
        return Ok(ip);
    }
    if all.is_empty() {
        return Err("This machine has no network address. Connect it, or name one with -bind=ADDRESS.".into());
    }

    let describe = |(interface, ip): &(String, IpAddr)| {
        format!("{ip} on {interface}{}", if is_private(*ip) { "" } else { " (public)" })
    };
    if !io::stdin().is_terminal() {
        let list = all.iter().map(describe).collect::<Vec<_>>().join(", ");
        return Err(format!(
            "Choose the address at which your other machines reach this one, with -bind=ADDRESS. It has {list}. \
             Nothing was changed."
        )
        .into());
    }

    error_line("At which address do your other machines reach this one?");
    for (index, candidate) in all.iter().enumerate() {
        error_line(&format!("  {}) {}", index + 1, describe(candidate)));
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

/// Checks the address from which this machine has reached its cluster.
pub(super) fn require_private(ip: IpAddr) -> Result<IpAddr> {
    if is_private(ip) || ip.is_loopback() {
        return Ok(ip);
    }
    Err(format!(
        "This machine reaches the cluster from {ip}, which is not a private address. If the agent should listen there, \
         add -bind={ip}. Nothing was changed."
    )
    .into())
}

/// Includes the shared range 100.64.0.0/10, which VPNs such as Tailscale use.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// Checks the address that the agent would bind, and that `file` may have set. Its port may still belong to the agent that
/// it replaces.
pub(super) fn require_own(address: SocketAddr, file: Option<&Path>) -> Result {
    let Err(error) = UdpSocket::bind((address.ip(), 0)) else { return Ok(()) };
    let setting = file.map_or_else(|| "-bind".to_owned(), |file| format!("'bind' in {}", file.display()));
    Err(format!(
        "The agent cannot listen on {}: {}. Set {setting} to one of this machine's addresses. Nothing was changed.",
        address.ip(),
        os_error(&error)
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let parse = |entry: &str| {
                let (interface, ip) = entry.split_once('=').unwrap();
                (interface.to_owned(), ip.parse().unwrap())
            };
            let all: Vec<_> = addresses.split(' ').map(parse).collect();
            assert_eq!(only_candidate(&all).map(|ip| ip.to_string()).as_deref(), chosen, "{addresses}");
        }
    }
}
