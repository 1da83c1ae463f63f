//! The sockets for multicast DNS: those that receive all questions, and new ones for each question of this
//! node.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

use crate::config::interface::Interface;

const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
/// The usual value for mDNS. It shows receivers that no router has forwarded the packet.
const TTL: u32 = 255;

/// Opens a socket that receives questions over IPv4. Without an interface, the system chooses one.
pub(super) fn listen_v4(interface: Option<&Interface>) -> io::Result<UdpSocket> {
    let socket = shared(Domain::IPV4)?;
    // Bound to the group, the socket does not take packets that are meant for other programs on this machine.
    // Windows does not allow that.
    let group = if cfg!(windows) { Ipv4Addr::UNSPECIFIED } else { GROUP_V4 };
    socket.bind(&SocketAddr::from((group, PORT)).into())?;
    socket.join_multicast_v4(&GROUP_V4, &address_v4(interface)?.unwrap_or(Ipv4Addr::UNSPECIFIED))?;
    UdpSocket::from_std(socket.into())
}

/// Like [`listen_v4`], for IPv6.
pub(super) fn listen_v6(interface: Option<&Interface>) -> io::Result<UdpSocket> {
    let socket = shared(Domain::IPV6)?;
    socket.set_only_v6(true)?;
    let index = index(interface)?;
    // The group address exists once per link, so binding to it requires a known interface.
    let (group, scope) =
        if index == 0 || cfg!(windows) { (Ipv6Addr::UNSPECIFIED, 0) } else { (GROUP_V6, index) };
    socket.bind(&SocketAddr::from(SocketAddrV6::new(group, PORT, 0, scope)).into())?;
    socket.join_multicast_v6(&GROUP_V6, index)?;
    UdpSocket::from_std(socket.into())
}

/// Opens a socket that sends questions over IPv4 and receives the answers. Returns it with the group to send
/// to.
pub(super) fn query_socket_v4(interface: Option<&Interface>) -> io::Result<(UdpSocket, SocketAddr)> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    if let Some(address) = address_v4(interface)? {
        socket.set_multicast_if_v4(&address)?;
    }
    socket.set_multicast_ttl_v4(TTL)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into())?;
    Ok((UdpSocket::from_std(socket.into())?, (GROUP_V4, PORT).into()))
}

/// Like [`query_socket_v4`], for IPv6.
pub(super) fn query_socket_v6(interface: Option<&Interface>) -> io::Result<(UdpSocket, SocketAddr)> {
    let socket = Socket::new(Domain::IPV6, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    socket.set_only_v6(true)?;
    let index = index(interface)?;
    socket.set_multicast_if_v6(index)?;
    socket.set_multicast_hops_v6(TTL)?;
    socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)).into())?;
    Ok((UdpSocket::from_std(socket.into())?, SocketAddrV6::new(GROUP_V6, PORT, 0, index).into()))
}

/// Opens a socket that can share its port with other programs.
fn shared(domain: Domain) -> io::Result<Socket> {
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    socket.set_reuse_address(true)?;
    // Systems other than Linux also require this option for a shared port.
    #[cfg(all(unix, not(target_os = "linux")))]
    socket.set_reuse_port(true)?;
    Ok(socket)
}

fn address_v4(interface: Option<&Interface>) -> io::Result<Option<Ipv4Addr>> {
    let Some(interface) = interface else { return Ok(None) };
    let address = interface.addresses.iter().find_map(|ip| match ip {
        std::net::IpAddr::V4(ip) => Some(*ip),
        std::net::IpAddr::V6(_) => None,
    });
    let none = || io::Error::other(format!("interface '{}' has no IPv4 address", interface.name));
    address.map(Some).ok_or_else(none)
}

/// Returns the index of the interface, or 0 to let the system choose.
fn index(interface: Option<&Interface>) -> io::Result<u32> {
    let Some(interface) = interface else { return Ok(0) };
    let has_v6 = interface.addresses.iter().any(std::net::IpAddr::is_ipv6);
    let none = || io::Error::other(format!("interface '{}' has no IPv6 address", interface.name));
    interface.index.filter(|_| has_v6).ok_or_else(none)
}
