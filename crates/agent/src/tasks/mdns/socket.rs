//! The sockets for multicast DNS. Without an interface, the system chooses one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use ipnet::IpNet;
use serfdom::transport::advertise::interfaces;
use serfdom_config::interface::Interface;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
/// The usual value for mDNS. It shows receivers that no router has forwarded the packet.
const TTL: u32 = 255;
/// All addresses of both families.
const ALL_NETWORKS: [&str; 2] = ["0.0.0.0/0", "::/0"];
/// The link-local addresses of both families.
const LINK_LOCAL_NETWORKS: [&str; 2] = ["169.254.0.0/16", "fe80::/10"];

/// Opens a socket that receives all questions. It shares its port with other programs.
pub(super) fn listen(domain: Domain, interface: Option<&Interface>) -> io::Result<UdpSocket> {
    let socket = open(domain)?;
    socket.set_reuse_address(true)?;
    // Systems other than Linux also require this option for a shared port.
    #[cfg(all(unix, not(target_os = "linux")))]
    socket.set_reuse_port(true)?;

    if domain == Domain::IPV4 {
        join_group_v4(&socket, interface)?;
    } else {
        join_group_v6(&socket, interface)?;
    }
    UdpSocket::from_std(socket.into())
}

fn join_group_v4(socket: &Socket, interface: Option<&Interface>) -> io::Result<()> {
    // Bound to the group, the socket takes no packets that are meant for other programs. Windows does not
    // allow it.
    let ip = if cfg!(windows) { Ipv4Addr::UNSPECIFIED } else { GROUP_V4 };
    socket.bind(&SocketAddr::from((ip, PORT)).into())?;

    socket.join_multicast_v4(&GROUP_V4, &address_v4(interface)?)
}

fn join_group_v6(socket: &Socket, interface: Option<&Interface>) -> io::Result<()> {
    let index = index_v6(interface)?;

    // The group address exists once per link, so binding to it requires a known interface.
    let address = if index == 0 || cfg!(windows) {
        SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, PORT, 0, 0)
    } else {
        SocketAddrV6::new(GROUP_V6, PORT, 0, index)
    };
    socket.bind(&address.into())?;

    socket.join_multicast_v6(&GROUP_V6, index)
}

/// The networks from which a socket of [`listen`] takes questions. Routers do not forward packets to the
/// group, but a socket with a wildcard address also receives unicast from other networks (RFC 6762, section
/// 5.5).
pub(super) fn allowed_senders(socket: &UdpSocket) -> Vec<IpNet> {
    let is_bound_to_group = socket.local_addr().is_ok_and(|address| address.ip().is_multicast());
    if is_bound_to_group {
        return ALL_NETWORKS.into_iter().flat_map(str::parse).collect();
    }

    let mut networks = Vec::new();
    for interface in interfaces().unwrap_or_default() {
        if let Ok(subnet) = IpNet::new(interface.ip, interface.prefix) {
            networks.push(subnet);
        }
    }

    networks.extend(LINK_LOCAL_NETWORKS.into_iter().flat_map(str::parse::<IpNet>));
    networks
}

/// A socket that sends questions and receives the answers, with the group to send to.
pub(super) struct QuerySocket {
    pub(super) socket: UdpSocket,
    pub(super) group: SocketAddr,
}

/// Opens a socket on a free port, for one question and its answers.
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

    Ok(QuerySocket { socket: UdpSocket::from_std(socket.into())?, group })
}

fn open(domain: Domain) -> io::Result<Socket> {
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    if domain == Domain::IPV6 {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

/// The address that selects an interface for IPv4.
fn address_v4(interface: Option<&Interface>) -> io::Result<Ipv4Addr> {
    let Some(Interface { name, addresses, .. }) = interface else { return Ok(Ipv4Addr::UNSPECIFIED) };

    for address in addresses {
        if let IpAddr::V4(ip) = address {
            return Ok(*ip);
        }
    }
    Err(io::Error::other(format!("interface '{name}' has no IPv4 address")))
}

/// The index that selects an interface for IPv6.
fn index_v6(interface: Option<&Interface>) -> io::Result<u32> {
    let Some(Interface { name, addresses, index }) = interface else { return Ok(0) };

    let has_ipv6 = addresses.iter().any(IpAddr::is_ipv6);
    match index {
        Some(index) if has_ipv6 => Ok(*index),
        _ => Err(io::Error::other(format!("interface '{name}' has no IPv6 address"))),
    }
}
