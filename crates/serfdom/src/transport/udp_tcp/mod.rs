//! Unencrypted UDP and TCP on one port, compatible with HashiCorp's Serf.
//!
//! Link-local IPv6 addresses do not work: they need an interface, and the wire format has no field for it.

#[cfg(target_os = "linux")]
mod renewal;
#[cfg_attr(target_family = "wasm", path = "wasm.rs")]
mod sockets;

use std::future::ready;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use serfdom_proto::swim::{Address, Name};

use self::sockets::bind_tcp;
pub(super) use self::sockets::bind_udp;
use super::{BindError, Sockets, Transport};
use crate::mutex::Mutex;
use crate::net::{Connecting, Dialer, socket_addr};
use crate::runtime::Runtime;

/// Number of attempts if port 0 is requested. The kernel chooses a port for TCP, which may be in use for UDP.
const ATTEMPTS: usize = 10;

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
        // After a change of the address, the kept sockets are those of the old one.
        let is_here = |(tcp, _): &mut Pair| {
            addr.ip().is_unspecified()
                || tcp.local_addr().is_ok_and(|at| at.ip().to_canonical() == addr.ip().to_canonical())
        };
        let inherited = self.0.lock().take_if(is_here);
        let (tcp, udp) = inherited.map_or_else(|| open_pair(addr), Ok)?;
        #[cfg(not(target_family = "wasm"))]
        sockets::renew_backlog(&tcp).map_err(|source| BindError::Tcp { addr, source })?;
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
        let tcp = bind_tcp(addr).map_err(tcp_error)?;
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

struct TcpDialer(Arc<dyn Runtime>);

impl Dialer for TcpDialer {
    fn dial(&self, to: Address, _node: Option<Name>) -> Connecting {
        match socket_addr(&to) {
            Ok(addr) => self.0.connect(addr),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(addr: &str) -> Result<Sockets, BindError> {
        UdpTcp.bind(addr.parse().unwrap(), &crate::runtime::current().unwrap())
    }

    // These tests use separate loopback addresses, so that no other test can take the port.
    #[tokio::test]
    async fn sockets_share_one_port_and_second_bind_fails() {
        let sockets = open("127.0.1.8:0").unwrap();
        let local = sockets.local;

        let error = crate::text::with_causes(&open(&local.to_string()).unwrap_err());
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
