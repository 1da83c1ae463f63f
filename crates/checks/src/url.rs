//! The URL of an HTTP check, read as curl or Go reads it.

use std::net::Ipv6Addr;

use base64ct::{Base64, Encoding};
use percent_encoding::{
    AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, percent_encode, utf8_percent_encode,
};

use crate::dialect::Dialect;

/// What a request line cannot have, besides all that is not ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ');
/// What Go escapes in a path that it encodes.
const ESCAPED_BY_GO: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

const INVALID_HOST: &str = "its host is invalid; write an ASCII name, an IPv4 address or [IPV6]";

/// A valid `http` or `https` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    scheme: Scheme,
    /// A name or an IP address, without brackets. An IPv6 address may end with `%ZONE`.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Whether the `Host` header has the port.
    shows_port: bool,
    /// The path and the query.
    pub(crate) target: String,
    /// `USER:PASSWORD` in base64.
    pub(crate) credentials: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scheme {
    Http,
    Https,
}

impl Scheme {
    fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
        }
    }
}

impl Url {
    /// Parses a URL. The error never quotes it, because it may have a password.
    pub fn parse(text: &str, dialect: Dialect) -> Result<Self, &'static str> {
        let has_bad_space = dialect == Dialect::Native && text.contains(' ');
        if has_bad_space || text.contains(|character: char| character.is_ascii_control()) {
            return Err("it has a space or a control character; write a space as %20");
        }
        let text = text.split('#').next().unwrap_or_default();

        let (scheme, rest) = split_scheme(text)?;
        let authority_end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, target) = rest.split_at(authority_end);
        let (credentials, address) = match authority.rsplit_once('@') {
            Some((user, address)) => (Some(encode_credentials(user)), address),
            None => (None, authority),
        };

        let (host, port_text) = match dialect {
            Dialect::Native => split_address(address)?,
            Dialect::Consul => split_like_go(address)?,
        };
        let port = if port_text.is_empty() { scheme.default_port() } else { parse_port(port_text)? };

        let (target, shows_port) = match dialect {
            Dialect::Native => (normalize(target), port != scheme.default_port()),
            Dialect::Consul => (escape_like_go(target), !port_text.is_empty()),
        };
        Ok(Self { scheme, host, port, shows_port, target, credentials })
    }

    /// The URL that the `Location` of a response to this one stands for (RFC 3986, section 5.2).
    pub(crate) fn join(&self, location: &str) -> Result<Self, &'static str> {
        let location = location.split('#').next().unwrap_or_default();

        let mut url = if location.starts_with("//") {
            Self::parse(&format!("{}:{location}", self.scheme.name()), Dialect::Consul)?
        } else if !has_scheme(location) {
            Self { target: escape_like_go(&self.merged_target(location)), ..self.clone() }
        } else if location.split_once(':').is_some_and(|(_, rest)| rest.starts_with("//")) {
            Self::parse(location, Dialect::Consul)?
        } else {
            return Err("it has a scheme, but no host");
        };

        url.target = normalize(&url.target);
        Ok(url)
    }

    fn merged_target(&self, relative: &str) -> String {
        let (path, _) = split_query(&self.target);
        let base = match relative.chars().next() {
            None => &self.target,
            Some('/') => "",
            Some('?') => path,
            Some(_) => path.trim_end_matches(|character| character != '/'),
        };
        format!("{base}{relative}")
    }

    pub(crate) fn is_https(&self) -> bool {
        self.scheme == Scheme::Https
    }

    /// Whether the host is that of `other`, or a subdomain of it.
    pub(crate) fn is_in_domain_of(&self, other: &Self) -> bool {
        let (host, domain) = (self.host.to_ascii_lowercase(), other.host.to_ascii_lowercase());
        host == domain || (!host.contains(':') && host.ends_with(&format!(".{domain}")))
    }

    /// The value of the `Host` header.
    pub(crate) fn authority(&self, virtual_host: Option<&str>) -> String {
        let host = bracketed(virtual_host.unwrap_or_else(|| without_zone(&self.host)));
        if self.shows_port { format!("{host}:{}", self.port) } else { host }
    }

    /// Whether the scheme, the host and the port are those of `other`.
    pub(crate) fn has_origin_of(&self, other: &Self) -> bool {
        (self.scheme, self.port) == (other.scheme, other.port)
            && without_zone(&self.host).eq_ignore_ascii_case(without_zone(&other.host))
    }

    pub(crate) fn origin(&self) -> String {
        format!("{}://{}", self.scheme.name(), self.authority(None))
    }

    pub(crate) fn without_credentials(&self) -> String {
        format!("{}{}", self.origin(), self.target)
    }
}

