//! Names, addresses and announcements of nodes. Names and addresses are opaque bytes, stored exactly as received.

use alloc::string::String;
use alloc::sync::Arc;
use core::borrow::Borrow;
use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use derive_more::{AsRef, Debug, Display, From};

/// The name of a node: bytes, usually text, that are compared and forwarded verbatim. Cloning does not copy
/// them. Bytes that are not UTF-8 are shown as U+FFFD.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Display, Debug, AsRef, From)]
#[display("{}", String::from_utf8_lossy(_0))]
#[debug("\"{self}\"")]
#[as_ref([u8])]
#[from(&[u8])]
pub struct Name(Arc<[u8]>);

impl Name {
    /// The bytes of the name.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The name as text. `None` if it is not UTF-8. `to_string` accepts every name, but two names may then give
    /// the same text.
    pub fn as_str(&self) -> Option<&str> {
        core::str::from_utf8(&self.0).ok()
    }
}

impl From<&Self> for Name {
    fn from(name: &Self) -> Self {
        name.clone()
    }
}

impl From<&String> for Name {
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

impl From<&str> for Name {
    fn from(text: &str) -> Self {
        Self(text.as_bytes().into())
    }
}

impl From<String> for Name {
    fn from(text: String) -> Self {
        Self(text.into_bytes().into())
    }
}

impl PartialEq<str> for Name {
    fn eq(&self, other: &str) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl PartialEq<String> for Name {
    fn eq(&self, other: &String) -> bool {
        self == other.as_str()
    }
}

impl PartialEq<Name> for String {
    fn eq(&self, other: &Name) -> bool {
        other == self.as_str()
    }
}

impl PartialEq<&str> for Name {
    fn eq(&self, other: &&str) -> bool {
        self == *other
    }
}

/// Names are ordered and hashed by their bytes, so that maps can be searched with a byte slice.
impl Borrow<[u8]> for Name {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

/// A name for a log line. It is cut after 128 bytes.
#[derive(Debug, Clone, Copy)]
pub struct LoggedName<'a>(pub &'a [u8]);

impl fmt::Display for LoggedName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = &self.0[..self.0.len().min(128)];
        f.write_str(&String::from_utf8_lossy(shown))?;
        f.write_str(if shown.len() < self.0.len() { "..." } else { "" })
    }
}

/// The host of an address. Peers compare bytes: the 4-byte and the 16-byte form of an IPv4 address are different.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Host {
    /// Four bytes: IPv4.
    V4([u8; 4]),
    /// Sixteen bytes: IPv6, or IPv4-mapped IPv6.
    V6([u8; 16]),
    /// Any other length: an invalid address of a peer, or an address of a custom transport.
    Other(Arc<[u8]>),
}

/// What a node announces about itself. It is shared by all its users, so it is replaced and never modified.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The name of the node.
    pub name: Name,
    /// The address of the node.
    pub addr: Address,
    /// The meta data of the node: opaque bytes of the layer above.
    pub meta: Arc<[u8]>,
    /// Protocol versions: minimum, maximum and current version of the gossip protocol, then of the layer above.
    pub versions: [u8; 6],
}

impl Identity {
    /// The highest gossip protocol version that the node supports.
    pub fn protocol_max(&self) -> u8 {
        self.versions[1]
    }
}

/// Stores equal identities once, to save memory in a process with many nodes.
pub trait Interner: fmt::Debug + Send + Sync {
    /// Returns the stored copy of an identity.
    fn intern(&self, identity: Identity) -> Arc<Identity>;
}

/// The address of a node: a host and a port.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[debug("{self}")]
pub struct Address {
    /// The host.
    pub host: Host,
    /// The gossip port, for both datagrams and streams.
    pub port: u16,
}

/// A node to contact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The gossip address.
    pub addr: Address,
    /// The name, if known.
    pub name: Option<Name>,
}

impl Peer {
    /// A node with this address. An empty name stands for an unknown one.
    pub(crate) fn new(addr: Address, name: Name) -> Self {
        let name = if name.as_bytes().is_empty() { None } else { Some(name) };
        Self { addr, name }
    }

    /// The bytes of the name. Empty if it is unknown.
    pub(crate) fn name(&self) -> &[u8] {
        self.name.as_ref().map_or(&[], Name::as_bytes)
    }
}

impl Host {
    /// The bytes of the host, as sent on the wire.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::V4(b) => b,
            Self::V6(b) => b,
            Self::Other(b) => b,
        }
    }

    /// Creates a host from its bytes on the wire.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let ip = bytes.try_into().map(Self::V4).or_else(|_| bytes.try_into().map(Self::V6));
        ip.unwrap_or_else(|_| Self::Other(bytes.into()))
    }

    /// The IP address; IPv4-mapped IPv6 is converted to IPv4. `None` if the host is not an IP address.
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::V4(b) => Some(IpAddr::V4(Ipv4Addr::from(*b))),
            Self::V6(b) => Some(Ipv6Addr::from(*b).to_canonical()),
            Self::Other(_) => None,
        }
    }

    /// The part that usually belongs to one owner: an IPv4 address, or the first 64 bits of an IPv6 address.
    #[must_use]
    pub fn network(&self) -> Self {
        match self.ip() {
            Some(IpAddr::V4(ip)) => Self::V4(ip.octets()),
            Some(IpAddr::V6(ip)) => Self::V6((ip.to_bits() >> 64 << 64).to_be_bytes()),
            None => self.clone(),
        }
    }
}

impl Address {
    /// Creates an address from the bytes of a host and a port.
    pub fn new(host: &[u8], port: u16) -> Self {
        Self { host: Host::from_bytes(host), port }
    }

    /// The socket address; IPv4-mapped IPv6 is converted to IPv4. `None` if the host is not an IP address.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.host.ip()?, self.port))
    }

    /// Whether both addresses have the same host. An IPv4 address equals its IPv4-mapped IPv6 form.
    pub fn same_host(&self, other: &Self) -> bool {
        self.host == other.host || (self.host.ip().is_some() && self.host.ip() == other.host.ip())
    }

    /// Whether both addresses have the [same host](Address::same_host) and the same port.
    pub fn same_socket(&self, other: &Self) -> bool {
        self.port == other.port && self.same_host(other)
    }
}

/// IPv4 and IPv4-mapped IPv6 become four bytes, other IPv6 addresses sixteen.
impl From<SocketAddr> for Address {
    fn from(a: SocketAddr) -> Self {
        let host = match a.ip().to_canonical() {
            IpAddr::V4(ip) => Host::V4(ip.octets()),
            IpAddr::V6(ip) => Host::V6(ip.octets()),
        };
        Self { host, port: a.port() }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(ip) = self.ip() {
            return ip.fmt(f);
        }
        f.write_str("0x")?;
        self.as_bytes().iter().try_for_each(|b| write!(f, "{b:02x}"))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.socket_addr() {
            Some(a) => a.fmt(f),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}
