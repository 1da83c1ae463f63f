//! Opens the sockets of a node in WebAssembly, where the host chooses their options.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

use crate::transport::BindError;

pub(in crate::transport) fn bind_udp(addr: SocketAddr) -> Result<UdpSocket, BindError> {
    let error = |source| BindError::Udp { addr, source };
    let socket = UdpSocket::bind(addr).map_err(error)?;
    socket.set_nonblocking(true).map_err(error)?;
    Ok(socket)
}

pub(super) fn bind_tcp(addr: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(addr)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}
