//! The parser for all addresses in settings, variables and flags, and the lookup of their hosts.

mod lookup;
mod source;

use std::net::{IpAddr, Ipv6Addr};

use serfdom_proto::wire::host::{self, InvalidIpv4};

pub use self::lookup::{lookup, system_search_domains};
pub use self::source::{COMMAND_PREFIX, SourceEntry};
use self::source::{split_at_command, without_host_prefix};
use crate::text::{clean, is_blank, trim, variable};

/// The parts of `HOST`, `HOST:PORT`, `[HOST]`, `[HOST]:PORT`, or an IPv6 address without brackets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostPort<'a> {
    /// A name or an IP address, without brackets. It may be empty.
    pub host: &'a str,
    /// The text after the colon. It may be empty.
    pub port: Option<&'a str>,
}

/// Why a text is not an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.as_str())]
#[non_exhaustive]
pub enum SyntaxError {
    /// The text has a scheme, such as `http://`.
    Url,
    /// A host without brackets, or a port, contains a colon.
    Colons,
    /// The bracket at the start is not closed.
    Unclosed,
    /// Another character than a colon follows the host in brackets.
    AfterBracket,
    /// An opening bracket is not at the start.
    OpeningBracket,
    /// A closing bracket has no opening one.
    ClosingBracket,
}

impl SyntaxError {
    /// The message, in the words of Go's package `net` if it has the same error.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Url => "a URL is not an address; remove its scheme and path",
            Self::Colons => "too many colons in address",
            Self::Unclosed => "missing ']' in address",
            Self::AfterBracket => "missing port in address",
            Self::OpeningBracket => "unexpected '[' in address",
            Self::ClosingBracket => "unexpected ']' in address",
        }
    }
}

impl<'a> HostPort<'a> {
    /// Splits an address. Spaces around its parts, and quotes around it, are ignored.
    ///
    /// # Errors
    /// The text is a URL, or has a misplaced bracket or colon. The host and the port are not validated.
    pub fn parse(text: &'a str) -> Result<Self, SyntaxError> {
        let text = clean(text);
        if is_url(text) {
            return Err(SyntaxError::Url);
        }

        let (host, port) = if let Some(rest) = text.strip_prefix('[') {
            let (host, rest) = rest.split_once(']').ok_or(SyntaxError::Unclosed)?;
            if rest.is_empty() {
                return Ok(Self { host: trim(host), port: None });
            }
            (host, rest.strip_prefix(':').ok_or(SyntaxError::AfterBracket)?)
        } else {
            match text.split_once(':') {
                Some(parts) if without_zone(text).parse::<Ipv6Addr>().is_err() => parts,
                _ => return Ok(Self { host: text, port: None }),
            }
        };

        if port.contains(':') {
            Err(SyntaxError::Colons)
        } else if host.contains('[') || port.contains('[') {
            Err(SyntaxError::OpeningBracket)
        } else if host.contains(']') || port.contains(']') {
            Err(SyntaxError::ClosingBracket)
        } else {
            Ok(Self { host: trim(host), port: Some(trim(port)) })
        }
    }
}

/// Parses a host. Returns `None` for a name. The zone of an IPv6 address, as in `fe80::1%eth0`, is ignored.
///
/// # Errors
/// The host looks like an IPv4 address but is not valid.
pub fn ip(host: &str) -> Result<Option<IpAddr>, InvalidIpv4> {
    match without_zone(host).parse::<Ipv6Addr>() {
        Ok(ip) => Ok(Some(ip.into())),
        Err(_) => host::parse(host),
    }
}

/// Parses `IP` or `[IP]`. Returns `None` for a name, and for an address with a port or a zone.
///
/// # Errors
/// Those of [`ip`].
pub fn ip_without_port(text: &str) -> Result<Option<IpAddr>, InvalidIpv4> {
    match HostPort::parse(text) {
        Ok(HostPort { host, port: None }) => host::parse(host),
        _ => Ok(None),
    }
}

/// Whether a text begins with a scheme, such as `http://`.
pub fn is_url(text: &str) -> bool {
    text.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/'))
}

fn without_zone(host: &str) -> &str {
    host.split_once('%').map_or(host, |(ip, _)| ip)
}

