//! Linux reports and accepts the local address of a datagram in the control messages `IP_PKTINFO` and
//! `IPV6_PKTINFO`.

use std::io::{IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::{fs, io};

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use super::Received;

/// Room for one control message of each family, with the alignment of their headers.
#[repr(align(8))]
struct ControlBuffer([u8; 128]);

pub(crate) async fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(address).await?;

    if address.ip().to_canonical().is_unspecified() {
        // An IPv6 socket also receives IPv4.
        setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
        if address.is_ipv6() {
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        }
    }
    Ok(socket)
}

/// The number of datagrams that the kernel has dropped since the socket was created.
pub(crate) fn dropped(socket: &UdpSocket) -> Option<u64> {
    /// The position of the socket's inode in a line of the kernel's table. The number of drops is last.
    const INODE_COLUMN: usize = 9;

    let inode = fs::metadata(format!("/proc/self/fd/{}", socket.as_raw_fd())).ok()?.ino().to_string();
    let name = if socket.local_addr().ok()?.is_ipv4() { "udp" } else { "udp6" };
    let table = fs::read_to_string(format!("/proc/thread-self/net/{name}")).ok()?;
    let line = table.lines().find(|line| line.split_whitespace().nth(INODE_COLUMN) == Some(&inode))?;
    line.split_whitespace().last()?.parse().ok()
}

pub(crate) async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Received> {
    socket.async_io(Interest::READABLE, || try_receive(socket, buffer)).await
}

fn try_receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Received> {
    let mut buffers = [IoSliceMut::new(buffer)];
    let mut control = ControlBuffer([0; _]);
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut buffers,
        Some(&mut control.0),
        MsgFlags::empty(),
    )?;
    let from = message.address.as_ref().and_then(socket_address).ok_or(io::ErrorKind::InvalidData)?;

    let mut received = Received { len: message.bytes, from, to: None, scope: 0 };
    for control in message.cmsgs()? {
        match control {
            // Unlike `ipi_addr`, this is an address of the machine even for a broadcast.
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                received.to = Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into());
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                let ip = Ipv6Addr::from(info.ipi6_addr.s6_addr);
                if ip.to_ipv4_mapped().is_none() && !ip.is_multicast() {
                    received.to = Some(ip.into());
                }
                if ip.is_unicast_link_local() {
                    received.scope = info.ipi6_ifindex;
                }
            }
            _ => {}
        }
    }
    Ok(received)
}

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    match address.as_sockaddr_in() {
        Some(ipv4) => Some((*ipv4).into()),
        None => address.as_sockaddr_in6().map(|ipv6| (*ipv6).into()),
    }
}

/// Sends a datagram back, from the address that the query was sent to.
pub(crate) async fn reply(socket: &UdpSocket, query: &Received, bytes: &[u8]) -> io::Result<usize> {
    let client = SockaddrStorage::from(query.from);
    let send = |source: ControlMessage<'_>| -> io::Result<usize> {
        Ok(sendmsg(socket.as_raw_fd(), &[IoSlice::new(bytes)], &[source], MsgFlags::empty(), Some(&client))?)
    };

    // With the interface 0, the response follows the routes. They may differ from the path of the query.
    match query.to {
        Some(IpAddr::V4(ip)) => {
            let ipi_spec_dst = in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
            let info = in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr: in_addr { s_addr: 0 } };
            socket.async_io(Interest::WRITABLE, || send(ControlMessage::Ipv4PacketInfo(&info))).await
        }
        Some(IpAddr::V6(ip)) => {
            let info =
                in6_pktinfo { ipi6_ifindex: query.scope, ipi6_addr: in6_addr { s6_addr: ip.octets() } };
            socket.async_io(Interest::WRITABLE, || send(ControlMessage::Ipv6PacketInfo(&info))).await
        }
        None => socket.send_to(bytes, query.from).await,
    }
}
