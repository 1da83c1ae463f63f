//! The address of an agent that follows the interface which `serf setup` has chosen.
//!
//! Nobody has looked at that interface, so the agent only takes an address of the same kind as its last one, and otherwise
//! waits. An `interface` in any other file takes the first address there, as with HashiCorp's agent.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serfdom::transport::advertise::expiring_addresses;
use serfdom_support::files::read;
use serfdom_support::platform::leases::leased_addresses;

use crate::interface::Interface;

/// The file in the data directory that has the address of the last start.
pub const ADDRESS_FILE: &str = "address.json";
/// Later releases only add fields.
const FORMAT: u32 = 1;

/// Whether these rules apply to an agent, and with which result.
#[derive(Clone, Debug)]
pub enum Following {
    No,
    At(FollowedAddress),
    /// The interface has no suitable address yet. The configuration also has an error that says so.
    Waiting,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct FollowedAddress {
    format: u32,
    interface: String,
    pub address: IpAddr,
    #[serde(rename = "leased")]
    is_leased: bool,
}

impl FollowedAddress {
    /// Chooses an address in the family of `wildcard`. The error says what the agent waits for.
    pub(crate) fn choose(interface: &Interface, wildcard: IpAddr, data_dir: &Path) -> Result<Self, String> {
        let stored =
            read(&data_dir.join(ADDRESS_FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let (leased, expiring) = (leased_addresses(), expiring_addresses());

        let candidates = interface.addresses.iter().filter(|ip| is_routable(**ip) && !expiring.contains(ip));
        let candidates = candidates.map(|&address| Self {
            format: FORMAT,
            interface: interface.name.clone(),
            address,
            is_leased: leased.contains(&address),
        });
        Self::best(candidates, &interface.name, wildcard, stored)
    }

    fn best(
        candidates: impl Iterator<Item = Self>,
        interface: &str,
        wildcard: IpAddr,
        last: Option<Self>,
    ) -> Result<Self, String> {
        // Whoever changes the interface or the family in the settings means it.
        let has_family = |it: &Self| it.address.is_ipv4() == wildcard.is_ipv4();
        let last = last.filter(|last| last.interface == interface && has_family(last));
        let is_admitted = |it: &Self| last.as_ref().is_none_or(|last| last.admits(it.address, it.is_leased));
        let is_last = |it: &Self| last.as_ref().is_some_and(|last| last.address == it.address);

        let admitted = candidates.filter(|it| has_family(it) && is_admitted(it));
        admitted.min_by_key(|it| (!is_last(it), !it.is_leased, !is_private(it.address))).ok_or_else(|| {
            let (leased, private) =
                last.as_ref().map_or((false, false), |it| (it.is_leased, is_private(it.address)));
            let family = if wildcard.is_ipv4() { "IPv4" } else { "IPv6" };
            let words = [leased.then_some("leased"), private.then_some("private"), Some(family)];
            let kind = words.into_iter().flatten().collect::<Vec<_>>().join(" ");
            format!("Interface '{interface}' has no {kind} address")
        })
    }

    /// Whether the agent may move to another address of its interface.
    pub fn may_move_to(&self, ip: IpAddr) -> bool {
        self.admits(ip, leased_addresses().contains(&ip))
    }

    /// A permanent address beside a lease is usually a floating one, which belongs to a service and moves between machines.
    fn admits(&self, ip: IpAddr, is_leased: bool) -> bool {
        let is_alike = ip.is_ipv4() == self.address.is_ipv4()
            && (is_leased || !self.is_leased)
            && (is_private(ip) || !is_private(self.address));
        ip == self.address || is_alike
    }

    pub fn store(&self, data_dir: &Path) -> io::Result<()> {
        serfdom::files::replace(&data_dir.join(ADDRESS_FILE), &serde_json::to_vec(self)?)
    }
}

/// Includes the shared range 100.64.0.0/10, which VPNs such as Tailscale use.
pub fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

fn is_routable(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A `*` marks a lease.
    fn address(text: &str) -> FollowedAddress {
        let address = text.trim_end_matches('*').parse().unwrap();
        FollowedAddress { format: FORMAT, interface: "eth0".into(), address, is_leased: text.ends_with('*') }
    }

    fn best(last: Option<FollowedAddress>, candidates: &str) -> String {
        let best = FollowedAddress::best(candidates.split(' ').map(address), "eth0", [0; 4].into(), last);
        best.map_or_else(|error| error, |it| it.address.to_string())
    }

    #[test]
    fn next_address_is_of_the_same_kind_as_the_last() {
        let waits = "Interface 'eth0' has no leased private IPv4 address";
        for (last, candidates, expected) in [
            ("10.0.0.2*", "10.0.0.100 203.0.113.2* fd00::2* 10.0.0.52*", "10.0.0.52"),
            ("10.0.0.2*", "10.0.0.100 203.0.113.2* fd00::2*", waits),
            ("10.0.0.2*", "10.0.0.52* 10.0.0.2", "10.0.0.2"),
            ("10.0.0.2", "10.0.0.3", "10.0.0.3"),
            ("10.0.0.2", "203.0.113.2", "Interface 'eth0' has no private IPv4 address"),
            ("203.0.113.2*", "203.0.113.3*", "203.0.113.3"),
            ("fd00::2*", "10.0.0.100", "10.0.0.100"),
        ] {
            assert_eq!(best(Some(address(last)), candidates), expected, "{last}: {candidates}");
        }
    }

    #[test]
    fn first_start_prefers_a_private_lease() {
        assert_eq!(best(None, "10.0.0.100 203.0.113.2* 10.0.0.2*"), "10.0.0.2");
        assert_eq!(best(None, "fd00::2*"), "Interface 'eth0' has no IPv4 address");
    }

    #[test]
    fn format_1_opens() {
        let stored = include_str!("../../../compatibility/formats/address-1.json");
        assert_eq!(serde_json::from_str::<FollowedAddress>(stored).unwrap(), address("10.0.0.2*"));
        assert_eq!(serde_json::to_string(&address("10.0.0.2*")).unwrap(), stored.trim_end());
    }
}
