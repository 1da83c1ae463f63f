//! Parses the addresses of agents and listeners. Error texts match those of Go's `net` package, because operators
//! and scripts search for them.

use std::io;
use std::path::Path;

use serfdom::address::{HostPort, SyntaxError};
use serfdom::text::clean;
use serfdom_proto::wire::host::InvalidIpv4;

/// The address of an agent's RPC listener.
///
/// ```
/// use std::path::Path;
///
/// use serfdom_client::Address;
///
/// assert_eq!(Address::parse("127.0.0.1:7373")?, Address::Tcp("127.0.0.1:7373"));
/// assert_eq!(Address::parse("unix:/run/serf.sock")?, Address::Unix(Path::new("/run/serf.sock")));
/// # Ok::<(), serfdom_client::PathError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Address<'a> {
    /// `HOST:PORT`. Not validated until the client connects.
    Tcp(&'a str),
    /// `unix:PATH`: a socket in the file system.
    Unix(&'a Path),
}

/// Why a path cannot be used for a Unix socket.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PathError {
    /// The path is empty.
    #[error("missing path after 'unix:'")]
    Missing,
    /// The path is longer than [`UNIX_PATH_MAX`]. The field is its length in bytes.
    #[error("path of {0} bytes is too long, the maximum is {UNIX_PATH_MAX}")]
    TooLong(usize),
    /// The path starts with `@`, which denotes Linux's abstract namespace. Such sockets have no owner, so any
    /// local user can connect. The field is the path.
    #[error("'{0}' is an abstract socket name, which is not supported; for a file of that name, use './{0}'")]
    Abstract(String),
}

/// Maximum length of a Unix socket path in bytes.
pub const UNIX_PATH_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

impl<'a> Address<'a> {
    /// Parses an address, and validates the path of a Unix socket. `unix:7373` is a host with a port; the file of that
    /// name is `unix:./7373`. Spaces and quotes around the address are ignored.
    ///
    /// # Errors
    /// A [`PathError`] if the path after `unix:` is empty, too long, or an abstract socket name.
    pub fn parse(text: &'a str) -> Result<Self, PathError> {
        let text = clean(text);
        let Some(path) = text.strip_prefix("unix:") else { return Ok(Self::Tcp(text)) };
        match path.len() {
            0 => Err(PathError::Missing),
            _ if path.bytes().all(|byte| byte.is_ascii_digit()) => Ok(Self::Tcp(text)),
            _ if path.starts_with('@') => Err(PathError::Abstract(path.into())),
            bytes if bytes > UNIX_PATH_MAX => Err(PathError::TooLong(bytes)),
            _ => Ok(Self::Unix(Path::new(path))),
        }
    }
}

/// Why a text is not an address, or its host cannot be resolved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressError {
    /// The address does not have the form `HOST:PORT`, or its port is out of range.
    #[error("address {address}: {problem}")]
    Invalid {
        /// The address, or only its port if the port is out of range.
        address: String,
        /// What is wrong, such as `missing port in address`.
        problem: &'static str,
    },
    /// The host looks like an IPv4 address but is invalid.
    #[error(transparent)]
    Ipv4(#[from] InvalidIpv4),
    /// The host name or the service name cannot be resolved.
    #[error("lookup {name}: {problem}")]
    Lookup {
        /// The host name, or `tcp/NAME` for a service.
        name: String,
        /// The text of the resolver, such as `no such host`.
        problem: String,
    },
}

impl AddressError {
    /// Creates the error for a host that the resolver rejects. An unknown name has the same text everywhere.
    pub fn lookup(host: &str, error: &io::Error) -> Self {
        let text = error.to_string();
        let problem = match text.strip_prefix("failed to lookup address information: ").unwrap_or(&text) {
            // The texts of glibc, musl and macOS.
            "Name or service not known"
            | "No address associated with hostname"
            | "Name does not resolve"
            | "Name has no usable address"
            | "nodename nor servname provided, or not known" => "no such host",
            problem => problem,
        };
        Self::Lookup { name: host.to_owned(), problem: problem.to_owned() }
    }

    /// Whether the address only lacks a port.
    pub fn is_missing_port(&self) -> bool {
        matches!(self, Self::Invalid { problem: MISSING_PORT, .. })
    }
}

const MISSING_PORT: &str = SyntaxError::AfterBracket.as_str();

/// Splits `HOST:PORT` or `[HOST]:PORT`. The port may be the name of a service. An empty port is 0.
///
/// ```
/// assert_eq!(serfdom_client::split_host_port("[::1]:7373"), Ok(("::1", 7373)));
/// ```
///
/// # Errors
/// - [`AddressError::Invalid`] if the address has another form, or the port is out of range.
/// - [`AddressError::Lookup`] if `/etc/services` has no TCP service of that name.
pub fn split_host_port(address: &str) -> Result<(&str, u16), AddressError> {
    let invalid = |problem| AddressError::Invalid { address: address.into(), problem };
    let HostPort { host, port, .. } = HostPort::parse(address).map_err(|error| invalid(error.as_str()))?;
    match port {
        Some("") => Ok((host, 0)),
        Some(port) => Ok((host, parse_port(port)?)),
        // Only a host in brackets may contain colons.
        None if host.contains(':') && !address.contains('[') => Err(invalid(SyntaxError::Colons.as_str())),
        None => Err(invalid(MISSING_PORT)),
    }
}

fn parse_port(port: &str) -> Result<u16, AddressError> {
    let digits = port.strip_prefix(['+', '-']).unwrap_or(port);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let services = std::fs::read_to_string("/etc/services").unwrap_or_default();
        let unknown = || AddressError::Lookup { name: format!("tcp/{port}"), problem: "unknown port".into() };
        return port_of(&services, port).ok_or_else(unknown);
    }
    port.parse().map_err(|_| AddressError::Invalid { address: port.into(), problem: "invalid port" })
}

