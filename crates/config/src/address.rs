//! Addresses in a configuration: `HOST`, `HOST:PORT`, `[IPV6]:PORT`, and a bare IPv6 address.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serfdom::address;
use serfdom::address::{HostPort, mistake_in_host};
use serfdom::text::clean;
use serfdom_client::{AddressError, split_host_port};

/// Stands for an invalid address.
pub(crate) const UNSPECIFIED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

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
///
/// # Errors
///
/// The text is not an address, the port is invalid or missing, or the host name cannot be resolved.
pub fn resolve(text: &str, default_port: Option<u16>, names: HostNames) -> Result<SocketAddr, AddressError> {
    let text = clean(text);
    let (host, port) = match (default_port, split_host_port(text)) {
        (Some(port), _) if address::ip(text).is_ok_and(|ip| ip.is_some()) => (text, port),
        (Some(port), Err(error)) if error.is_missing_port() => {
            return resolve(&format!("{text}:{port}"), None, names);
        }
        (_, parts) => parts?,
    };
    if let Some(ip) = address::ip(host)? {
        return Ok((ip, port).into());
    }
    let unknown = || AddressError::lookup(host, &io::Error::other("no such host"));
    if mistake_in_host(host).is_some() {
        return Err(unknown());
    }
    if host.is_empty() || names == HostNames::Skip {
        return Ok((Ipv4Addr::UNSPECIFIED, port).into());
    }
    let found = address::lookup(host, port).map_err(|error| AddressError::lookup(host, &error))?;
    let best = found.into_iter().min_by_key(SocketAddr::is_ipv6);
    best.map(|best| (best.ip(), port).into()).ok_or_else(unknown)
}

/// The host of an address. It is the whole text if that is invalid.
pub(crate) fn host_of(text: &str) -> &str {
    HostPort::parse(text).map_or(text, |parts| parts.host)
}

/// What to do about an invalid address: the remedy for its mistake, or the general one.
pub(crate) fn remedy<'a>(text: &str, general: &'a str) -> &'a str {
    mistake_in_host(host_of(text)).unwrap_or(general)
}

/// The warning for a join address that cannot work.
pub(crate) fn join_warning(text: &str) -> Option<String> {
    match text.parse::<serfdom::JoinAddress>() {
        Ok(address) => Some(format!("the join of {text:?} will fail: {}", mistake_in_host(&address.host)?)),
        Err(error) => {
            let remedy = mistake_in_host(text).unwrap_or("write HOST, HOST:PORT or NODE/HOST:PORT");
            Some(format!("{error}, so this join will fail; {remedy}"))
        }
    }
}

/// Resolves an address for the HTTP API or the DNS server. An empty host is 127.0.0.1, an empty port is `port`.
pub(crate) fn resolve_listener(text: &str, port: u16, names: HostNames) -> Result<SocketAddr, AddressError> {
    let host = if text.rfind(':') == Some(0) { "127.0.0.1" } else { "" };
    let end = if text.ends_with(':') && !text.ends_with("::") { &port.to_string() } else { "" };
    resolve(&format!("{host}{text}{end}"), Some(port), names)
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
            assert_eq!(resolve(text, Some(7946), HostNames::Resolve), Ok(expected), "{text}");
        }
    }

    #[test]
    fn listener_address_defaults_to_loopback_and_the_given_port() {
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
            assert_eq!(resolve_listener(text, 7374, HostNames::Resolve), expected, "{text}");
        }
        for text in ["8080", ":x", ":99999", "1:2:3"] {
            resolve_listener(text, 7374, HostNames::Resolve).expect_err(text);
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
            let error = resolve(text, Some(7946), HostNames::Skip).expect_err(text);
            assert_eq!(error.to_string(), message);
        }
        let error = resolve("nonsense", None, HostNames::Skip).expect_err("no port").to_string();
        assert_eq!(error, "address nonsense: missing port in address");
        let unknown = resolve("no such name.invalid:1", None, HostNames::Resolve).expect_err("unknown");
        assert!(unknown.to_string().starts_with("lookup no such name.invalid: "), "{unknown}");
    }
}
