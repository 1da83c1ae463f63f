//! Join addresses: `[name/]host[:port]`.

use std::str::FromStr;

use serfdom_proto::swim::Name;
use serfdom_proto::wire::host::{self, InvalidIpv4};

use crate::address::{HostPort, SourceEntry, SyntaxError, is_url};
use crate::text::clean;

/// The address of a node to join: `[name/]host[:port]`, such as `web-1/[fd00::1]:7946`.
///
/// ```
/// let address: serfdom::JoinAddress = "web-1/[fd00::1]:7946".parse()?;
/// assert_eq!(address.name, Some("web-1".into()));
/// assert_eq!(address.host, "fd00::1");
/// assert_eq!(address.port, Some(7946));
/// # Ok::<(), serfdom::AddressError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinAddress {
    /// The expected name of the node. Transports whose certificates are bound to names verify it.
    pub name: Option<Name>,
    /// An IP address or a host name.
    pub host: String,
    /// The port. None for the port of the joining node.
    pub port: Option<u16>,
}

/// Why a text is not a valid [`JoinAddress`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressError {
    /// The text begins with the slash that follows a node name.
    #[error("empty node name provided")]
    EmptyName,
    /// The host is empty, as in `:7946` or `web-1/`.
    #[error("missing host in address")]
    MissingHost,
    /// A bracket is not one of a pair around the host.
    #[error("misplaced bracket in address")]
    Bracket,
    /// The text after the colon is not a number from 0 to 65535.
    #[error("invalid port {0:?}")]
    Port(String),
    /// The host looks like an IPv4 address but is not valid, as `127.0.0.010`.
    #[error(transparent)]
    Ipv4(#[from] InvalidIpv4),
    /// The text has a scheme, such as `tcp://`.
    #[error("{}", SyntaxError::Url)]
    Url,
    /// A host without brackets, or the port, contains a colon, as in `host:80:80`.
    #[error("{}", SyntaxError::Colons)]
    Colons,
    /// The text begins with `exec=` or `dnssrv+`. Only the agent evaluates those, in its setting `retry_join`.
    #[error("exec= and dnssrv+ work only in the agent's setting 'retry_join'")]
    Source,
}

impl FromStr for JoinAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let text = clean(text);
        if SourceEntry::parse(text).is_some() {
            return Err(AddressError::Source);
        }
        if is_url(text) {
            return Err(AddressError::Url);
        }
        let (name, rest) = match text.split_once('/') {
            Some(("", _)) => return Err(AddressError::EmptyName),
            Some((name, rest)) => (Some(Name::from(name)), rest),
            None => (None, text),
        };
        let HostPort { host, port } = HostPort::parse(rest).map_err(|error| match error {
            SyntaxError::Url => AddressError::Url,
            SyntaxError::Colons => AddressError::Colons,
            _ => AddressError::Bracket,
        })?;
        let port = port.map(parse_port).transpose()?;
        if host.is_empty() {
            return Err(AddressError::MissingHost);
        }
        host::parse(host)?;
        Ok(Self { name, host: host.to_owned(), port })
    }
}

fn parse_port(text: &str) -> Result<u16, AddressError> {
    let number = if text.bytes().all(|b| b.is_ascii_digit()) { text.parse().ok() } else { None };
    number.ok_or_else(|| AddressError::Port(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (Option<String>, String, Option<u16>) {
        let a: JoinAddress = text.parse().unwrap_or_else(|e| panic!("{text}: {e}"));
        (a.name.map(|n| n.to_string()), a.host, a.port)
    }

    #[test]
    fn host_and_port_are_separated() {
        for (text, host, port) in [
            ("1.2.3.4", "1.2.3.4", None),
            ("1.2.3.4:1234", "1.2.3.4", Some(1234)),
            ("2600:1f14:e22:1501:f9a:2e0c:a167:67e8", "2600:1f14:e22:1501:f9a:2e0c:a167:67e8", None),
            ("[2600:1f14:e22:1501:f9a:2e0c:a167:67e8]", "2600:1f14:e22:1501:f9a:2e0c:a167:67e8", None),
            (
                "[2600:1f14:e22:1501:f9a:2e0c:a167:67e8]:1234",
                "2600:1f14:e22:1501:f9a:2e0c:a167:67e8",
                Some(1234),
            ),
            ("::1", "::1", None),
            ("[::1]:0", "::1", Some(0)),
            ("localhost", "localhost", None),
            ("localhost:65535", "localhost", Some(65_535)),
            ("hashicorp.com", "hashicorp.com", None),
            ("hashicorp.com:00080", "hashicorp.com", Some(80)),
        ] {
            assert_eq!(parsed(text), (None, host.to_owned(), port), "{text}");
            let named = format!("web-1/{text}");
            assert_eq!(parsed(&named), (Some("web-1".to_owned()), host.to_owned(), port), "{named}");
        }
        // Only the first slash separates the name.
        assert_eq!(parsed("a/b/c"), (Some("a".to_owned()), "b/c".to_owned(), None));
    }

    #[test]
    fn invalid_addresses_are_rejected_with_the_reason() {
        for (text, error) in [
            ("", AddressError::MissingHost),
            (":1234", AddressError::MissingHost),
            ("[]", AddressError::MissingHost),
            ("[]:1", AddressError::MissingHost),
            ("web-1/", AddressError::MissingHost),
            ("/1.2.3.4", AddressError::EmptyName),
            ("/", AddressError::EmptyName),
            ("host:", AddressError::Port("".into())),
            ("host:65536", AddressError::Port("65536".into())),
            ("host:80x", AddressError::Port("80x".into())),
            ("host:+80", AddressError::Port("+80".into())),
            ("host:-1", AddressError::Port("-1".into())),
            ("[::1]x:80", AddressError::Bracket),
            ("[::1:80", AddressError::Bracket),
            ("ho]st:80", AddressError::Bracket),
            ("tcp://host:80", AddressError::Url),
            ("host:80:80", AddressError::Colons),
            ("exec=/bin/seeds", AddressError::Source),
            ("dnssrv+_serf._tcp.example.com", AddressError::Source),
        ] {
            assert_eq!(text.parse::<JoinAddress>(), Err(error), "{text}");
        }
    }

    #[test]
    fn invalid_ipv4_address_is_rejected_in_every_form() {
        for text in ["127.0.0.010", "web-1/127.0.0.010", "127.0.0.010:80", "[127.0.0.010]:80"] {
            let error = text.parse::<JoinAddress>().expect_err(text).to_string();
            assert_eq!(
                error,
                r#"invalid address "127.0.0.010": the numbers of an IPv4 address have no leading zeros"#
            );
        }
    }
}
