//! QUIC: one encrypted connection per peer carries datagrams and streams. Both ends present a certificate.
//!
//! A single UDP socket accepts and opens connections, so peers see a node at the address that it advertises.
//! A connection is opened when there is something to send, serves both directions, and closes when it is
//! idle. Gossip datagrams are QUIC datagrams, which are unreliable; gossip streams are QUIC streams.

mod endpoint;
mod link;
mod runtime;
mod stream;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quinn::crypto::rustls::{NoInitialCipherSuite, QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, ServerConfig, TransportConfig, VarInt};
use serfdom_proto::swim::{Address, Name, PeerCertificate};
use tokio::sync::mpsc;

use self::endpoint::{Endpoint, Received};
use self::stream::Stream;
use super::{BindError, Credentials, Sockets, Transport};
use crate::mutex::Mutex;
use crate::net::{Boxed, Connecting, Datagrams, Dialer, Listener, socket_addr};
use crate::runtime::{Runtime, timeout};

/// The ALPN protocol name. See [`Credentials::server`].
const PROTOCOL: &[u8] = b"serf-quic/1";
/// Time in milliseconds after which an idle connection is closed, and a peer that has disappeared is noticed.
const IDLE_MAX: u32 = 30_000;
/// Streams that a peer may have open on one connection. At this limit the peer waits.
const STREAMS_MAX: u32 = 64;
/// Datagrams that a peer may send as streams at the same time, on one connection.
const DATAGRAM_STREAMS_MAX: u32 = 32;
/// Unread bytes on one stream. At this limit the peer waits.
const STREAM_WINDOW: u32 = 256 << 10;
/// Unread bytes on all streams of one connection. Also the limit for unacknowledged bytes that this node sends.
const WINDOW: u32 = 1 << 20;
/// Queued bytes of datagrams on one connection, in each direction.
const DATAGRAMS_WINDOW: usize = 128 << 10;
/// Streams that are queued until they are accepted. Further ones are refused.
const BACKLOG: usize = 128;
/// Time that a closing node has to send queued datagrams and to notify its peers.
const CLOSE_MAX: Duration = Duration::from_millis(100);

/// QUIC for all traffic, with certificates at both ends. The example `quic` is a whole program.
///
/// Needs the feature `quic`.
///
/// ```no_run
/// use std::sync::Arc;
///
/// use serfdom::Config;
/// use serfdom::transport::{Credentials, Quic};
///
/// let credentials = Credentials::from_files("web-1.pem", "web-1.key", "ca.pem")?.bind_names(true);
/// let config = Config { transport: Arc::new(Quic::new(&credentials)), ..Config::lan("web-1") };
/// # Ok::<(), serfdom::transport::CredentialsError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Quic {
    credentials: Credentials,
    transport: Arc<TransportConfig>,
    stats: Arc<Mutex<QuicStats>>,
}

/// Counters of a [`Quic`] transport. They never decrease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuicStats {
    /// Connections opened by this node.
    pub dialled: u64,
    /// Connections accepted from peers.
    pub accepted: u64,
    /// Connections in both directions that failed or were closed because of a certificate. Also counts
    /// attempts to reach a node at an address where the certificate has another name.
    pub refusals: u64,
    /// Incoming connections and streams that were closed because there were too many.
    pub refused: u64,
    /// Datagrams in both directions that were dropped for lack of room or of a connection, not those lost in transit.
    pub datagrams_lost: u64,
    /// Datagrams that were too large for a packet and were sent as a stream.
    pub datagrams_as_streams: u64,
}

impl Quic {
    /// Creates a transport with the credentials of this node.
    pub fn new(credentials: &Credentials) -> Self {
        let mut transport = TransportConfig::default();
        transport
            .max_idle_timeout(Some(VarInt::from_u32(IDLE_MAX).into()))
            .max_concurrent_bidi_streams(STREAMS_MAX.into())
            .max_concurrent_uni_streams(DATAGRAM_STREAMS_MAX.into())
            .stream_receive_window(STREAM_WINDOW.into())
            .receive_window(WINDOW.into())
            .send_window(WINDOW.into())
            .datagram_receive_buffer_size(Some(DATAGRAMS_WINDOW))
            .datagram_send_buffer_size(DATAGRAMS_WINDOW);
        Self { credentials: credentials.clone(), transport: Arc::new(transport), stats: Arc::default() }
    }

