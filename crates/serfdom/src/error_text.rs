//! Texts of socket errors. They are those of HashiCorp's Serf, which operators and scripts know.

use std::io::{Error, ErrorKind};
use std::iter::successors;
use std::net::SocketAddr;

/// An error followed by its causes, on one line.
pub fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let text = |error: &(dyn std::error::Error + 'static)| match error.downcast_ref::<Error>() {
        Some(of_system) if of_system.raw_os_error().is_some() => errno(of_system),
        _ => error.to_string(),
    };
    Vec::from_iter(successors(Some(error), |error| error.source()).map(text)).join(": ")
}

/// A connection that broke: `read tcp 127.0.0.1:40000->127.0.0.1:7946: read: connection reset by peer`.
pub(crate) fn broken(name: &str, ends: Option<(SocketAddr, SocketAddr)>, error: &Error) -> String {
    let ends = ends.map_or_else(String::new, |(local, peer)| format!(" {local}->{peer}"));
    format!("{name} tcp{ends}: {}", call(name, error))
}

/// The text of an error of a system call. Errors of this library are not prefixed with the call.
pub(crate) fn call(name: &str, error: &Error) -> String {
    match (error.raw_os_error(), error.kind()) {
        (None, ErrorKind::TimedOut) => "i/o timeout".to_owned(),
        (None, _) => error.to_string(),
        (Some(_), _) => format!("{name}: {}", errno(error)),
    }
}

/// The text of an error of the resolver: `no such host` for an unknown name.
pub(crate) fn lookup(error: &Error) -> String {
    let text = error.to_string();
    let cause = text.strip_prefix("failed to lookup address information: ").unwrap_or(&text);
    let unknown = [
        "Name or service not known",
        "nodename nor servname",
        "No address associated",
        "Name does not resolve",
        "Name has no usable address",
    ];
    let is_unknown = unknown.iter().any(|prefix| cause.starts_with(prefix));
    if is_unknown { "no such host".to_owned() } else { plain(cause) }
}

/// The text of a system error. Common errors have the same text on every system.
pub(crate) fn errno(error: &Error) -> String {
    let known = match error.kind() {
        ErrorKind::ConnectionRefused => "connection refused",
        ErrorKind::ConnectionReset => "connection reset by peer",
        ErrorKind::ConnectionAborted => "software caused connection abort",
        ErrorKind::NetworkUnreachable => "network is unreachable",
        ErrorKind::HostUnreachable => "no route to host",
        ErrorKind::TimedOut => "connection timed out",
        ErrorKind::BrokenPipe => "broken pipe",
        ErrorKind::AddrInUse => "address already in use",
        ErrorKind::AddrNotAvailable => "cannot assign requested address",
        _ => return plain(&error.to_string()),
    };
    known.to_owned()
}

/// `Message too long (os error 90)` as `message too long`.
fn plain(text: &str) -> String {
    let text = text.split(" (os error").next().unwrap_or(text);
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn system_errors_read_as_in_hashicorp_serf() {
        for (number, text) in [
            (111, "connect: connection refused"),
            (101, "connect: network is unreachable"),
            (113, "connect: no route to host"),
            (110, "connect: connection timed out"),
            (13, "connect: permission denied"),
            (1, "connect: operation not permitted"),
            (99, "connect: cannot assign requested address"),
            (90, "connect: message too long"),
        ] {
            assert_eq!(call("connect", &Error::from_raw_os_error(number)), text);
        }
    }

    #[test]
    fn own_timeout_is_not_prefixed() {
        assert_eq!(call("connect", &Error::from(ErrorKind::TimedOut)), "i/o timeout");
    }

    #[test]
    fn unknown_name_is_no_such_host() {
        let text_of =
            |text: &str| lookup(&Error::other(format!("failed to lookup address information: {text}")));
        for unknown in ["Name or service not known", "Name does not resolve", "Name has no usable address"] {
            assert_eq!(text_of(unknown), "no such host");
        }
        assert_eq!(text_of("Temporary failure in name resolution"), "temporary failure in name resolution");
    }

    #[test]
    fn broken_connection_is_reported_with_both_addresses() {
        let (a, b) = ("127.0.0.1:40000".parse().unwrap(), "127.0.0.1:7946".parse().unwrap());
        let error = Error::from(ErrorKind::ConnectionReset);
        assert!(
            broken("read", Some((a, b)), &error).starts_with("read tcp 127.0.0.1:40000->127.0.0.1:7946: ")
        );
    }
}
