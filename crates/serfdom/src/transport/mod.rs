//! Transports, which carry gossip between nodes. [`Config::transport`](crate::Config::transport) selects one.
//! The module [`advertise`] chooses the address that a node advertises to its peers.

pub mod advertise;
#[cfg(any(feature = "quic", feature = "tls"))]
mod credentials;
pub(crate) mod host_addresses;
mod memory;
#[cfg(feature = "quic")]
mod quic;
#[cfg(feature = "tls")]
mod tls;
mod udp_tcp;

use std::net::SocketAddr;
use std::sync::Arc;
use std::{error, fmt, io};

#[cfg(any(feature = "quic", feature = "tls"))]
pub use self::credentials::{Credentials, CredentialsError, PeerVerificationError};
pub use self::memory::Memory;
#[cfg(feature = "quic")]
pub use self::quic::{Quic, QuicStats};
#[cfg(feature = "tls")]
pub use self::tls::Tls;
#[doc(hidden)]
pub use self::udp_tcp::KeptUdpTcp;
pub use self::udp_tcp::UdpTcp;
use crate::net::{Datagrams, Dialer, Listener};
use crate::runtime::Runtime;
use crate::runtime::sealed::Sealed;

/// Carries datagrams and connections between nodes. All nodes of a cluster must use the same transport.
///
/// This transport wraps the default one:
///
/// ```
/// use std::net::SocketAddr;
/// use std::sync::Arc;
///
/// use serfdom::Config;
/// use serfdom::runtime::Runtime;
/// use serfdom::transport::{BindError, Sockets, Transport, UdpTcp};
///
/// #[derive(Debug)]
/// struct Announcing(UdpTcp);
///
/// impl Transport for Announcing {
///     fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
///         let sockets = self.0.bind(addr, runtime)?;
///         println!("gossip at {}", sockets.local);
///         Ok(sockets)
///     }
/// }
///
/// let config = Config { transport: Arc::new(Announcing(UdpTcp)), ..Config::lan("web-1") };
/// ```
pub trait Transport: fmt::Debug + Send + Sync + 'static {
    /// Binds an address for sending and receiving, with sockets of this runtime. Port 0 selects a free port.
    ///
    /// # Errors
    /// The address is in use, does not belong to this host or needs a privilege. Or the transport cannot be
    /// set up.
    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError>;

    /// Whether the transport reports the certificates of peers and verifies the names in them. Becomes
    /// [`serfdom_proto::swim::Config::verify_names`].
    fn verifies_names(&self) -> bool {
        false
    }

    /// Whether a connection needs a handshake with the peer's process. A paused peer then looks like a host without
    /// power, so the node sets [`serfdom_proto::swim::Config::pause_tolerance`] to at least 2 s.
    fn has_handshake(&self) -> bool {
        false
    }

    /// Whether the bound address stands for its interface, so that the node should follow a new address there.
    #[doc(hidden)]
    fn follows_interface(&self) -> bool {
        false
    }

    /// Whether the node may follow its interface to this address.
    #[doc(hidden)]
    fn may_move_to(&self, _ip: std::net::IpAddr) -> bool {
        true
    }

    /// Moves the sockets of the running node to another address of their interface.
    #[doc(hidden)]
    fn rebind(&self, addr: SocketAddr) -> Result<(), BindError> {
        Err(BindError::Tcp { addr, source: io::ErrorKind::Unsupported.into() })
    }

    /// The runtime for the node at a bound address. Only [`Memory`] replaces it, so no other transport can get its seed,
    /// not even by wrapping it.
    #[doc(hidden)]
    fn runtime_at(&self, _local: SocketAddr, host: Arc<dyn Runtime>, _: Sealed) -> Arc<dyn Runtime> {
        host
    }
}

/// The bound sockets of a node.
#[derive(derive_more::Debug)]
#[debug("Sockets({local})")]
pub struct Sockets {
    /// The requested address, with the port that was bound.
    pub local: SocketAddr,
    /// Sends and receives datagrams.
    pub datagrams: Box<dyn Datagrams>,
    /// Accepts connections from peers.
    pub listener: Box<dyn Listener>,
    /// Opens connections to peers.
    pub dialer: Arc<dyn Dialer>,
}

/// The sockets of a node could not be bound at the requested `addr`. No socket stays open.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The socket for streams could not be bound, for example because the port is in use.
    #[error("failed to start TCP listener on {:?} port {}: listen tcp {addr}: bind", addr.ip().to_string(), addr.port())]
    Tcp {
        /// The address that the socket was to be bound to.
        addr: SocketAddr,
        /// The error of the operating system or of the runtime.
        source: io::Error,
    },
    /// The socket for datagrams could not be bound.
    #[error("failed to start UDP listener on {:?} port {}: listen udp {addr}: bind", addr.ip().to_string(), addr.port())]
    Udp {
        /// The address that the socket was to be bound to.
        addr: SocketAddr,
        /// The error of the operating system or of the runtime.
        source: io::Error,
    },
    /// The operating system rejected every size of the receive buffer.
    #[error("failed to resize UDP buffer: setsockopt")]
    ReceiveBuffer(#[source] io::Error),
    /// The transport could not be set up for a reason other than its sockets.
    #[error("failed to start the transport on {addr}")]
    Transport {
        /// The requested address.
        addr: SocketAddr,
        /// The error of the transport.
        source: Box<dyn error::Error + Send + Sync>,
    },
}