    /// Returns the current counters. Clones share them.
    pub fn stats(&self) -> QuicStats {
        *self.stats.lock()
    }

    /// The configuration of an incoming connection, with the current credentials.
    fn server(&self) -> Result<ServerConfig, NoInitialCipherSuite> {
        let crypto = QuicServerConfig::try_from(self.credentials.server(PROTOCOL))?;
        let mut config = ServerConfig::with_crypto(Arc::new(crypto));
        // Connections do not migrate: gossip announces the new address of a member.
        config.transport_config(self.transport.clone()).migration(false);
        Ok(config)
    }

    /// The configuration of an outgoing connection, with the current credentials.
    fn client(&self) -> Result<ClientConfig, NoInitialCipherSuite> {
        let crypto = QuicClientConfig::try_from(self.credentials.client(PROTOCOL))?;
        let mut config = ClientConfig::new(Arc::new(crypto));
        config.transport_config(self.transport.clone());
        Ok(config)
    }
}

impl Transport for Quic {
    fn has_handshake(&self) -> bool {
        true
    }

    fn verifies_names(&self) -> bool {
        self.credentials.binds_names
    }

    /// Binds a UDP socket only. A wildcard address listens on both IPv4 and IPv6 if the system supports that.
    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        let (datagrams, received) = mpsc::unbounded_channel();
        let (streams, accepted) = mpsc::channel(BACKLOG);
        let endpoint = Arc::new(Endpoint::new(self, addr, runtime, datagrams, streams)?);
        runtime.spawn(Box::pin(endpoint.clone().accept()));
        let endpoint = Arc::new(CloseOnDrop(endpoint));
        let listener = Box::new(Acceptor { endpoint: endpoint.clone(), accepted });
        let socket = DatagramSocket { endpoint: endpoint.clone(), received, next: None, certificate: None };
        Ok(Sockets { local: endpoint.local, datagrams: Box::new(socket), listener, dialer: endpoint })
    }
}

/// The sockets of a node share it. Its tasks do not, so that they end with the sockets.
#[derive(derive_more::Deref)]
struct CloseOnDrop(Arc<Endpoint>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

struct DatagramSocket {
    endpoint: Arc<CloseOnDrop>,
    received: mpsc::UnboundedReceiver<Received>,
    next: Option<Received>,
    /// The certificate of the sender of the last received datagram.
    certificate: Option<Arc<dyn PeerCertificate>>,
}

impl Datagrams for DatagramSocket {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.next.is_none() {
            self.next = ready!(self.received.poll_recv(cx));
        }
        Poll::Ready(Ok(()))
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)> {
        let next = self.next.take().or_else(|| self.received.try_recv().ok());
        let Received { from, certificate, bytes, .. } = next.ok_or(io::ErrorKind::WouldBlock)?;
        let len = bytes.len().min(buffer.len());
        buffer[..len].copy_from_slice(&bytes[..len]);
        self.certificate = certificate;
        Ok((len, from.into()))
    }

    fn certificate(&self) -> Option<Arc<dyn PeerCertificate>> {
        self.certificate.clone()
    }

    /// Drops datagrams for which there is no room.
    fn try_send(&mut self, to: &Address, node: Option<&Name>, bytes: &[u8]) -> io::Result<()> {
        self.endpoint.send(socket_addr(to)?, node, bytes)
    }

    fn close(self: Box<Self>) -> Boxed<()> {
        Box::pin(async move { _ = timeout(&*self.endpoint.runtime, CLOSE_MAX, self.endpoint.finish()).await })
    }
}

struct Acceptor {
    endpoint: Arc<CloseOnDrop>,
    accepted: mpsc::Receiver<Stream>,
}

impl Listener for Acceptor {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        let stream = ready!(self.accepted.poll_recv(cx)).ok_or(io::ErrorKind::NotConnected)?;
        let (endpoint, peer) = (self.endpoint.0.clone(), stream.link.peer.into());
        Poll::Ready(Ok((Box::pin(async move { Ok(endpoint.connection(stream.greeted().await?)) }), peer)))
    }
}

impl Dialer for CloseOnDrop {
    fn dial(&self, to: Address, node: Option<Name>) -> Connecting {
        Box::pin(self.0.clone().open(to, node))
    }
}
