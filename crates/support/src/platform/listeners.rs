//! The TCP ports on which something listens. Only Linux can list them cheaply, through `sock_diag`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::{fs, io};

/// Whether [`ListenerQuery`] can work on this system.
pub const IS_SUPPORTED: bool = cfg!(target_os = "linux");

/// The listening sockets in this network namespace, whoever owns them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Listeners(BTreeSet<(u16, IpAddr)>);

/// A connection to the kernel. It needs no privileges.
#[derive(Default)]
pub struct ListenerQuery {
    #[cfg(target_os = "linux")]
    connection: Option<linux::Connection>,
}

impl Listeners {
    /// Whether a listener may accept a connection to this address of the machine.
    pub fn accept(&self, address: SocketAddr) -> bool {
        let (exact, any) = match address.ip().to_canonical() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST.into(), Ipv4Addr::UNSPECIFIED.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST.into(), Ipv6Addr::UNSPECIFIED.into()),
            ip @ IpAddr::V4(_) => (ip, Ipv4Addr::UNSPECIFIED.into()),
            ip @ IpAddr::V6(_) => (ip, Ipv6Addr::UNSPECIFIED.into()),
        };
        // A socket for all IPv6 addresses usually accepts IPv4 too.
        [exact, any, Ipv6Addr::UNSPECIFIED.into()]
            .into_iter()
            .any(|ip| self.0.contains(&(address.port(), ip)))
    }

    /// Whether the port has a listener at any address.
    pub fn has_port(&self, port: u16) -> bool {
        self.addresses(port).next().is_some()
    }

    /// Whether the port has listeners, and all of them are at loopback addresses.
    pub fn has_only_loopback(&self, port: u16) -> bool {
        self.has_port(port) && self.addresses(port).all(|ip| ip.is_loopback())
    }

    fn addresses(&self, port: u16) -> impl Iterator<Item = IpAddr> {
        let from_port = self.0.range((port, IpAddr::from(Ipv4Addr::UNSPECIFIED))..);
        from_port.take_while(move |(other, _)| *other == port).map(|(_, ip)| *ip)
    }
}

/// Whether a firewall rule could forward the connections of other machines to 127.0.0.1. Linux needs a setting for that.
pub fn may_forward_to_loopback() -> bool {
    let mut interfaces = fs::read_dir("/proc/sys/net/ipv4/conf").into_iter().flatten().flatten();
    interfaces.any(|it| fs::read(it.path().join("route_localnet")).is_ok_and(|value| value.starts_with(b"1")))
}

/// Whether this machine has the IP address. That sends nothing.
pub fn is_own_address(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address).is_ok()
}

impl ListenerQuery {
    /// It doesn't block, because the kernel answers within the call.
    pub fn list(&mut self) -> io::Result<Listeners> {
        self.query(false)
    }

    /// The UDP sockets that receive from anybody.
    pub fn list_udp(&mut self) -> io::Result<Listeners> {
        self.query(true)
    }

    #[cfg(target_os = "linux")]
    fn query(&mut self, is_udp: bool) -> io::Result<Listeners> {
        // After an error, the socket may still hold the rest of an answer.
        let mut connection = self.connection.take().map_or_else(linux::Connection::open, Ok)?;
        let listeners = connection.list(is_udp)?;
        self.connection = Some(connection);
        Ok(listeners)
    }

    #[cfg(not(target_os = "linux"))]
    fn query(&mut self, _: bool) -> io::Result<Listeners> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::io::{self, Read};

