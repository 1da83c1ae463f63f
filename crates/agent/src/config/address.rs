//! Addresses in a configuration: `HOST`, `HOST:PORT`, `[IPV6]:PORT`, and a bare IPv6 address.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use serfdom_client::{AddressError, split_host_port};
use serfdom_proto::wire::host;

/// The default port for gossip.
pub const DEFAULT_GOSSIP_PORT: u16 = 7946;
/// The default port for the HTTP API.
pub const DEFAULT_HTTP_PORT: u16 = 7374;
/// The default port for the DNS server.
pub const DEFAULT_DNS_PORT: u16 = 8600;

/// What happens to host names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostNames {
    /// The system resolves them, which can take seconds.
    Resolve,
    /// They are valid, and result in the address 0.0.0.0.
    Skip,
}

/// Resolves `HOST:PORT`. With a default port, the port is optional. An empty host is 0.0.0.0.
///
/// If a name has several addresses, the first IPv4 address is used, because most other members do the same.
pub fn resolve(
    address: &str,
    default_port: Option<u16>,
    names: HostNames,
) -> Result<SocketAddr, AddressError> {
    if let Some(port) = default_port {
        if let Ok(ip) = address.parse::<Ipv6Addr>() {
            return Ok((ip, port).into());
        }
        if split_host_port(address).is_err_and(|error| error.is_missing_port()) {
            return resolve(&format!("{address}:{port}"), None, names);
        }
    }
    let (host, port) = split_host_port(address)?;
    // The zone of an IPv6 address (`fe80::1%eth0`) is ignored.
    let ip = match host.split_once('%').and_then(|(ip, _)| ip.parse::<Ipv6Addr>().ok()) {
        Some(ip) => Some(ip.into()),
        None => host::parse(host)?,
    };
    let ip = match ip {
        Some(ip) => ip,
        None if host.is_empty() || names == HostNames::Skip => Ipv4Addr::UNSPECIFIED.into(),
        None => {
            let found = (host, port).to_socket_addrs().map_err(|error| AddressError::lookup(host, &error))?;
            let found: Vec<IpAddr> = found.map(|found| found.ip()).collect();
            let best = found.iter().find(|ip| ip.is_ipv4()).or_else(|| found.first()).copied();
            best.ok_or_else(|| AddressError::lookup(host, &io::Error::other("no such host")))?
        }
    };
    Ok((ip, port).into())
}

/// Resolves an address for the HTTP API or the DNS server. The default host is 127.0.0.1.
pub fn resolve_listener(
    address: &str,
    default_port: u16,
    names: HostNames,
) -> Result<SocketAddr, AddressError> {
    let address = match address.strip_prefix(':') {
        Some(port) if !port.contains(':') => format!("{}:{port}", Ipv4Addr::LOCALHOST),
        _ => address.to_owned(),
    };
    let address = match address.strip_suffix(':') {
        Some(host) if !host.ends_with(':') => format!("{host}:{default_port}"),
        _ => address,
    };
    resolve(&address, Some(default_port), names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_address_forms_resolve() {
        for (text, address) in [
            ("127.0.0.1", "127.0.0.1:7946"),
            ("127.0.0.1:17946", "127.0.0.1:17946"),
            ("127.0.0.1:", "127.0.0.1:0"),
            ("127.0.0.1:+80", "127.0.0.1:80"),
            (":80", "0.0.0.0:80"),
            ("::1", "[::1]:7946"),
            ("2001:db8::7", "[2001:db8::7]:7946"),
            ("[::1]", "[::1]:7946"),
            ("[::1]:80", "[::1]:80"),
            ("[fe80::1%eth0]:80", "[fe80::1]:80"),
            ("localhost:80", "127.0.0.1:80"),
        ] {
            let expected: SocketAddr = address.parse().expect("an address");
            assert_eq!(resolve(text, Some(DEFAULT_GOSSIP_PORT), HostNames::Resolve), Ok(expected), "{text}");
        }
    }

    #[test]
    fn http_address_defaults_to_loopback_and_port_7374() {
        for (text, address) in [
            (":", "127.0.0.1:7374"),
            (":80", "127.0.0.1:80"),
            (":0", "127.0.0.1:0"),
            ("127.0.0.2", "127.0.0.2:7374"),
            ("127.0.0.2:", "127.0.0.2:7374"),
            ("0.0.0.0:80", "0.0.0.0:80"),
            ("::1", "[::1]:7374"),
            ("[::]:", "[::]:7374"),
            ("localhost", "127.0.0.1:7374"),
        ] {
            let expected = Ok(address.parse().expect("an address"));
            assert_eq!(resolve_listener(text, DEFAULT_HTTP_PORT, HostNames::Resolve), expected, "{text}");
        }
        for text in ["8080", ":x", ":99999", "1:2:3"] {
            resolve_listener(text, DEFAULT_HTTP_PORT, HostNames::Resolve).expect_err(text);
        }
    }

    #[test]
    fn invalid_addresses_are_rejected_with_messages_of_go() {
        for (text, message) in [
            ("1:2:3", "address 1:2:3: too many colons in address"),
            ("[::", "address [::: missing ']' in address"),
            ("[::1]:1:2", "address [::1]:1:2: too many colons in address"),
            ("foo[bar", "address foo[bar:7946: unexpected '[' in address"),
            ("foo]bar:1", "address foo]bar:1: unexpected ']' in address"),
            ("127.0.0.1:99999", "address 99999: invalid port"),
            ("127.0.0.1:notaport", "lookup tcp/notaport: unknown port"),
            ("[::1]x", "address [::1]x:7946: missing port in address"),
            ("10.0.5", r#"invalid address "10.0.5": an IPv4 address has four numbers"#),
        ] {
            let error = resolve(text, Some(DEFAULT_GOSSIP_PORT), HostNames::Skip).expect_err(text);
            assert_eq!(error.to_string(), message);
        }
        let error = resolve("nonsense", None, HostNames::Skip).expect_err("no port").to_string();
        assert_eq!(error, "address nonsense: missing port in address");
        let unknown = resolve("no such name.invalid:1", None, HostNames::Resolve).expect_err("unknown");
        assert!(unknown.to_string().starts_with("lookup no such name.invalid: "), "{unknown}");
    }
}