pub(crate) fn has_scheme(location: &str) -> bool {
    location.split(['/', '?', '#']).next().is_some_and(|start| start.contains(':'))
}

/// A host without the zone of an IPv6 address, which means nothing to the server.
pub(crate) fn without_zone(host: &str) -> &str {
    host.split('%').next().unwrap_or_default()
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    match text.parse() {
        Ok(port @ 1..) => Ok(port),
        _ => Err("its port is not a number from 1 to 65535; write http://HOST:PORT/PATH"),
    }
}

pub(crate) fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// Returns the scheme, and the text after it. The default is `http`.
fn split_scheme(text: &str) -> Result<(Scheme, &str), &'static str> {
    match text.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => Ok((Scheme::Http, rest)),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => Ok((Scheme::Https, rest)),
        Some((scheme, _)) if !scheme.contains(['/', '?']) => {
            Err("its scheme is unknown; write http:// or https://")
        }
        // A scheme that lacks a slash would count as the host.
        _ if text.split('/').next().is_some_and(|first| first.ends_with(':')) => {
            Err("its scheme is incomplete; write http:// or https://")
        }
        _ => Ok((Scheme::Http, text)),
    }
}

/// Like [`split_address`]. Go takes the port after the last colon, and the host with or without brackets, whatever its
/// kind. The host may also be empty, or an international name.
fn split_like_go(address: &str) -> Result<(String, &str), &'static str> {
    let (written, port) = match address.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port),
        _ => (address, ""),
    };
    let host = written.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(written);

    let strict = if host.is_empty() && !address.is_empty() {
        "localhost".to_owned()
    } else if host.contains(':') {
        format!("[{host}]")
    } else {
        let decoded = percent_decode_str(host).decode_utf8().ok().filter(|name| !name.is_ascii());
        decoded.and_then(|name| idna::domain_to_ascii(&name).ok()).unwrap_or_else(|| host.to_owned())
    };

    match split_address(&strict)? {
        (host, "") => Ok((host, port)),
        // An escape has hidden a colon.
        _ => Err(INVALID_HOST),
    }
}

/// Returns the host, and the port or an empty text.
fn split_address(address: &str) -> Result<(String, &str), &'static str> {
    let Some(rest) = address.strip_prefix('[') else {
        let (host, port) = address.split_once(':').unwrap_or((address, ""));
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=".contains(&byte);
        if host.is_empty() || !host.bytes().all(is_valid) {
            return Err(INVALID_HOST);
        }
        return Ok((host.to_owned(), port));
    };

    let (host, rest) = rest.split_once(']').ok_or(INVALID_HOST)?;
    let port = if rest.is_empty() { rest } else { rest.strip_prefix(':').ok_or(INVALID_HOST)? };
    without_zone(host).parse::<Ipv6Addr>().map_err(|_| INVALID_HOST)?;

    // A zone follows `%25`, or a bare `%`.
    let host = if host.ends_with("%25") { host.to_owned() } else { host.replacen("%25", "%", 1) };
    Ok((host, port))
}

fn encode_credentials(user: &str) -> String {
    let mut bytes: Vec<u8> = percent_decode_str(user).collect();
    if !user.contains(':') {
        bytes.push(b':');
    }
    Base64::encode_string(&bytes)
}