/// Why no resolver can find this host, with the remedy. `None` if it may be a name.
pub fn mistake_in_host(host: &str) -> Option<&'static str> {
    Some(if is_placeholder(host) {
        "a placeholder was not filled in; replace it with its value"
    } else if host.split_once('/').is_some_and(|(ip, _)| ip.parse::<IpAddr>().is_ok()) {
        "remove the prefix length or path after the IP address"
    } else if host.contains([',', ';']) {
        "this setting takes one address, with a colon before its port"
    } else if host.contains(is_blank) {
        "a host cannot contain spaces or invisible characters"
    } else if host == "*" {
        "write 0.0.0.0 for all addresses of this machine"
    } else {
        return None;
    })
}

fn is_placeholder(text: &str) -> bool {
    text.contains(['$', '{', '}'])
}

/// The items of a join list in a variable. Spaces do not separate them, because the name of a node may contain some.
pub fn variable_items(text: &str) -> Vec<&str> {
    let (addresses, command) = split_at_command(text);
    variable::items(addresses).chain(command).collect()
}

/// The entries in an item of a join list. Commas, semicolons or spaces separate them, but a command takes the rest of
/// the item. The result is never empty.
pub fn split_list(item: &str) -> Vec<&str> {
    match split_at_command(clean(item)) {
        ("", Some(command)) => vec![command],
        (_, None) => split_addresses(item).into_iter().map(without_host_prefix).collect(),
        (addresses, Some(command)) => [split_list(addresses), vec![command]].concat(),
    }
}

fn split_addresses(item: &str) -> Vec<&str> {
    let item = clean(item);
    let words: Vec<_> = variable::words(item).collect();
    // In `web 1/10.0.0.7`, the space is part of the node's name.
    let has_one_name = item
        .split_once('/')
        .is_some_and(|(name, address)| !name.contains(['.', ':']) && variable::words(address).count() == 1);
    if words.len() < 2 && !item.contains([',', ';'])
        || words.is_empty()
        || has_one_name
        || is_placeholder(item)
    {
        return vec![item];
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_split_into_host_and_port() {
        for (text, host, port) in [
            ("", "", None),
            (":8125", "", Some("8125")),
            ("web:", "web", Some("")),
            (" \"web : 80\"\r", "web", Some("80")),
            ("::", "::", None),
            ("fe80::1%eth0", "fe80::1%eth0", None),
            ("[::1]", "::1", None),
            ("[10.0.0.7]:80", "10.0.0.7", Some("80")),
        ] {
            assert_eq!(HostPort::parse(text), Ok(HostPort { host, port }), "{text}");
        }
    }

    #[test]
    fn list_is_split_unless_the_separator_is_in_a_name() {
        for (item, addresses) in [
            ("", &[""][..]),
            ("[::1]", &["[::1]"]),
            ("a,", &["a"]),
            ("a, [::1]:1;c d", &["a", "[::1]:1", "c", "d"]),
            ("a/b c/d", &["a/b", "c/d"]),
            ("10.0.0.6,web/10.0.0.7", &["10.0.0.6", "web/10.0.0.7"]),
            ("web 1/10.0.0.7", &["web 1/10.0.0.7"]),
            ("dns+a:1, dnssrv+b dns+c/d", &["a:1", "dnssrv+b", "dns+c/d"]),
        ] {
            assert_eq!(split_list(item), addresses, "{item}");
        }
    }

    #[test]
    fn command_takes_the_rest_of_an_item_or_variable() {
        for (text, entries) in [
            ("exec=list a,b; echo 'c' exec=d", &["exec=list a,b; echo 'c' exec=d"][..]),
            ("a, b,exec=/bin/list x,y", &["a", "b", "exec=/bin/list x,y"]),
            (r#""exec=list "x y"""#, &[r#"exec=list "x y""#]),
            ("'a','exec=list x,y'", &["a", "exec=list x,y"]),
            ("noexec=a,b", &["noexec=a", "b"]),
        ] {
            assert_eq!(split_list(text), entries, "{text}");
            assert_eq!(variable_items(text), entries, "{text}");
        }
    }
}
