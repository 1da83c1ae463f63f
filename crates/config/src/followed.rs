//! The address of an agent from `serf setup`, compared with its last one.
//!
//! An interface can also have floating, public or IPv6 addresses, at which peers don't expect the agent. So it only takes one
//! of the same kind as its last, and otherwise waits. An `interface` in any other file means the first address there, as with
//! HashiCorp's agent.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serfdom::transport::advertise::reachable_addresses;
use serfdom_support::files::read;
use serfdom_support::platform::interfaces::{lasting_hardware_address, leased_addresses};

/// The file in the data directory that has the last address.
const ADDRESS_FILE: &str = "address.json";
/// Later releases only add fields.
const FORMAT: u32 = 1;

/// Whether these rules apply to an agent, and with which result.
#[derive(Clone, Debug)]
pub enum Following {
    No,
    /// The address is only recorded, so that `serf setup` can tell a clone from a machine that has lost it.
    Pinned(FollowedAddress),
    At(FollowedAddress),
    /// The interface has no suitable address yet. The configuration also has an error that says so.
    Waiting,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct FollowedAddress {
    format: u32,
    /// The interface in the settings. Empty for a pinned address.
    interface: String,
    /// The interface that had the address.
    found_on: String,
    pub address: IpAddr,
    /// Whether the address is a lease, or began as one.
    #[serde(rename = "leased")]
    is_leased: bool,
    host_name: String,
    /// The MAC address of `found_on`.
    hardware: Option<String>,
    #[serde(skip)]
    file: PathBuf,
}

/// An address of the machine.
struct Candidate {
    interface: String,
    ip: IpAddr,
    is_leased: bool,
}

impl FollowedAddress {
    pub(crate) fn last(data_dir: &Path) -> Option<Self> {
        let file = data_dir.join(ADDRESS_FILE);
        let stored: Self = serde_json::from_slice(&read(&file).ok()?).ok()?;
        Some(Self { file, ..stored })
    }

    /// `None` if the machine doesn't have the address.
    pub(crate) fn pinned(ip: IpAddr, data_dir: &Path) -> Option<Self> {
        Some(Self::new("", candidates().find(|it| it.ip == ip)?, data_dir))
    }

    /// Chooses an address in the family of `wildcard`. The error says what the agent waits for.
    pub(crate) fn choose(
        interface: &str,
        wildcard: IpAddr,
        last: Option<&Self>,
        data_dir: &Path,
    ) -> Result<Self, String> {
        // Whoever changes the interface or the family in the settings means it.
        let last = last.filter(|it| it.interface == interface && it.address.is_ipv4() == wildcard.is_ipv4());

        let mut chosen = best(candidates(), interface, wildcard, last)?;
        chosen.is_leased |= last.is_some_and(|last| last.is_leased);
        Ok(Self::new(interface, chosen, data_dir))
    }

    fn new(interface: &str, chosen: Candidate, data_dir: &Path) -> Self {
        Self {
            format: FORMAT,
            interface: interface.to_owned(),
            hardware: lasting_hardware_address(&chosen.interface),
            found_on: chosen.interface,
            address: chosen.ip,
            is_leased: chosen.is_leased,
            host_name: host_name(),
            file: data_dir.join(ADDRESS_FILE),
        }
    }

    /// An error and its remedy if the disk seems to be in another machine now, which would take over the member's traffic.
    pub fn objection(&self, data_dir: &Path) -> Option<(String, String)> {
        Self::last(data_dir)?.objection_to(self, serfdom::internal::is_relocated(data_dir))
    }

