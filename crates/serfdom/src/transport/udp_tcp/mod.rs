//! Unencrypted UDP and TCP on one port, compatible with HashiCorp's Serf.
//!
//! Link-local IPv6 addresses do not work: they need an interface, and the wire format has no field for it.

#[cfg(target_os = "linux")]
mod renewal;

use std::future::ready;
use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use serfdom_proto::swim::{Address, Name};
use socket2::{Domain, Socket, Type};

use super::{BindError, Sockets, Transport};
use crate::mutex::Mutex;
use crate::net::{Connecting, Dialer, socket_addr};
use crate::runtime::Runtime;

/// Number of attempts if port 0 is requested. The kernel chooses a port for TCP, which may be in use for UDP.
const ATTEMPTS: usize = 10;
/// Requested size of the UDP receive buffer in bytes, so that bursts are not lost. Halved until the kernel accepts it.
const RECEIVE_BUFFER: usize = 2 << 20;
/// Connections that the kernel queues until they are accepted. Its own limit is usually lower.
const BACKLOG: i32 = 1024;

/// UDP and TCP on one port. This is the default transport.
///
/// ```
/// use std::sync::Arc;
///
/// use serfdom::Config;
/// use serfdom::transport::UdpTcp;
///
/// let bind = "10.0.0.7:7946".parse()?;
/// let config = Config { bind, transport: Arc::new(UdpTcp), ..Config::lan("web-1") };
/// # Ok::<(), std::net::AddrParseError>(())
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UdpTcp;

impl Transport for UdpTcp {
    /// Binds TCP first, then UDP on the same port. A wildcard address listens on both IPv4 and IPv6 if the
    /// system supports that. With port 0, up to ten ports are tried.
    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        register(open_pair(addr)?, addr, runtime, |_| {})
    }
}

/// Like [`UdpTcp`], but it keeps a copy of its sockets, which another process can take over.
#[doc(hidden)]
#[derive(derive_more::Debug, Clone, Default)]
#[debug("KeptUdpTcp")]
pub struct KeptUdpTcp(Arc<Mutex<Option<Pair>>>);

type Pair = (TcpListener, UdpSocket);

impl KeptUdpTcp {
    /// Uses these sockets of an earlier process instead of binding.
    pub fn inherit(&self, tcp: TcpListener, udp: UdpSocket) {
        *self.0.lock() = Some((tcp, udp));
    }

    /// Takes the copies. Until they are dropped, the port stays open.
    pub fn take(&self) -> Option<(TcpListener, UdpSocket)> {
        self.0.lock().take()
    }
}

impl Transport for KeptUdpTcp {
    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        let (tcp, udp) = self.take().map_or_else(|| open_pair(addr), Ok)?;
        let tcp_copy = tcp.try_clone().map_err(|source| BindError::Tcp { addr, source })?;
        let udp_copy = udp.try_clone().map_err(|source| BindError::Udp { addr, source })?;

        let kept = self.0.clone();
        let sockets = register((tcp, udp), addr, runtime, move |renewed| {
            // An old socket that stays open would still receive datagrams.
            let mut kept = kept.lock();
            *kept = kept.take().map(|(tcp, _)| tcp).zip(renewed.try_clone().ok());
        })?;
        self.inherit(tcp_copy, udp_copy);
        Ok(sockets)
    }
}

fn open_pair(addr: SocketAddr) -> Result<Pair, BindError> {
    let attempt = || {
        let tcp_error = |source| BindError::Tcp { addr, source };
        let tcp: TcpListener = open(addr, Type::STREAM).map_err(tcp_error)?.into();
        let port = tcp.local_addr().map_err(tcp_error)?.port();
        Ok((tcp, bind_udp(SocketAddr::new(addr.ip(), port))?))
    };
    let attempts = if addr.port() == 0 { ATTEMPTS } else { 1 };
    (1..attempts).find_map(|_| attempt().ok()).map_or_else(attempt, Ok)
}

/// `on_renewal` receives each socket that replaces the one for UDP.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
fn register(
    (tcp, udp): Pair,
    addr: SocketAddr,
    runtime: &Arc<dyn Runtime>,
    on_renewal: impl Fn(&UdpSocket) + Send + 'static,
) -> Result<Sockets, BindError> {
    let tcp_error = |source| BindError::Tcp { addr, source };
    let local = SocketAddr::new(addr.ip(), tcp.local_addr().map_err(tcp_error)?.port());
    #[cfg(target_os = "linux")]
    let datagrams = renewal::RenewedUdp::boxed(udp, runtime, Box::new(on_renewal));
    #[cfg(not(target_os = "linux"))]
    let datagrams = runtime.udp(udp);
    Ok(Sockets {
        local,
        datagrams: datagrams.map_err(|source| BindError::Udp { addr: local, source })?,
        listener: runtime.listen(tcp).map_err(tcp_error)?,
        dialer: Arc::new(TcpDialer(runtime.clone())),
    })
}

/// Binds a UDP socket with a large receive buffer.
pub(super) fn bind_udp(addr: SocketAddr) -> Result<UdpSocket, BindError> {
    let udp = open(addr, Type::DGRAM).map_err(|source| BindError::Udp { addr, source })?;
    negotiate_size(RECEIVE_BUFFER, |size| udp.set_recv_buffer_size(size))
        .map_err(BindError::ReceiveBuffer)?;
    if cfg!(target_os = "macos") {
        // By default, macOS sends no datagram above 9216 bytes.
        let _ = udp.set_send_buffer_size(128 << 10);
    }
    Ok(udp.into())
}

struct TcpDialer(Arc<dyn Runtime>);

impl Dialer for TcpDialer {
    fn dial(&self, to: Address, _node: Option<Name>) -> Connecting {
        match socket_addr(&to) {
            Ok(addr) => self.0.connect(addr),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }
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
fn negotiate_size(mut bytes: usize, mut request: impl FnMut(usize) -> io::Result<()>) -> io::Result<()> {
    while let Err(error) = request(bytes) {
        if bytes <= 1 {
            return Err(error);
        }
        bytes /= 2;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(addr: &str) -> Result<Sockets, BindError> {
        UdpTcp.bind(addr.parse().unwrap(), &crate::runtime::current().unwrap())
    }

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

    // These tests use separate loopback addresses, so that no other test can take the port.
    #[tokio::test]
    async fn sockets_share_one_port_and_second_bind_fails() {
        let sockets = open("127.0.1.8:0").unwrap();
        let local = sockets.local;

        let error = open(&local.to_string()).unwrap_err().to_string();
        let port = local.port();
        assert_eq!(
            error,
            format!(
                "failed to start TCP listener on \"127.0.1.8\" port {port}: \
                 listen tcp 127.0.1.8:{port}: bind: address already in use"
            )
        );
        drop(sockets);
        open(&local.to_string()).unwrap();
    }

    #[tokio::test]
    async fn port_in_use_for_udp_is_rejected() {
        let taken = UdpSocket::bind("127.0.1.9:0").unwrap();
        let error = open(&taken.local_addr().unwrap().to_string()).unwrap_err();
        assert!(matches!(error, BindError::Udp { .. }), "{error}");
    }

    #[tokio::test]
    async fn local_address_keeps_requested_wildcard() {
        let sockets = open("0.0.0.0:0").unwrap();
        assert!(sockets.local.ip().is_unspecified() && sockets.local.is_ipv4());
    }
}
