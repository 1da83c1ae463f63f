//! Network interfaces, and the choice of the address to bind.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use serfdom_support::text::os_error;

/// A network interface of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    /// The addresses, in the order of the system, except that those which expire come last.
    pub addresses: Vec<IpAddr>,
    /// The index, if the interface has an address.
    pub index: Option<u32>,
}

/// The texts are those of HashiCorp's agent.
#[derive(Debug, thiserror::Error)]
pub enum InterfaceError {
    #[error("Failed to get interface addresses: {}", os_error(.0))]
    List(#[from] io::Error),
    #[error("route ip+net: no such network interface")]
    Unknown,
    #[error("Interface '{0}' has no addresses")]
    NoAddresses(String),
    #[error("Failed to find usable address for interface '{0}'")]
    NoUsableAddress(String),
    #[error("Interface '{0}' has no '{1}' address")]
    LacksAddress(String, IpAddr),
}

/// Finds an interface by name, such as `eth0`.
pub fn find(name: &str) -> Result<Interface, InterfaceError> {
    let mut entries = if_addrs::get_if_addrs()?;
    // An address may have a label, such as `eth0:1`. It still belongs to `eth0`.
    entries.retain(|entry| entry.name.split(':').next() == Some(name));
    // Interfaces without an address are not in the list. Only Linux shows them.
    if entries.is_empty() && (name.contains(['/', '.']) || !Path::new("/sys/class/net").join(name).exists()) {
        return Err(InterfaceError::Unknown);
    }
    let expiring = serfdom::transport::advertise::expiring_addresses();
    let (mut addresses, mut last): (Vec<_>, Vec<_>) =
        entries.iter().map(if_addrs::Interface::ip).partition(|ip| !expiring.contains(ip));
    addresses.append(&mut last);
    Ok(Interface { name: name.to_owned(), addresses, index: entries.iter().find_map(|entry| entry.index) })
}

impl Interface {
    /// Chooses the address to bind. A wildcard address is replaced with the interface's first address that is not
    /// link-local. For the IPv6 wildcard this is an IPv6 address. Any other address must belong to the interface.
    pub(crate) fn choose(&self, bind: SocketAddr) -> Result<SocketAddr, InterfaceError> {
        let (name, ip) = (self.name.clone(), bind.ip());
        let chosen = self.addresses.iter().find(|address| match address {
            _ if !ip.is_unspecified() => **address == ip,
            IpAddr::V4(address) => !address.is_link_local() && ip.is_ipv4(),
            IpAddr::V6(address) => !address.is_unicast_link_local(),
        });
        match chosen {
            Some(&chosen) => Ok((chosen, bind.port()).into()),
            None if self.addresses.is_empty() => Err(InterfaceError::NoAddresses(name)),
            None if ip.is_unspecified() => Err(InterfaceError::NoUsableAddress(name)),
            None => Err(InterfaceError::LacksAddress(name, ip)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(addresses: &[&str], bind: &str) -> Result<String, String> {
        let addresses = addresses.iter().map(|address| address.parse().expect("an address")).collect();
        let interface = Interface { name: "eth0".into(), addresses, index: None };
        let chosen = interface.choose(bind.parse().expect("an address"));
        chosen.map(|address| address.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn address_is_chosen_from_interface() {
        let both = ["169.254.1.1", "10.0.0.5", "fe80::1", "2001:db8::5"];
        for (addresses, bind, outcome) in [
            (&both[..], "0.0.0.0:7946", Ok("10.0.0.5:7946")),
            (&both[1..], "10.0.0.5:1", Ok("10.0.0.5:1")),
            (&both, "[::]:7946", Ok("[2001:db8::5]:7946")),
            (&both[2..], "0.0.0.0:7946", Ok("[2001:db8::5]:7946")),
            (&both[..1], "0.0.0.0:7946", Err("Failed to find usable address for interface 'eth0'")),
            (&both, "10.0.0.6:1", Err("Interface 'eth0' has no '10.0.0.6' address")),
            (&[], "0.0.0.0:7946", Err("Interface 'eth0' has no addresses")),
        ] {
            let outcome = outcome.map(str::to_owned).map_err(str::to_owned);
            assert_eq!(chosen(addresses, bind), outcome);
        }
    }

    #[test]
    fn loopback_interface_is_found() {
        let name = if cfg!(target_os = "macos") { "lo0" } else { "lo" };
        let loopback = find(name).expect("every machine has one");
        assert!(loopback.addresses.iter().all(IpAddr::is_loopback));
        assert!(find("nope0").is_err());
    }
}
