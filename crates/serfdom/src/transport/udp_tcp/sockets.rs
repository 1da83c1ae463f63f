//! Opens the sockets of a node with their options.

use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use socket2::{Domain, Socket, Type};

use crate::transport::BindError;

/// Requested size of the UDP receive buffer in bytes, so that bursts are not lost. Halved until the kernel accepts it.
pub(super) const RECEIVE_BUFFER: usize = 2 << 20;

/// Connections that the kernel queues until they are accepted: as many as it allows. It ignores further ones, so peers
/// would take a busy seed for a host without power.
const BACKLOG: i32 = i32::MAX;

/// Binds a UDP socket with a large receive buffer.
pub(in crate::transport) fn bind_udp(addr: SocketAddr) -> Result<UdpSocket, BindError> {
    let udp = open(addr, Type::DGRAM).map_err(|source| BindError::Udp { addr, source })?;
    negotiate_size(RECEIVE_BUFFER, |size| udp.set_recv_buffer_size(size))
        .map_err(BindError::ReceiveBuffer)?;
    if cfg!(target_os = "macos") {
        // By default, macOS sends no datagram above 9216 bytes.
        let _ = udp.set_send_buffer_size(128 << 10);
    }
    Ok(udp.into())
}

/// Binds a socket. A wildcard address gets a dual-stack socket (IPv6 and IPv4) if the system supports that.
fn open(addr: SocketAddr, kind: Type) -> io::Result<Socket> {
    if addr.ip().is_unspecified() {
        match open_one(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), addr.port()), kind, true) {
            Err(error) if !matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) => {}
            result => return result,
        }
    }
    open_one(addr, kind, false)
}

fn open_one(addr: SocketAddr, kind: Type, is_dual: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), kind, None)?;
    socket.set_nonblocking(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(!is_dual)?;
    }
    if kind == Type::STREAM && cfg!(not(windows)) {
        // Allows a restart while old connections are in TIME_WAIT. On Windows the option would share the port.
        socket.set_reuse_address(true)?;
    }
    socket.bind(&addr.into())?;
    if kind == Type::STREAM {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}

/// Requests a buffer size, and halves it until the request is granted.
pub(super) fn negotiate_size(
    mut bytes: usize,
    mut request: impl FnMut(usize) -> io::Result<()>,
) -> io::Result<()> {
    while let Err(error) = request(bytes) {
        if bytes <= 1 {
            return Err(error);
        }
        bytes /= 2;
    }
    Ok(())
}

/// Gives an inherited listener the backlog that the system allows now.
pub(super) fn renew_backlog(listener: &TcpListener) -> io::Result<()> {
    socket2::SockRef::from(listener).listen(BACKLOG)
}

pub(super) fn bind_tcp(addr: SocketAddr) -> io::Result<TcpListener> {
    Ok(open(addr, Type::STREAM)?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_size_is_halved_until_granted() {
        let mut requested = Vec::new();
        negotiate_size(RECEIVE_BUFFER, |bytes| {
            requested.push(bytes);
            if bytes > 400_000 { Err(io::Error::other("too large")) } else { Ok(()) }
        })
        .unwrap();
        assert_eq!(requested, [2_097_152, 1_048_576, 524_288, 262_144]);
        assert!(negotiate_size(RECEIVE_BUFFER, |_| Err(io::Error::other("never"))).is_err());
    }
}
