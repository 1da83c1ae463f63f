//! Network interface of the driver: datagrams, and incoming and outgoing connections.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use serfdom_proto::swim::{Address, Backoff, Name, PeerCertificate};
use tokio::io::{AsyncRead, AsyncWrite};

/// The pauses after a failed receive or accept.
pub(crate) const SOCKET_PAUSES: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_secs(1));

/// A boxed future, as dyn-compatible traits return it.
pub type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// An unreliable datagram socket. `poll_…able` waits without a buffer, and `try_…` does what is possible now,
/// so the driver chooses the order in which it serves its sources.
pub trait Datagrams: Send {
    /// Waits until [`Datagrams::try_receive`] may return a datagram or an error. Spurious readiness is allowed.
    ///
    /// # Errors
    /// The socket cannot be polled. The driver then calls [`Datagrams::try_receive`], and handles its error.
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Receives the next datagram, truncated to the size of the buffer. Returns its length and its sender.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if no datagram is queued. The driver counts and logs others, pauses, and retries.
    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)>;

    /// The certificate of the sender of the last received datagram. `None` unless the transport verifies names.
    fn certificate(&self) -> Option<Arc<dyn PeerCertificate>> {
        None
    }

    /// Waits until [`Datagrams::try_send`] may accept a datagram. By default it always may.
    ///
    /// # Errors
    /// The socket cannot be polled. The driver then calls [`Datagrams::try_send`], and handles its error.
    fn poll_writable(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Sends a datagram. `node` is the name of the intended recipient, if it is known.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if the socket is full; the driver retries. Other errors count as a lost datagram.
    fn try_send(&mut self, to: &Address, node: Option<&Name>, bytes: &[u8]) -> io::Result<()>;

    /// Closes the socket. A transport with connections may send queued datagrams and notify its peers first.
    /// Dropping the socket instead closes it at once.
    fn close(self: Box<Self>) -> Boxed<()> {
        drop(self);
        Box::pin(async {})
    }
}

/// A reliable byte stream. Shutting it down closes only the sending direction. Dropping it closes both.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// An open connection to a peer.
#[derive(derive_more::Debug)]
pub struct Connection {
    /// The bytes of both directions.
    #[debug(skip)]
    pub stream: Box<dyn Stream>,
    /// The certificate of the peer. `None` unless the transport verifies the names in certificates.
    pub certificate: Option<Arc<dyn PeerCertificate>>,
    /// The local address and the peer's address, for error messages.
    pub ends: Option<(SocketAddr, SocketAddr)>,
}

/// A connection that is being established. Dropping the future cancels the attempt.
pub type Connecting = Boxed<io::Result<Connection>>;

/// Accepts connections from peers.
pub trait Listener: Send {
    /// Waits for the next connection and returns it with the address of the peer. A handshake runs in the returned
    /// future, so a slow peer does not delay others.
    ///
    /// # Errors
    /// No connection could be accepted. The driver counts and logs the error, pauses, and retries.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>>;
}

/// Opens connections to peers.
pub trait Dialer: Send + Sync {
    /// Connects to an address. `node` is the name of the node expected there, if it is known. The future
    /// fails if the peer does not answer, or is not the expected node. The error must be
    /// [`io::ErrorKind::ConnectionRefused`] only if no process listens on the port.
    fn dial(&self, to: Address, node: Option<Name>) -> Connecting;
}

impl Connection {
    /// A connection without a certificate and with unknown addresses.
    pub fn new(stream: impl Stream + 'static) -> Self {
        Self { stream: Box::new(stream), certificate: None, ends: None }
    }
}

pub(crate) fn would_block(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

/// Whether a failed receive only reports that an earlier datagram was not delivered, as some systems do. The
/// socket still works.
pub(crate) fn is_delivery_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionRefused)
}

/// Converts an address from a message to a socket address. Fails if it is not an IP address.
pub(crate) fn socket_addr(address: &Address) -> io::Result<SocketAddr> {
    address.socket_addr().ok_or_else(|| io::Error::other("not an IP address"))
}

/// Converts an IP address for a socket that is bound to `local`. IPv6 sockets need IPv4 addresses in their mapped form.
///
/// # Errors
/// The address is not an IP address.
pub fn for_socket(address: &Address, local: SocketAddr) -> io::Result<SocketAddr> {
    let addr = socket_addr(address)?;
    Ok(match addr.ip() {
        IpAddr::V4(ip) if local.is_ipv6() => SocketAddr::new(ip.to_ipv6_mapped().into(), addr.port()),
        _ => addr,
    })
}