    /// `is_relocated` is whether the machine ID has changed. An inode proves nothing, as some file systems renumber them at a boot.
    fn objection_to(&self, next: &Self, is_relocated: bool) -> Option<(String, String)> {
        // The other evidence is weaker: DHCP may set a host name, and a reinstallation changes the machine ID.
        let is_other_machine = match (&self.hardware, &next.hardware) {
            (Some(last), Some(now)) if self.found_on == next.found_on => last != now,
            _ => self.host_name != next.host_name || is_relocated,
        };
        (is_other_machine && self.address != next.address).then(|| {
            let text = format!(
                "This machine looks like a clone: its agent last ran on another one, named {:?}, at {}",
                self.host_name, self.address
            );
            let file = self.file.display();
            (text, format!("if it is that machine, or replaces it, delete {file}. If it is a clone, run `serf setup -reset`"))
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

    /// Records the address that the agent has now. A failure is only logged, because the next start can do without.
    pub fn store(&self, address: IpAddr) {
        let write = || -> io::Result<()> {
            serfdom::files::replace(
                &self.file,
                &serde_json::to_vec(&Self { address, host_name: host_name(), ..self.clone() })?,
            )
        };
        if let Err(error) = write() {
            log::warn!(target: "agent", "cannot store this agent's address in {}: {error}", self.file.display());
        }
    }
}

fn candidates() -> impl Iterator<Item = Candidate> {
    let (all, leased) = (reachable_addresses().unwrap_or_default(), leased_addresses());
    all.into_iter().map(move |(interface, ip)| Candidate { interface, ip, is_leased: leased.contains(&ip) })
}

fn host_name() -> String {
    gethostname::gethostname().to_string_lossy().into_owned()
}

fn best(
    candidates: impl Iterator<Item = Candidate>,
    interface: &str,
    wildcard: IpAddr,
    last: Option<&FollowedAddress>,
) -> Result<Candidate, String> {
    // An interface may get another name, or pass its address to a bridge.
    let is_last = |it: &Candidate| last.is_some_and(|last| last.address == it.ip);
    let is_alike = |it: &Candidate| {
        (it.interface == interface || last.is_some_and(|last| last.found_on == it.interface))
            && it.ip.is_ipv4() == wildcard.is_ipv4()
            && last.is_none_or(|last| last.admits(it.ip, it.is_leased))
    };

    let admitted = candidates.filter(|it| is_last(it) || is_alike(it));
    admitted.min_by_key(|it| (!is_last(it), !it.is_leased, !is_private(it.ip))).ok_or_else(|| {
        let (leased, private) = last.map_or((false, false), |it| (it.is_leased, is_private(it.address)));
        let family = if wildcard.is_ipv4() { "IPv4" } else { "IPv6" };
        let words = [leased.then_some("leased"), private.then_some("private"), Some(family)];
        let kind = words.into_iter().flatten().collect::<Vec<_>>().join(" ");
        format!("Interface '{interface}' has no {kind} address")
    })
}

/// Includes the shared range 100.64.0.0/10, which VPNs such as Tailscale use.
pub fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `[INTERFACE=]ADDRESS`, with a `*` for a lease.
    fn candidate(text: &str) -> Candidate {
        let (interface, address) = text.split_once('=').unwrap_or(("eth0", text));
        let ip = address.trim_end_matches('*').parse().unwrap();
        Candidate { interface: interface.into(), ip, is_leased: text.ends_with('*') }
    }

    fn followed(text: &str) -> FollowedAddress {
        let new = FollowedAddress::new("eth0", candidate(text), Path::new(""));
        FollowedAddress {
            host_name: "web-2".into(),
            hardware: Some("02:00:00:00:00:02".into()),
            file: PathBuf::new(),
            ..new
        }
    }

    fn chosen(last: Option<&str>, candidates: &str) -> String {
        let chosen =
            best(candidates.split(' ').map(candidate), "eth0", [0; 4].into(), last.map(followed).as_ref());
        chosen.map_or_else(|error| error, |it| it.ip.to_string())
    }

    #[test]
    fn next_address_is_of_the_same_kind_as_the_last() {
        let waits = "Interface 'eth0' has no leased private IPv4 address";
        for (last, candidates, expected) in [
            ("10.0.0.2*", "10.0.0.100 203.0.113.2* fd00::2* 10.0.0.52*", "10.0.0.52"),
            ("10.0.0.2*", "10.0.0.100 203.0.113.2* fd00::2* eth1=10.1.0.2*", waits),
            ("10.0.0.2*", "10.0.0.52* 10.0.0.2", "10.0.0.2"),
            ("10.0.0.2*", "br0=10.0.0.2*", "10.0.0.2"),
            ("br0=10.0.0.2*", "br0=10.0.0.3*", "10.0.0.3"),
            ("10.0.0.2", "10.0.0.3", "10.0.0.3"),
            ("10.0.0.2", "203.0.113.2", "Interface 'eth0' has no private IPv4 address"),
            ("203.0.113.2*", "203.0.113.3*", "203.0.113.3"),
        ] {
            assert_eq!(chosen(Some(last), candidates), expected, "{last}: {candidates}");
        }
    }

    #[test]
    fn first_start_prefers_a_private_lease() {
        assert_eq!(chosen(None, "10.0.0.100 203.0.113.2* 10.0.0.2*"), "10.0.0.2");
        assert_eq!(chosen(None, "fd00::2*"), "Interface 'eth0' has no IPv4 address");
    }

    #[test]
    fn clone_has_another_address_on_another_machine() {
        let (same, other) = (Some("02:00:00:00:00:02"), Some("02:00:00:00:00:03"));
        for (hardware, host_name, address, is_clone) in [
            (other, "web-2", "10.0.0.3*", true),
            (None, "web-3", "10.0.0.3*", true),
            (same, "web-3", "10.0.0.3*", false),
            (None, "web-2", "10.0.0.3*", false),
            (other, "web-3", "10.0.0.2*", false),
            (other, "web-2", "eth1=10.1.0.2", false),
        ] {
            let next = FollowedAddress {
                hardware: hardware.map(Into::into),
                host_name: host_name.into(),
                ..followed(address)
            };
            assert_eq!(followed("10.0.0.2*").objection_to(&next, false).is_some(), is_clone, "{next:?}");
        }
    }

    #[test]
    fn copied_files_betray_a_clone_that_keeps_its_host_name_and_has_no_lasting_mac_address() {
        let last = followed("10.0.0.2*");
        for (hardware, address, is_clone) in [
            (None, "10.0.0.3*", true),
            (None, "10.0.0.2*", false),
            (last.hardware.clone(), "10.0.0.3*", false),
        ] {
            let next = FollowedAddress { hardware, ..followed(address) };
            assert_eq!(last.objection_to(&next, true).is_some(), is_clone, "{next:?}");
        }
    }

    #[test]
    fn format_1_opens() {
        let stored = include_str!("../../../compatibility/formats/address-1.json");
        assert_eq!(serde_json::from_str::<FollowedAddress>(stored).unwrap(), followed("10.0.0.2*"));
        assert_eq!(serde_json::to_string(&followed("10.0.0.2*")).unwrap(), stored.trim_end());
    }
}
