//! The sockets for multicast DNS. Without an interface, the system chooses one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use ipnet::IpNet;
use serfdom::transport::advertise::interfaces;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

use crate::config::interface::Interface;

const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
/// The usual value for mDNS. It shows receivers that no router has forwarded the packet.
const TTL: u32 = 255;

/// Opens a socket that receives all questions. It shares its port with other programs.
pub(super) fn listen(domain: Domain, interface: Option<&Interface>) -> io::Result<UdpSocket> {
    let socket = open(domain)?;
    socket.set_reuse_address(true)?;
    // Systems other than Linux also require this option for a shared port.
    #[cfg(all(unix, not(target_os = "linux")))]
    socket.set_reuse_port(true)?;
    if domain == Domain::IPV4 {
        // Bound to the group, the socket takes no packets that are meant for other programs. Windows does not allow it.
        let ip = if cfg!(windows) { Ipv4Addr::UNSPECIFIED } else { GROUP_V4 };
        socket.bind(&SocketAddr::from((ip, PORT)).into())?;
        socket.join_multicast_v4(&GROUP_V4, &address_v4(interface)?)?;
    } else {
        // The group address exists once per link, so binding to it requires a known interface.
        let index = index_v6(interface)?;
        let (ip, scope) =
            if index == 0 || cfg!(windows) { (Ipv6Addr::UNSPECIFIED, 0) } else { (GROUP_V6, index) };
        socket.bind(&SocketAddrV6::new(ip, PORT, 0, scope).into())?;
        socket.join_multicast_v6(&GROUP_V6, index)?;
    }
    UdpSocket::from_std(socket.into())
}

/// The networks from which a socket of [`listen`] takes questions. Routers do not forward packets to the group, but a
/// socket with a wildcard address also receives unicast from other networks (RFC 6762, section 5.5).
pub(super) fn allowed_senders(socket: &UdpSocket) -> Vec<IpNet> {
    if socket.local_addr().is_ok_and(|address| address.ip().is_multicast()) {
        return ["0.0.0.0/0", "::/0"].into_iter().flat_map(str::parse).collect();
    }
    let subnets = interfaces().into_iter().flatten().flat_map(|it| IpNet::new(it.ip, it.prefix));
    subnets.chain(["169.254.0.0/16", "fe80::/10"].into_iter().flat_map(str::parse)).collect()
}

/// A socket that sends questions and receives the answers, with the group to send to.
pub(super) type QuerySocket = (UdpSocket, SocketAddr);

pub(super) fn for_query(domain: Domain, interface: Option<&Interface>) -> io::Result<QuerySocket> {
    let socket = open(domain)?;
    let group = if domain == Domain::IPV4 {
        socket.set_multicast_if_v4(&address_v4(interface)?)?;
        socket.set_multicast_ttl_v4(TTL)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into())?;
        (GROUP_V4, PORT).into()
    } else {
        let index = index_v6(interface)?;
        socket.set_multicast_if_v6(index)?;
        socket.set_multicast_hops_v6(TTL)?;
        socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)).into())?;
        SocketAddrV6::new(GROUP_V6, PORT, 0, index).into()
    };
    Ok((UdpSocket::from_std(socket.into())?, group))
}

fn open(domain: Domain) -> io::Result<Socket> {
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    if domain == Domain::IPV6 {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

fn address_v4(interface: Option<&Interface>) -> io::Result<Ipv4Addr> {
    let Some(Interface { name, addresses, .. }) = interface else { return Ok(Ipv4Addr::UNSPECIFIED) };
    let address = addresses.iter().find_map(|ip| if let IpAddr::V4(ip) = ip { Some(*ip) } else { None });
    address.ok_or_else(|| io::Error::other(format!("interface '{name}' has no IPv4 address")))
}

fn index_v6(interface: Option<&Interface>) -> io::Result<u32> {
    let Some(Interface { name, addresses, index }) = interface else { return Ok(0) };
    let index = index.filter(|_| addresses.iter().any(IpAddr::is_ipv6));
    index.ok_or_else(|| io::Error::other(format!("interface '{name}' has no IPv6 address")))
}
