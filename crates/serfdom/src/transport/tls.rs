//! TLS over TCP, and plain UDP beside it.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use rustls::Side;
use serfdom_proto::swim::{Address, Name};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::credentials::PeerChain;
use super::{BindError, Credentials, PeerVerificationError, Sockets, Transport, UdpTcp};
use crate::net::{Connecting, Connection, Dialer, Listener, Stream};
use crate::runtime::Runtime;

/// The ALPN protocol name. See [`Credentials::server`].
const PROTOCOL: &[u8] = b"serf-tls/1";

/// TLS 1.3 over TCP with certificates at both ends, and plain UDP on the same port.
///
/// Needs the feature `tls`.
///
/// The handshake of an accepted connection runs when the driver serves the connection. It counts towards the
/// [`stream_timeout`](serfdom_proto::swim::Config::stream_timeout). Before that, a connection needs only a
/// socket and a few hundred bytes. Sessions are not resumed, so every stream verifies the certificates again.
///
/// TLS does not protect datagrams, and most gossip is datagrams. Encrypt them with `gossip.keys`, or use QUIC.
/// Otherwise any host that can send to the port can forge gossip.
///
/// ```no_run
/// use std::sync::Arc;
///
/// use serfdom::transport::{Credentials, Tls};
/// use serfdom::{Config, Key};
///
/// let credentials = Credentials::from_files("web-1.pem", "web-1.key", "ca.pem")?;
/// let mut config = Config { transport: Arc::new(Tls::new(&credentials)), ..Config::lan("web-1") };
/// config.gossip.keys = vec![Key::new(&std::fs::read("gossip.key")?)?];
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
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

    /// Runs the handshake with a peer that should be `node`.
    async fn handshake(self, side: Side, tcp: Connecting, node: Option<Name>) -> io::Result<Connection> {
        let Connection { stream, ends, .. } = tcp.await?;
        let checked = async {
            let stream = self.negotiate(side, stream).await.map_err(explain)?;
            let (_, session) = stream.get_ref();
            // Only QUIC requires both ends to name a protocol.
            if session.alpn_protocol() != Some(PROTOCOL) {
                return Err(PeerVerificationError::from(rustls::Error::NoApplicationProtocol).into());
            }
            let peer = PeerChain(session.peer_certificates().unwrap_or_default().to_vec());
            self.credentials.admit(&peer, node.as_ref())?;
            Ok(Connection { stream: Box::new(stream), certificate: self.credentials.certificate(peer), ends })
        };
        checked.await.inspect_err(|_| _ = self.refusals.fetch_add(1, Relaxed))
    }

    async fn negotiate<S: Stream>(&self, side: Side, tcp: S) -> io::Result<TlsStream<S>> {
        // This name is neither sent nor checked.
        let (credentials, name) = (&self.credentials, Ipv4Addr::UNSPECIFIED.into());
        Ok(match side {
            Side::Client => TlsConnector::from(credentials.client(PROTOCOL)).connect(name, tcp).await?.into(),
            Side::Server => TlsAcceptor::from(credentials.server(PROTOCOL)).accept(tcp).await?.into(),
        })
    }
}

impl Transport for Tls {
    fn has_handshake(&self) -> bool {
        true
    }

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
        let (tcp, from) = ready!(self.0.poll_accept(cx))?;
        Poll::Ready(Ok((Box::pin(self.1.clone().handshake(Side::Server, tcp, None)), from)))
    }
}

struct TlsDialer(Arc<dyn Dialer>, Tls);

impl Dialer for TlsDialer {
    fn dial(&self, to: Address, node: Option<Name>) -> Connecting {
        Box::pin(self.1.clone().handshake(Side::Client, self.0.dial(to, node.clone()), node))
    }
}

/// Adds a hint to the error of a handshake.
fn explain(error: io::Error) -> io::Error {
    error.downcast().map_or_else(|other| other, |tls: rustls::Error| PeerVerificationError::from(tls).into())
}
