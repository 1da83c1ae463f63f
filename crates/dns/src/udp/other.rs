//! Systems other than Linux. The system chooses the source address of a response.

use std::io;
use std::net::SocketAddr;

use tokio::net::UdpSocket;

use super::Received;

pub(crate) async fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    UdpSocket::bind(address).await
}

/// Only Linux counts the dropped datagrams of a socket.
pub(crate) fn dropped(_: &UdpSocket) -> Option<u64> {
    None
}

pub(crate) async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Received> {
    let (len, from) = socket.recv_from(buffer).await?;
    Ok(Received { len, from, to: None })
}

pub(crate) async fn reply(socket: &UdpSocket, query: &Received, bytes: &[u8]) -> io::Result<usize> {
    socket.send_to(bytes, query.from).await
}
