//! The URL of an HTTP check, read as curl reads it.

use std::net::Ipv6Addr;

use base64ct::{Base64, Encoding};
use percent_encoding::{CONTROLS, percent_decode_str, utf8_percent_encode};

/// The headers that say where a message ends. A check cannot replace them.
const FRAMING_HEADERS: [&str; 3] = ["Connection", "Content-Length", "Transfer-Encoding"];

/// A valid `http` or `https` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Url {
    scheme: Scheme,
    /// A name or an IP address, without brackets. An IPv6 address may end with `%ZONE`.
    pub(super) host: String,
    pub(super) port: u16,
    /// The path and the query.
    target: String,
    /// `USER:PASSWORD` in base64.
    credentials: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scheme {
    Http,
    Https,
}

/// What a check sends besides its URL.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[debug("Request({method})")] // The headers and the body may be secret.
pub(crate) struct Request {
    pub(crate) method: String,
    /// Valid names and values. They replace the default headers with these names.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl Request {
    pub(super) fn get() -> Self {
        Self { method: "GET".to_owned(), headers: Vec::new(), body: String::new() }
    }
}

impl Scheme {
    fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
        }
    }
}

impl Url {
    /// Parses a URL. The error never quotes it, because it may have a password.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        if text.contains(|character: char| character == ' ' || character.is_ascii_control()) {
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

        let (host, port) = split_address(address)?;
        let port = if port.is_empty() { scheme.default_port() } else { parse_port(port)? };
        Ok(Self { scheme, host, port, target: normalize(target), credentials })
    }

    pub(super) fn is_https(&self) -> bool {
        self.scheme == Scheme::Https
    }

    /// The host without the zone of an IPv6 address, which means nothing to the server.
    pub(super) fn server_name(&self) -> &str {
        self.host.split('%').next().unwrap_or_default()
    }

    /// `HOST:PORT`, for messages.
    pub(super) fn address(&self) -> String {
        format!("{}:{}", bracketed(&self.host), self.port)
    }

    /// The request for this URL, to the virtual host `server_name`.
    pub(super) fn request(&self, server_name: &str, custom: &Request) -> String {
        let mut host = bracketed(server_name);
        if self.port != self.scheme.default_port() {
            host += &format!(":{}", self.port);
        }

        let Request { method, headers: custom, body } = custom;

        let mut defaults = vec![("Host", host)];
        if let Some(credentials) = &self.credentials {
            defaults.push(("Authorization", format!("Basic {credentials}")));
        }
        defaults.extend([("User-Agent", "serf-check".to_owned()), ("Accept", "*/*".to_owned())]);
        defaults.retain(|(name, _)| !custom.iter().any(|(other, _)| other.eq_ignore_ascii_case(name)));

        let mut request = format!("{method} {} HTTP/1.1\r\n", self.target);
        for (name, value) in defaults {
            request += &format!("{name}: {value}\r\n");
        }
        for (name, value) in custom {
            if !FRAMING_HEADERS.iter().any(|framing| framing.eq_ignore_ascii_case(name)) {
                request += &format!("{name}: {value}\r\n");
            }
        }
        if !body.is_empty() || !matches!(method.as_str(), "GET" | "HEAD") {
            request += &format!("Content-Length: {}\r\n", body.len());
        }
        request + "Connection: close\r\n\r\n" + body
    }
}

/// Hides `USER:PASSWORD` in a URL, which need not be valid or have a scheme.
pub(crate) fn without_password(url: &str) -> String {
    let scheme =
        url.split_once("://").map(|(scheme, _)| scheme).filter(|scheme| !scheme.contains(['@', '/']));
    let (start, rest) = url.split_at(scheme.map_or(0, |scheme| scheme.len() + "://".len()));

    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    match authority.rfind('@') {
        Some(at) => format!("{start}(not shown){}", &rest[at..]),
        None => url.to_owned(),
    }
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    match text.parse() {
        Ok(port @ 1..) => Ok(port),
        _ => Err("its port is not a number from 1 to 65535; write http://HOST:PORT/PATH"),
    }
}

fn bracketed(host: &str) -> String {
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

/// Returns the host, and the port or an empty text.
fn split_address(address: &str) -> Result<(String, &str), &'static str> {
    const INVALID: &str = "its host is invalid; write an ASCII name, an IPv4 address or [IPV6]";

    let Some(rest) = address.strip_prefix('[') else {
        let (host, port) = address.split_once(':').unwrap_or((address, ""));
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=".contains(&byte);
        if host.is_empty() || !host.bytes().all(is_valid) {
            return Err(INVALID);
        }
        return Ok((host.to_owned(), port));
    };

    let (host, rest) = rest.split_once(']').ok_or(INVALID)?;
    let port = if rest.is_empty() { rest } else { rest.strip_prefix(':').ok_or(INVALID)? };
    let ip = host.split('%').next().unwrap_or_default();
    ip.parse::<Ipv6Addr>().map_err(|_| INVALID)?;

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

/// Makes a path start with a slash, resolves its `.` and `..`, and escapes what is not ASCII.
fn normalize(target: &str) -> String {
    let path_end = target.find('?').unwrap_or(target.len());
    let (path, query) = target.split_at(path_end);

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
    utf8_percent_encode(&target, CONTROLS).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_gives_the_address_and_the_request() {
        for (text, address, start) in [
            ("http://web", "web:80", "GET / HTTP/1.1\r\nHost: web\r\n"),
            ("HTTPS://web:?a=b#c", "web:443", "GET /?a=b HTTP/1.1\r\nHost: web\r\n"),
            ("web:81/a/./b/../ü/..", "web:81", "GET /a/ HTTP/1.1\r\nHost: web:81\r\n"),
            ("web/ü?to=http://x/..", "web:80", "GET /%C3%BC?to=http://x/.. HTTP/1.1\r\n"),
            ("http://[fe80::1%25lo]:81", "[fe80::1%lo]:81", "GET / HTTP/1.1\r\nHost: [fe80::1]:81\r\n"),
            ("http://a@web", "web:80", "GET / HTTP/1.1\r\nHost: web\r\nAuthorization: Basic YTo=\r\n"),
        ] {
            let url = Url::parse(text).expect(text);
            assert_eq!(url.address(), address);
            assert!(url.request(url.server_name(), &Request::get()).starts_with(start), "{url:?}");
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
            assert!(Url::parse(text).expect_err(text).contains(cause), "{text}");
        }
    }
}
