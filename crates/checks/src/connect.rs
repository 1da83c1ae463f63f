//! Opens the connection of a check.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_client::{AddressError, resolve_host_port};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::target::is_ambiguous;
use crate::url::without_zone;

/// Time after which the next address is tried while an earlier one is still silent. curl has the same value.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(200);
/// Time limit for the lookup of a name below `localhost`. It suffices for `/etc/hosts`, but not for a silent
/// DNS server.
const LOCAL_LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// Connects to the first address of a host that answers. The error is the first one that has occurred.
pub(crate) async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut addresses = resolve(host, port).await?.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut first_error = None;

    loop {
        if let Some(address) = addresses.next() {
            attempts.push(connect_to(address));
        }

        let Ok(ended) = timeout(NEXT_ADDRESS_DELAY, attempts.next()).await else { continue };
        match ended {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(error)) => first_error = first_error.or(Some(error)),
            None => {
                return Err(first_error.unwrap_or_else(|| io::Error::other("the host has no address")));
            }
        }
    }
}

/// Connects to one address.
///
/// If a local port is closed, the system may choose it as the source port, and the socket then connects to itself.
pub async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    if stream.peer_addr().is_ok_and(|peer| stream.local_addr().is_ok_and(|local| local == peer)) {
        // A reset frees the port at once. After an orderly close, the service couldn't listen on it for a minute.
        stream.set_zero_linger()?;
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(stream)
}

/// The addresses for `HOST:PORT`. The C library reads the short forms of IPv4.
pub(crate) async fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    match resolve_host_port(address).await {
        Err(AddressError::Ipv4(error)) if !is_ambiguous(&error) => {
            lookup_host(address).await.map(Vec::from_iter)
        }
        resolved => resolved.map_err(io::Error::other),
    }
}

/// `localhost` and the names below it have both loopback addresses (RFC 6761), unless the system has others
/// for them.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    // Go ignores the zone of an address that needs none, and the C library rejects it.
    let bare = without_zone(host);
    let host = if bare.parse().is_ok_and(|ip: Ipv6Addr| !ip.is_unicast_link_local()) { bare } else { host };

    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let lookup = look_up(&address);

    let last_label = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    if !last_label.eq_ignore_ascii_case("localhost") {
        return lookup.await;
    }

    let loopback: [SocketAddr; 2] = [(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()];
    match timeout(LOCAL_LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(found)) if found.iter().any(|address| !loopback.contains(address)) => Ok(found),
        _ => Ok(loopback.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn zone_of_an_address_that_needs_none_is_ignored() {
        let found = resolve("::1%lo", 80).await.expect("an address");
        assert_eq!(found, [SocketAddr::from((Ipv6Addr::LOCALHOST, 80))]);
    }
}
