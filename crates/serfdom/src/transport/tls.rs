//! TLS over TCP, and plain UDP beside it.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::credentials::PeerChain;
use super::{BindError, Credentials, PeerVerificationError, Sockets, Transport, UdpTcp};
use crate::net::{Connecting, Connection, Dialer, Listener, Stream};
use crate::runtime::Runtime;
use crate::{Address, Name};

/// The ALPN protocol name. It separates gossip from other applications whose certificates are from the same
/// authority.
const PROTOCOL: &[u8] = b"serf-tls/1";

/// TLS 1.3 over TCP with certificates at both ends, and plain UDP on the same port.
///
/// The handshake of an accepted connection runs when the driver serves the connection. It counts towards the
/// [`stream_timeout`](serfdom_proto::swim::Config::stream_timeout). Before that, a connection needs only a
/// socket and a few hundred bytes. Sessions are not resumed, so every stream verifies the certificates again.
///
/// TLS does not protect datagrams, and most gossip is datagrams. Encrypt them with `gossip.keys`, or use QUIC. Otherwise
/// any host that can send to the port can forge gossip. [`Credentials`] has an example.
#[derive(Debug, Clone)]
pub struct Tls {
    credentials: Credentials,
    refusals: Arc<AtomicU64>,
}

impl Tls {
    /// Creates a transport with the credentials of this node.
    pub fn new(credentials: &Credentials) -> Self {
        Self { credentials: credentials.clone(), refusals: Arc::default() }
    }

    /// Number of failed handshakes of accepted and outgoing connections. Each failure is logged or returned
    /// to the caller that needed the connection. Clones share the counter.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Relaxed)
    }
}

impl Transport for Tls {
    fn verifies_names(&self) -> bool {
        self.credentials.binds_names
    }

    /// Binds TCP and UDP as [`UdpTcp`] does.
    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        let sockets = UdpTcp.bind(addr, runtime)?;
        Ok(Sockets {
            listener: Box::new(TlsListener(sockets.listener, self.clone())),
            dialer: Arc::new(TlsDialer(sockets.dialer, self.clone())),
            ..sockets
        })
    }
}

struct TlsListener(Box<dyn Listener>, Tls);

impl Listener for TlsListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        self.0.poll_accept(cx).map_ok(|(tcp, from)| {
            let tls = self.1.clone();
            let connecting: Connecting = Box::pin(async move {
                let Connection { stream, ends, .. } = tcp.await?;
                let acceptor = TlsAcceptor::from(tls.credentials.server(PROTOCOL));
                tls.connection(acceptor.accept(stream).await, None, ends)
            });
            (connecting, from)
        })
    }
}

struct TlsDialer(Arc<dyn Dialer>, Tls);

impl Dialer for TlsDialer {
    fn dial(&self, to: Address, node: Option<Name>) -> Connecting {
        let (tcp, tls) = (self.0.dial(to, node.clone()), self.1.clone());
        Box::pin(async move {
            let Connection { stream, ends, .. } = tcp.await?;
            let connector = TlsConnector::from(tls.credentials.client(PROTOCOL));
            // This name is neither sent nor checked.
            let name = Ipv4Addr::UNSPECIFIED.into();
            tls.connection(connector.connect(name, stream).await, node.as_ref(), ends)
        })
    }
}

impl Tls {
    /// Checks the result of a handshake with a peer that should be `node`.
    fn connection(
        &self,
        handshake: io::Result<impl Into<TlsStream<Box<dyn Stream>>>>,
        node: Option<&Name>,
        ends: Option<(SocketAddr, SocketAddr)>,
    ) -> io::Result<Connection> {
        let checked = handshake.map_err(PeerVerificationError::explain).and_then(|stream| {
            let stream = stream.into();
            // Only QUIC requires both ends to name a protocol.
            if stream.get_ref().1.alpn_protocol() != Some(PROTOCOL) {
                return Err(PeerVerificationError::from(rustls::Error::NoApplicationProtocol).into());
            }
            let peer = PeerChain(stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec());
            self.credentials.admit(&peer, node)?;
            Ok(Connection {
                stream: Box::new(stream),
                certificate: self.credentials.peer_certificate(peer),
                ends,
            })
        });
        checked.inspect_err(|_| _ = self.refusals.fetch_add(1, Relaxed))
    }
}
