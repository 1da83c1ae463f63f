//! The UDP socket. A client accepts a response only from the address that it has asked (RFC 2181, section
//! 4.1). For a socket on all addresses, the system would choose the source by the route to the client.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "other.rs")]
mod system;

use std::net::{IpAddr, SocketAddr};

pub(crate) use self::system::{bind, dropped, receive, reply};

/// A datagram that has arrived.
pub(crate) struct Received {
    pub(crate) len: usize,
    pub(crate) from: SocketAddr,
    /// The local address that it was sent to. `None` if the socket has one address, or if the system does not
    /// report it.
    pub(crate) to: Option<IpAddr>,
    /// The index of the interface, if `to` is an IPv6 address that is valid only there. Otherwise 0.
    #[cfg(target_os = "linux")]
    scope: u32,
}