    use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
    use netlink_packet_sock_diag::SockDiagMessage;
    use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP};
    use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
    use nix::libc::{AF_NETLINK, NETLINK_SOCK_DIAG};
    use socket2::{Socket, Type};

    use super::Listeners;

    /// The kernel makes no part of an answer larger than the buffer, if that has at least 8 KiB.
    const BUFFER_BYTES: usize = 32 << 10;

    pub(super) struct Connection {
        socket: Socket,
        buffer: Vec<u8>,
    }

    impl Connection {
        pub(super) fn open() -> io::Result<Self> {
            let socket = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
            socket.set_nonblocking(true)?;
            Ok(Self { socket, buffer: vec![0; BUFFER_BYTES] })
        }

        pub(super) fn list(&mut self, is_udp: bool) -> io::Result<Listeners> {
            let mut listeners = Listeners::default();
            for (family, socket_id) in [(AF_INET, SocketId::new_v4()), (AF_INET6, SocketId::new_v6())] {
                self.request(family, socket_id, is_udp)?;
                while !self.receive(&mut listeners)? {}
            }
            Ok(listeners)
        }

        fn request(&mut self, family: u8, socket_id: SocketId, is_udp: bool) -> io::Result<()> {
            // The kernel calls a UDP socket without a peer closed.
            let (protocol, states) =
                if is_udp { (IPPROTO_UDP, StateFlags::CLOSE) } else { (IPPROTO_TCP, StateFlags::LISTEN) };
            let request =
                InetRequest { family, protocol, extensions: ExtensionFlags::empty(), states, socket_id };
            let mut header = NetlinkHeader::default();
            header.flags = NLM_F_REQUEST | NLM_F_DUMP;

            let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
            message.finalize();
            let mut bytes = vec![0; message.buffer_len()];
            message.serialize(&mut bytes);
            self.socket.send(&bytes).map(drop)
        }

        /// Reads one part of the answer. Returns whether it was the last.
        fn receive(&mut self, listeners: &mut Listeners) -> io::Result<bool> {
            let length = self.socket.read(&mut self.buffer)?;
            let mut rest = &self.buffer[..length];

            while !rest.is_empty() {
                let message =
                    NetlinkMessage::<SockDiagMessage>::deserialize(rest).map_err(io::Error::other)?;
                rest = rest.get((message.header.length as usize).next_multiple_of(4)..).unwrap_or_default();
                match message.payload {
                    NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => {
                        let id = found.header.socket_id;
                        listeners.0.insert((id.source_port, id.source_address.to_canonical()));
                    }
                    NetlinkPayload::Done(done) if done.code == 0 => return Ok(true),
                    NetlinkPayload::Done(done) => return Err(io::Error::from_raw_os_error(-done.code)),
                    NetlinkPayload::Error(error) => return Err(error.to_io()),
                    _ => {}
                }
            }
            Ok(false)
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use serfdom_testing::{passed_in_own_process, skip};

    use super::*;

    #[test]
    fn listener_is_found_at_the_addresses_that_reach_it_until_it_is_closed() {
        if passed_in_own_process() {
            return;
        }

        let mut query = ListenerQuery::default();
        for (bound, reaching, other) in [
            ("127.9.0.1", "127.9.0.1", Some("127.9.0.2")),
            ("127.9.0.1", "::ffff:127.9.0.1", Some("::1")),
            ("0.0.0.0", "127.9.0.2", Some("::1")),
            ("127.0.0.1", "0.0.0.0", None),
            ("::1", "::1", Some("127.9.0.1")),
            ("::", "127.9.0.1", None),
        ] {
            let Ok(listener) = TcpListener::bind((bound, 0)) else { return skip("this machine has no IPv6") };
            let port = listener.local_addr().expect("it is bound").port();
            let mut accepts = |ip: &str| {
                query
                    .list()
                    .expect("the kernel answers")
                    .accept(SocketAddr::new(ip.parse().expect("an IP"), port))
            };

            assert!(accepts(reaching) && !other.is_some_and(&mut accepts), "{bound}");
            drop(listener);
            assert!(!accepts(reaching), "{bound}");
        }
    }

    #[test]
    fn answer_may_have_several_parts() {
        let sockets: Vec<_> =
            (0..500).map(|_| TcpListener::bind("127.9.0.3:0").expect("a free port")).collect();

        let listeners = ListenerQuery::default().list().expect("the kernel answers");
        assert!(sockets.iter().all(|socket| listeners.accept(socket.local_addr().expect("it is bound"))));
    }

    #[test]
    fn address_of_another_machine_is_not_its_own() {
        let is_own = |address: &str| is_own_address(address.parse().expect("an address"));
        assert!(is_own("127.9.0.1:80") && !is_own("192.0.2.1:80"));
    }
}