/// Returns the path, and the query with its `?`.
fn split_query(target: &str) -> (&str, &str) {
    target.split_at(target.find('?').unwrap_or(target.len()))
}

/// Go sends a path as written, unless a character needs an escape. Then it encodes the whole path anew.
fn escape_like_go(target: &str) -> String {
    let (path, query) = split_query(target);
    let path = if path.is_empty() { "/" } else { path };
    let query = utf8_percent_encode(query, ESCAPED);

    if path.bytes().all(|byte| byte.is_ascii_graphic() && !br#""<>\^`{|}"#.contains(&byte)) {
        return format!("{path}{query}");
    }
    let decoded: Vec<u8> = percent_decode_str(path).collect();
    format!("{}{query}", percent_encode(&decoded, ESCAPED_BY_GO))
}

/// Makes a path start with a slash, resolves its `.` and `..`, and escapes what is not ASCII.
fn normalize(target: &str) -> String {
    let (path, query) = split_query(target);

    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => {
                segments.pop();
            }
            name => segments.push(name),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }

    let target = format!("/{}{query}", segments.join("/"));
    utf8_percent_encode(&target, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_is_resolved_against_the_url() {
        let base = Url::parse("https://web:81/a/b?c", Dialect::Consul).expect("valid");
        for (location, wanted) in [
            ("d", "https://web:81/a/d"),
            ("../../d e/.", "https://web:81/d%20e/"),
            ("/d?to=http://x", "https://web:81/d?to=http://x"),
            ("?d", "https://web:81/a/b?d"),
            ("#d", "https://web:81/a/b?c"),
            ("//db", "https://db/"),
            ("HTTP://u:p@db:80/d/../e", "http://db:80/e"),
        ] {
            assert_eq!(base.join(location).expect(location).without_credentials(), wanted);
        }
        for location in ["db:80/a", "mailto:a@db", "ftp://db", "http:///a"] {
            assert!(base.join(location).is_err(), "{location}");
        }
    }

    #[test]
    fn consul_check_takes_each_host_that_go_takes() {
        for (address, host, port) in [
            ("[127.0.0.1]:9998", "127.0.0.1", 9998),
            ("u:p@[127.0.0.1]", "127.0.0.1", 80),
            ("[web.test]:81", "web.test", 81),
            ("[]:81", "localhost", 81),
            (":81", "localhost", 81),
            ("::1:81", "::1", 81),
            ("fd00::2:81", "fd00::2", 81),
            ("[fd00::2:81]", "fd00::2:81", 80),
            ("[fe80::1%25lo]:", "fe80::1%lo", 80),
            ("Bücher.test:81", "xn--bcher-kva.test", 81),
            ("Bu\u{308}cher.test", "xn--bcher-kva.test", 80),
            ("例え。テスト", "xn--r8jz45g.xn--zckzah", 80),
            ("ｌocalhost", "localhost", 80),
            ("b%C3%BCcher.test", "xn--bcher-kva.test", 80),
        ] {
            let url = Url::parse(&format!("http://{address}/health"), Dialect::Consul).expect(address);
            assert_eq!((url.host.as_str(), url.port), (host, port));
        }
        for address in ["", "[web", "web]:81", "[web]81", "[web:81]", "::1", "w%65b", "ü.a%3A1", "ü%0D%0A"]
        {
            assert!(Url::parse(&format!("http://{address}/"), Dialect::Consul).is_err(), "{address}");
        }
    }

    #[test]
    fn invalid_url_is_rejected_with_its_cause() {
        for (text, cause) in [
            ("ftp://web", "scheme"),
            ("http:/web", "scheme"),
            ("http://", "host"),
            ("/healthz", "host"),
            ("http://[web]", "host"),
            ("http://[::1]80", "host"),
            ("http://web:0", "port"),
            ("http://web:65536", "port"),
            ("http://web/a b", "space"),
            ("http://web/\r\nX:y", "control character"),
        ] {
            assert!(Url::parse(text, Dialect::Native).expect_err(text).contains(cause), "{text}");
        }
    }
}
