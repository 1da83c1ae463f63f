//! The addresses of this host, with what tells a lasting and useful one from the others.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The names that engines for containers and virtual machines give their bridges.
const BRIDGE_PREFIXES: [&str; 8] =
    ["docker", "podman", "cni", "nerdctl", "virbr", "lxcbr", "lxdbr", "incusbr"];

/// An address of an interface that is up.
#[derive(Debug)]
pub(crate) struct HostAddress {
    pub(crate) interface: String,
    pub(crate) ip: IpAddr,
    /// Length of the network prefix, in bits.
    pub(crate) prefix: u8,
    /// Whether the default route uses this interface.
    pub(crate) default_route: bool,
    /// Whether this is an IPv6 privacy address, or one that is deprecated.
    pub(crate) expires: bool,
}

impl HostAddress {
    /// Every host with the same engine has this address, so it usually leads other hosts back to themselves.
    pub(crate) fn is_on_container_bridge(&self) -> bool {
        let is_network_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let has_bridge_name = BRIDGE_PREFIXES.iter().any(|prefix| self.interface.starts_with(prefix))
            || self.interface.strip_prefix("br-").is_some_and(is_network_id);
        has_bridge_name && !self.default_route
    }

    /// Whether another host could send to this address.
    pub(crate) fn is_routable(&self) -> bool {
        let is_link_local = match self.ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        // `serf setup -dns` gives this address to a link that carries no packets.
        !is_link_local && !self.ip.is_loopback() && self.ip != IpAddr::from([198, 51, 100, 86])
    }
}

#[cfg(not(target_family = "wasm"))]
pub(crate) fn list() -> io::Result<Vec<HostAddress>> {
    let all = if_addrs::get_if_addrs()?;
    // Only the default routes lead to these addresses, which are reserved for documentation.
    let far = [Ipv4Addr::new(192, 0, 2, 1).into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into()];
    let defaults = far.map(source_for);
    let is_default = |name: &str| all.iter().any(|it| it.name == name && defaults.contains(&Some(it.ip())));
    let expiring = expiring();

    let up = all.iter().filter(|it| it.is_oper_up()).map(|it| HostAddress {
        // An address may have a label, such as `eth0:1`.
        interface: it.name.split(':').next().unwrap_or_default().to_owned(),
        ip: it.ip(),
        prefix: match &it.addr {
            if_addrs::IfAddr::V4(v4) => v4.prefixlen,
            if_addrs::IfAddr::V6(v6) => v6.prefixlen,
        },
        default_route: is_default(&it.name),
        expires: expiring.contains(&it.ip()),
    });
    Ok(up.collect())
}

#[cfg(target_family = "wasm")]
pub(crate) fn list() -> io::Result<Vec<HostAddress>> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "WebAssembly cannot list interfaces; bind a specific address",
    ))
}

/// Whether this machine has the IP address, or that is a wildcard. The port doesn't matter, and nothing is sent.
#[must_use]
pub fn is_own_address(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    // Listing the interfaces of a host with many containers is slow, so it comes last.
    let is_listed = || list().is_ok_and(|all| all.iter().any(|it| it.ip == ip));
    can_bind(address)
        && (ip.is_loopback() || ip.is_unspecified() || source_for(ip) == Some(ip) || is_listed())
}

/// With `ip_nonlocal_bind`, which is common on load balancers, this also holds for the addresses of other machines.
pub(crate) fn can_bind(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address).is_ok()
}

/// The address from which this host would send to a remote one, if it has a route. Sends nothing.
pub(crate) fn source_for(remote: IpAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if remote.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((remote, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The IPv6 addresses that are temporary or deprecated. Only Linux reports them.
pub(crate) fn expiring() -> Vec<IpAddr> {
    if !cfg!(target_os = "linux") {
        return Vec::new();
    }
    let table = std::fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default();
    table.lines().filter_map(read_if_expiring).collect()
}

/// A line has the address, the interface's index, the prefix, the scope and the flags, in hexadecimal.
fn read_if_expiring(line: &str) -> Option<IpAddr> {
    const TEMPORARY: u32 = 0x01;
    const DEPRECATED: u32 = 0x20;

    let mut fields = line.split_ascii_whitespace();
    let ip = Ipv6Addr::from(u128::from_str_radix(fields.next()?, 16).ok()?);
    let flags = u32::from_str_radix(fields.nth(3)?, 16).ok()?;
    (flags & (TEMPORARY | DEPRECATED) != 0).then_some(ip.into())
}

#[cfg(test)]
impl HostAddress {
    /// Reads `INTERFACE ADDRESS`, with the optional words `default` and `temporary`.
    pub(crate) fn parse(text: &str) -> Self {
        let words: Vec<&str> = text.split(' ').collect();
        Self {
            interface: words[0].to_owned(),
            ip: words[1].parse().unwrap(),
            prefix: 24,
            default_route: words.contains(&"default"),
            expires: words.contains(&"temporary"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_and_deprecated_addresses_expire() {
        let line = |flags| format!("fd000000000000000000000000000005 02 40 00 {flags}     eth0");
        let expiring = ["80", "00", "01", "a0"].map(|flags| read_if_expiring(&line(flags)));
        let ip = "fd00::5".parse().ok();
        assert_eq!(expiring, [None, None, ip, ip]);
    }

    #[test]
    fn address_of_another_machine_is_not_its_own() {
        let is_own = |address: &str| is_own_address(address.parse().unwrap());
        assert!(is_own("127.0.0.1:80") && is_own("0.0.0.0:80") && !is_own("192.0.2.1:80"));
    }

    #[test]
    fn link_of_the_resolver_is_not_routable() {
        assert!(!HostAddress::parse("serf-resolver 198.51.100.86").is_routable());
        assert!(HostAddress::parse("eth0 198.51.100.1").is_routable());
    }

    #[test]
    fn only_the_bridges_of_engines_count_as_container_bridges() {
        for (text, is_bridge) in [
            ("docker0 172.17.0.1", true),
            ("br-0123456789ab 172.18.0.1", true),
            ("virbr0 192.168.122.1", true),
            ("br-lan 192.168.1.1", false),
            ("vmbr0 10.0.0.1", false),
            ("docker0 10.0.0.1 default", false),
        ] {
            assert_eq!(HostAddress::parse(text).is_on_container_bridge(), is_bridge, "{text}");
        }
    }
}
