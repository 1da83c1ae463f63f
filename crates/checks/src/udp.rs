//! The attempts of a UDP check.

use std::io;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};

use crate::connect::resolve;
use crate::endpoint::Endpoint;
use crate::error::AttemptError;

/// Sends an empty datagram. Most servers ignore it, so only an error within `limit` is a failure.
pub(crate) async fn attempt(server: &Endpoint, limit: Duration) -> Result<(), AttemptError> {
    let result = exchange(server, limit).await;
    result.map_err(|source| AttemptError::Udp { address: server.address(), source })
}

async fn exchange(server: &Endpoint, limit: Duration) -> io::Result<()> {
    let start = Instant::now();
    let addresses = timeout(limit, resolve(&server.host, server.port)).await??;

    // No handshake shows which address works, and more servers listen on IPv4.
    let address = addresses.into_iter().min_by_key(|address| address.is_ipv6()).ok_or(ErrorKind::NotFound)?;
    let local: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };

    let socket = UdpSocket::bind((local, 0)).await?;
    socket.connect(address).await?;
    // The system has chosen the port because it was closed, and the socket would receive its own datagram.
    if socket.local_addr()? == socket.peer_addr()? {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    socket.send(&[]).await?;

    let time_left = limit.saturating_sub(start.elapsed());
    let _ = timeout(time_left, socket.ready(Interest::READABLE | Interest::ERROR)).await;
    if let Some(error) = socket.take_error()? {
        return Err(error);
    }

    // Windows reports a closed port only to a read.
    match socket.try_recv(&mut [0]) {
        Err(error) if error.kind() == ErrorKind::ConnectionReset => Err(error),
        _ => Ok(()),
    }
}
