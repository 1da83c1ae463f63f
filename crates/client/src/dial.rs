//! Connects to agents. Error texts match those of Go's dialer, because operators and scripts search for them.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serfdom_proto::wire::host;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};

use crate::address::{Address, AddressError, PathError, os_error, split_host_port};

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
        /// The IP address and port.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The host did not respond in time.
    #[error("dial tcp {address}: i/o timeout")]
    TimedOut {
        /// The IP address and port.
        address: String,
    },
    /// The path cannot be used for a Unix socket.
    #[error("dial unix: {0}")]
    Path(#[from] PathError),
    /// The socket does not exist, has no listener, or denies access.
    #[error("dial unix {}: connect: {}", .path.display(), os_error(.source))]
    Unix {
        /// The path of the socket.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// The read and write halves of a connection.
pub(crate) type Stream = (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>);

/// Connects to an address. For TCP, this takes at most `limit`.
pub(crate) async fn dial(address: &str, limit: Duration) -> Result<Stream, DialError> {
    match Address::parse(address)? {
        Address::Tcp(address) => {
            let stream = dial_tcp(address, limit).await?;
            // Disable Nagle's algorithm: requests are small, and the client waits for each response.
            let _ = stream.set_nodelay(true);
            let (reading, writing) = stream.into_split();
            Ok((Box::new(reading), Box::new(writing)))
        }
        Address::Unix(path) => {
            dial_unix(path).await.map_err(|source| DialError::Unix { path: path.into(), source })
        }
    }
}

#[cfg(unix)]
async fn dial_unix(path: &Path) -> io::Result<Stream> {
    let (reading, writing) = tokio::net::UnixStream::connect(path).await?.into_split();
    Ok((Box::new(reading), Box::new(writing)))
}

#[cfg(not(unix))]
async fn dial_unix(_: &Path) -> io::Result<Stream> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Connects to `HOST:PORT` within `limit`.
///
/// If the host has several addresses, they are tried in the order of the resolver. Each gets an equal share
/// of the remaining time. If all fail, the first error is returned.
async fn dial_tcp(address: &str, limit: Duration) -> Result<TcpStream, DialError> {
    let deadline = Instant::now() + limit;
    if address.is_empty() {
        return Err(DialError::Missing);
    }
    let (host, port) = split_host_port(address)?;
    let targets = resolve(host, port, deadline).await?;
    let mut first_error = None;
    for (index, target) in targets.iter().enumerate() {
        let left = deadline.saturating_duration_since(Instant::now());
        let share = left / (targets.len() - index) as u32;
        // An empty host means localhost. Errors show the address as given.
        let shown = if host.is_empty() { format!(":{port}") } else { target.to_string() };
        let error = match timeout(share, TcpStream::connect(target)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(source)) => DialError::Connect { address: shown, source },
            Err(_) => DialError::TimedOut { address: shown },
        };
        first_error.get_or_insert(error);
    }
    Err(first_error.unwrap_or_else(|| lookup_error(host, "no such host")))
}

async fn resolve(host: &str, port: u16, deadline: Instant) -> Result<Vec<SocketAddr>, DialError> {
    if host.is_empty() {
        return Ok(vec![SocketAddr::from((Ipv4Addr::LOCALHOST, port))]);
    }
    if let Some(ip) = host::parse(host).map_err(AddressError::from)? {
        // Unix systems take the wildcard for this machine. Windows rejects it.
        let loopback = if ip.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        return Ok(vec![SocketAddr::new(
            if cfg!(windows) && ip.is_unspecified() { loopback } else { ip },
            port,
        )]);
    }
    match timeout_at(deadline, lookup_host((host, port))).await {
        Ok(Ok(found)) => Ok(found.collect()),
        Ok(Err(error)) => Err(AddressError::lookup(host, &error).into()),
        Err(_) => Err(lookup_error(host, "i/o timeout")),
    }
}

fn lookup_error(host: &str, problem: &str) -> DialError {
    AddressError::Lookup { name: host.into(), problem: problem.into() }.into()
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
