//! Who has connected to a TCP port of this process. Only Linux can name the user, through `sock_diag`.

use std::net::SocketAddr;

use tokio::net::TcpStream;

/// Where a connection comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Root or the user of this process. Where the system can't name users, any program on this machine.
    Owner,
    OtherUser,
    /// Another machine, or another network namespace such as a container.
    OtherHost,
}

/// Finds the origin of the clients of one listener.
pub struct ClientLookup {
    /// `None` if the kernel doesn't answer. That is decided once, so that no client can bring it about.
    #[cfg(target_os = "linux")]
    sockets: Option<linux::Sockets>,
}

impl ClientLookup {
    /// A socket of this process must be listening at the address.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can look it up"))]
    pub fn new(listener: SocketAddr) -> Self {
        Self {
            #[cfg(target_os = "linux")]
            sockets: linux::Sockets::open(listener).or_else(|| {
                log::info!(target: "agent", "the kernel doesn't say who connects to {listener}, so without rpc_auth, every local user has all rights there");
                None
            }),
        }
    }

    /// Call it right after the accept. A client that has closed its socket has no user any more.
    pub fn origin(&self, stream: &TcpStream) -> Origin {
        let (Ok(client), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else {
            return Origin::OtherHost;
        };
        let [client, server] = [client, server].map(canonical);
        let is_local = client.ip().is_loopback() || client.ip() == server.ip();

        #[cfg(target_os = "linux")]
        if let Some(sockets) = &self.sockets {
            return match sockets.user_of(client, server) {
                Some(user) if user == 0 || user == rustix::process::geteuid().as_raw() => Origin::Owner,
                None if !is_local => Origin::OtherHost,
                _ => Origin::OtherUser,
            };
        }
        if is_local { Origin::Owner } else { Origin::OtherHost }
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(target_os = "linux")]
mod linux {
    use std::net::SocketAddr;
    use std::sync::{Mutex, PoisonError};

    use netlink_packet_sock_diag::SockDiagMessage;
    use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP};
    use netlink_packet_sock_diag::inet::{
        ExtensionFlags, InetRequest, InetResponseHeader, SocketId, StateFlags,
    };

    use super::canonical;
    use crate::platform::netlink::Connection;

    /// In place of a socket's cookie, this matches any.
    const NO_COOKIE: [u8; 8] = [0xff; 8];

    pub(super) struct Sockets(Mutex<Connection>);

    impl Sockets {
        /// `None` unless the kernel finds the listener, which shows that it would find a client.
        pub(super) fn open(listener: SocketAddr) -> Option<Self> {
            let sockets = Self(Mutex::new(Connection::open(nix::libc::NETLINK_SOCK_DIAG).ok()?));
            let listener = canonical(listener);
            sockets.find(listener, SocketAddr::new(listener.ip(), 0))?;
            Some(sockets)
        }

        /// The user whose open socket connects these addresses.
        pub(super) fn user_of(&self, client: SocketAddr, server: SocketAddr) -> Option<u32> {
            let found = self.find(client, server)?;
            let id = &found.socket_id;

            // Without such a connection, the kernel returns a listener on the client's port, which may be root's.
            let is_connection = canonical((id.destination_address, id.destination_port).into()) == server;
            // A closed socket has no inode, and counts as root's.
            (is_connection && found.inode != 0).then_some(found.uid)
        }

        fn find(&self, local: SocketAddr, remote: SocketAddr) -> Option<InetResponseHeader> {
            let socket_id = SocketId {
                source_address: local.ip(),
                source_port: local.port(),
                destination_address: remote.ip(),
                destination_port: remote.port(),
                interface_id: 0,
                cookie: NO_COOKIE,
            };
            let request = InetRequest {
                family: if local.is_ipv4() { AF_INET } else { AF_INET6 },
                protocol: IPPROTO_TCP,
                extensions: ExtensionFlags::empty(),
                states: StateFlags::all(),
                socket_id,
            };

            let mut connection = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            match connection.get(SockDiagMessage::InetRequest(request)).ok()? {
                SockDiagMessage::InetResponse(found) => Some(found.header),
                _ => None,
            }
        }
    }

    #[cfg(test)]
    mod tests {
        use std::net::{TcpListener, TcpStream};

        use serfdom_testing::passed_in_own_process;

        use super::*;

        #[test]
        fn only_an_open_connection_has_a_user() {
            if passed_in_own_process() {
                return;
            }

            let listeners =
                ["127.9.0.4:0", "0.0.0.0:0"].map(|at| TcpListener::bind(at).expect("a free port"));
            let [server, other] = listeners.each_ref().map(|it| it.local_addr().expect("it is bound"));
            let sockets = Sockets::open(server).expect("the kernel answers");

            let stream = TcpStream::connect(server).expect("it listens");
            let client = stream.local_addr().expect("it is connected");
            assert_eq!(sockets.user_of(client, server), Some(rustix::process::geteuid().as_raw()));

            // Another host can send from the port of any local listener.
            let stranger = SocketAddr::from(([192, 0, 2, 1], other.port()));
            assert_eq!(sockets.user_of(stranger, server), None);

            drop(stream);
            assert_eq!(sockets.user_of(client, server), None);
        }
    }
}