/// The TCP port of a service in the text of `/etc/services`, for example 80 for `http`.
fn port_of(services: &str, name: &str) -> Option<u16> {
    services.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let (service, port) = (words.next()?, words.next()?.strip_suffix("/tcp")?);
        let is_named = std::iter::once(service).chain(words).any(|word| word.eq_ignore_ascii_case(name));
        if is_named { port.parse().ok() } else { None }
    })
}

/// Formats an error of the operating system as Go does: in lower case and without the error number. Common socket
/// errors have the same text with every C library.
pub fn os_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => return "address already in use".into(),
        io::ErrorKind::AddrNotAvailable => return "cannot assign requested address".into(),
        io::ErrorKind::NetworkUnreachable => return "network is unreachable".into(),
        io::ErrorKind::HostUnreachable => return "no route to host".into(),
        _ => {}
    }
    let text = error.to_string();
    let text = text.split(" (os error ").next().unwrap_or_default();
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_split_into_host_and_port() {
        for (address, parts) in [
            ("127.0.0.1:7373", ("127.0.0.1", 7373)),
            ("[::1]:7373", ("::1", 7373)),
            ("some-host:1", ("some-host", 1)),
            (":7373", ("", 7373)),
            ("host:", ("host", 0)),
            ("host:+80", ("host", 80)),
        ] {
            assert_eq!(split_host_port(address), Ok(parts));
        }
    }

    #[test]
    fn invalid_address_is_reported_in_the_words_of_go() {
        for (address, text) in [
            ("", "address : missing port in address"),
            ("zz", "address zz: missing port in address"),
            ("[::1]", "address [::1]: missing port in address"),
            ("[::1]x", "address [::1]x: missing port in address"),
            ("::1:7373", "address ::1:7373: too many colons in address"),
            ("[::1]:7:3", "address [::1]:7:3: too many colons in address"),
            ("[::1:7373", "address [::1:7373: missing ']' in address"),
            ("a[b:1", "address a[b:1: unexpected '[' in address"),
            ("ab]:1", "address ab]:1: unexpected ']' in address"),
            ("host:65536", "address 65536: invalid port"),
            ("host:+80000", "address +80000: invalid port"),
            ("host:-1", "address -1: invalid port"),
            ("host:zz", "lookup tcp/zz: unknown port"),
        ] {
            assert_eq!(split_host_port(address).unwrap_err().to_string(), text);
        }
    }

    #[test]
    fn service_port_is_read_from_tcp_line() {
        let services = "# http 1/tcp\ndomain 53/udp\nhttp\t80/tcp www # WorldWideWeb\nhttp 81/udp\nodd\n";
        for (name, port) in [
            ("http", Some(80)),
            ("HTTP", Some(80)),
            ("www", Some(80)),
            ("WorldWideWeb", None),
            ("domain", None),
            ("odd", None),
            ("", None),
        ] {
            assert_eq!(port_of(services, name), port, "{name}");
        }
    }

    #[test]
    fn unix_prefix_selects_a_socket_unless_a_port_follows() {
        assert_eq!(Address::parse("127.0.0.1:7373"), Ok(Address::Tcp("127.0.0.1:7373")));
        assert_eq!(Address::parse("unix:/run/rpc.sock"), Ok(Address::Unix(Path::new("/run/rpc.sock"))));
        assert_eq!(Address::parse("unix:7373"), Ok(Address::Tcp("unix:7373")));
    }

    #[test]
    fn invalid_unix_socket_path_is_rejected() {
        let parse = |path: &str| Address::parse(&format!("unix:{path}")).map(drop).map_err(|e| e.to_string());
        for path in ["/run/serf.sock", "serf.sock", "./7373", "7373", &"x".repeat(UNIX_PATH_MAX)] {
            assert_eq!(parse(path), Ok(()), "{path}");
        }
        let long = format!("path of {} bytes is too long, the maximum is {UNIX_PATH_MAX}", UNIX_PATH_MAX + 1);
        let taken = "'@serf' is an abstract socket name, which is not supported; \
                     for a file of that name, use './@serf'";
        for (path, error) in [
            ("", "missing path after 'unix:'"),
            (&"x".repeat(UNIX_PATH_MAX + 1), long.as_str()),
            ("@serf", taken),
        ] {
            assert_eq!(parse(path).expect_err(path), error);
        }
    }

    #[test]
    fn os_error_is_lower_case_without_number() {
        let missing = std::fs::read("/nonexistent/file").expect_err("no such file");
        assert_eq!(os_error(&missing), "no such file or directory");
        assert_eq!(os_error(&io::Error::other("Odd thing")), "odd thing");
    }

    #[test]
    fn error_texts_are_equal_for_all_c_libraries() {
        for (kind, text) in [
            (io::ErrorKind::AddrInUse, "address already in use"),
            (io::ErrorKind::AddrNotAvailable, "cannot assign requested address"),
            (io::ErrorKind::NetworkUnreachable, "network is unreachable"),
            (io::ErrorKind::HostUnreachable, "no route to host"),
        ] {
            assert_eq!(os_error(&kind.into()), text);
        }
        for (words, problem) in [
            ("Name or service not known", "no such host"),
            ("Name does not resolve", "no such host"),
            ("Name has no usable address", "no such host"),
            ("Try again", "Try again"),
        ] {
            let error = io::Error::other(format!("failed to lookup address information: {words}"));
            assert_eq!(AddressError::lookup("a", &error).to_string(), format!("lookup a: {problem}"));
        }
    }
}
