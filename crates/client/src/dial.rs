//! Connects to agents. Error texts match those of Go's dialer, because operators and scripts search for them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serfdom::address::lookup;
use serfdom_proto::wire::host;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{Address, AddressError, PathError, os_error, split_host_port};

/// Why connecting to an address failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The address is empty.
    #[error("dial tcp: missing address")]
    Missing,
    /// The address is invalid, or its host cannot be resolved.
    #[error("dial tcp: {0}")]
    Address(#[from] AddressError),
    /// The connection attempt failed, for example because no process listens on the port.
    #[error("dial tcp {address}: connect: {}", os_error(.source))]
    Connect {
        /// The IP address and port. Only `:PORT` if the given host was empty.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The host did not respond in time.
    #[error("dial tcp {address}: i/o timeout")]
    TimedOut {
        /// The IP address and port. Only `:PORT` if the given host was empty.
        address: String,
    },
    /// The path cannot be used for a Unix socket.
    #[error("dial unix: {0}")]
    Path(#[from] PathError),
    /// The socket does not exist, has no listener, or denies access.
    #[error("dial unix {}: connect: {}", .path.display(), os_error(.source))]
    Unix {
        /// The path of the socket, without `unix:`.
        path: PathBuf,
        /// The error of the operating system. Its kind is `Unsupported` on systems other than Unix.
        source: io::Error,
    },
}

/// The read and write halves of a connection.
type Stream = (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>);

/// Connects to an address. For TCP, this takes at most `limit`. The addresses of a host are tried in the order of the
/// resolver, each for an equal share of the remaining time. If all fail, the first error is returned.
pub(crate) async fn dial(address: &str, limit: Duration) -> Result<Stream, DialError> {
    let deadline = Instant::now() + limit;
    let (host, port) = match Address::parse(address)? {
        Address::Tcp("") => return Err(DialError::Missing),
        Address::Tcp(address) => split_host_port(address)?,
        Address::Unix(path) => {
            return dial_unix(path).await.map_err(|source| DialError::Unix { path: path.into(), source });
        }
    };
    let timed_out = |_| AddressError::lookup(host, &io::Error::other("i/o timeout"));
    let targets = timeout_at(deadline, resolve(host, port)).await.map_err(timed_out)??;
    let mut first_error = None;
    for (index, target) in targets.iter().enumerate() {
        let share = deadline.saturating_duration_since(Instant::now()) / (targets.len() - index) as u32;
        // An empty host means localhost. Errors show the address as given.
        let address = if host.is_empty() { format!(":{port}") } else { target.to_string() };
        first_error.get_or_insert(match timeout(share, TcpStream::connect(target)).await {
            Ok(Ok(stream)) => {
                // Disable Nagle's algorithm: requests are small, and the client waits for each response.
                let _ = stream.set_nodelay(true);
                let (reader, writer) = stream.into_split();
                return Ok((Box::new(reader), Box::new(writer)));
            }
            Ok(Err(source)) => DialError::Connect { address, source },
            Err(_) => DialError::TimedOut { address },
        });
    }
    Err(first_error.unwrap_or_else(|| AddressError::lookup(host, &io::Error::other("no such host")).into()))
}

#[cfg(unix)]
async fn dial_unix(path: &Path) -> io::Result<Stream> {
    let (reader, writer) = tokio::net::UnixStream::connect(path).await?.into_split();
    Ok((Box::new(reader), Box::new(writer)))
}

#[cfg(not(unix))]
async fn dial_unix(_: &Path) -> io::Result<Stream> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The addresses to try for a connection to `HOST:PORT`, in the order of the resolver. An empty host is this machine.
///
/// # Errors
/// - Those of [`split_host_port`].
/// - [`AddressError::Ipv4`] if the host looks like an IPv4 address but is invalid.
/// - [`AddressError::Lookup`] if the resolver rejects the host name.
pub async fn resolve_host_port(address: &str) -> Result<Vec<SocketAddr>, AddressError> {
    let (host, port) = split_host_port(address)?;
    resolve(host, port).await
}

async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, AddressError> {
    let ip = match if host.is_empty() { Some(Ipv4Addr::LOCALHOST.into()) } else { host::parse(host)? } {
        // Unix systems take the wildcard for this machine. Windows rejects it.
        Some(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) if cfg!(windows) => Ipv4Addr::LOCALHOST.into(),
        Some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) if cfg!(windows) => Ipv6Addr::LOCALHOST.into(),
        Some(ip) => ip,
        None => {
            let name = host.to_owned();
            let found = spawn_blocking(move || lookup(&name, port)).await;
            let found = found.unwrap_or_else(|error| Err(error.into()));
            return found.map_err(|error| AddressError::lookup(host, &error));
        }
    };
    Ok(vec![SocketAddr::new(ip, port)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn invalid_address_is_rejected_before_lookup() {
        for (address, text) in [
            ("", "dial tcp: missing address"),
            ("zz", "dial tcp: address zz: missing port in address"),
            ("host:zz", "dial tcp: lookup tcp/zz: unknown port"),
            (
                "127.0.0.010:7373",
                r#"dial tcp: invalid address "127.0.0.010": the numbers of an IPv4 address have no leading zeros"#,
            ),
            ("unix:", "dial unix: missing path after 'unix:'"),
        ] {
            let error = dial(address, Duration::ZERO).await.map(drop).expect_err(address);
            assert_eq!(error.to_string(), text);
        }
    }
}
