//! The TCP ports on which something listens. Only Linux can list them cheaply, through `sock_diag`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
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
    connection: Option<super::netlink::Connection>,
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

    /// The addresses at which the port has a listener.
    pub fn addresses(&self, port: u16) -> impl Iterator<Item = IpAddr> {
        let from_port = self.0.range((port, IpAddr::from(Ipv4Addr::UNSPECIFIED))..);
        from_port.take_while(move |(other, _)| *other == port).map(|(_, ip)| *ip)
    }
}

/// Whether a firewall rule could forward the connections of other machines to 127.0.0.1. Linux needs a setting for that.
pub fn may_forward_to_loopback() -> bool {
    let mut interfaces = fs::read_dir("/proc/sys/net/ipv4/conf").into_iter().flatten().flatten();
    interfaces.any(|it| fs::read(it.path().join("route_localnet")).is_ok_and(|value| value.starts_with(b"1")))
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
        let open = || super::netlink::Connection::open(nix::libc::NETLINK_SOCK_DIAG);
        let mut connection = self.connection.take().map_or_else(open, Ok)?;
        let listeners = linux::list(&mut connection, is_udp)?;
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
    use std::io;

    use netlink_packet_sock_diag::SockDiagMessage;
    use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP};
    use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};

    use super::Listeners;
    use crate::platform::netlink::Connection;

    pub(super) fn list(connection: &mut Connection, is_udp: bool) -> io::Result<Listeners> {
        let mut listeners = Listeners::default();
        for (family, socket_id) in [(AF_INET, SocketId::new_v4()), (AF_INET6, SocketId::new_v6())] {
            // The kernel calls a UDP socket without a peer closed.
            let (protocol, states) =
                if is_udp { (IPPROTO_UDP, StateFlags::CLOSE) } else { (IPPROTO_TCP, StateFlags::LISTEN) };
            let request =
                InetRequest { family, protocol, extensions: ExtensionFlags::empty(), states, socket_id };
            connection.dump(SockDiagMessage::InetRequest(request), |item| {
                if let SockDiagMessage::InetResponse(found) = item {
                    let id = found.header.socket_id;
                    listeners.0.insert((id.source_port, id.source_address.to_canonical()));
                }
            })?;
        }
        Ok(listeners)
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
}
