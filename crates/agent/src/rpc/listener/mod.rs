//! Listeners for RPC clients: a TCP port or a Unix socket. The agent reserves the address early, so that nothing else
//! has started if the address is taken. It opens the port together with the banner.

#[cfg(all(test, unix))]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serfdom_config::RpcAddress;
use serfdom_support::hints::for_bind;
use serfdom_support::kept_sockets;
use serfdom_support::kept_sockets::KeptSockets;
use serfdom_support::listen_error::{ListenError, listen_error};
use serfdom_support::platform::BACKLOG;
use serfdom_support::platform::clients::{ClientLookup, Origin};
use serfdom_support::platform::socket::{SocketFile, UnixListener};
use serfdom_support::platform::{SocketError, socket};
use serfdom_support::server::{Accepted, Listener};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket};

/// Interval of TCP keepalive probes to a silent client. Without them, a client whose machine is gone would
/// keep its connection slot.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// The flag and the key that set the address.
const SETTING: &str = "-rpc-addr or 'rpc_addr'";

fn tcp_error(address: SocketAddr, source: io::Error) -> ListenError {
    let remedy = for_bind(&source, SETTING);
    listen_error("RPC", format!("tcp {address}"), source, remedy)
}

fn unix_error(path: &Path, error: SocketError) -> ListenError {
    let remedy = match error.remedy {
        Some(remedy) => format!("{remedy}, or set another path with {SETTING}"),
        None => format!("set another path with {SETTING}"),
    };
    listen_error("RPC", format!("unix {}", path.display()), error.source, remedy)
}

/// Sets whether every local user can connect to a Unix socket that is bound.
pub(crate) fn set_public(address: &RpcAddress, is_public: bool) -> Result<(), ListenError> {
    let RpcAddress::Unix(path) = address else { return Ok(()) };
    socket::set_public(path, is_public)
        .map_err(|source| unix_error(path, SocketError { source, remedy: None }))
}

/// The name under which the listener is kept.
pub(crate) fn socket_name(address: &RpcAddress) -> String {
    match address {
        RpcAddress::Tcp(address) => kept_sockets::name("RPC", address),
        RpcAddress::Unix(path) => kept_sockets::name("RPC unix", path.display()),
    }
}

/// A bound address at which no client is accepted yet.
#[derive(Debug)]
pub(crate) enum BoundListener {
    /// Bound, but not listening. Clients that wait for the port to open do not find it open too early.
    Tcp(TcpSocket, SocketAddr),
    /// Already listening, because other agents replace a socket without a listener. Clients wait in its queue.
    Unix(UnixListener, SocketFile),
}

impl BoundListener {
    /// Binds the address. Replaces a Unix socket that has no listener any more.
    pub(crate) fn bind(address: &RpcAddress, kept: &mut KeptSockets) -> Result<Self, ListenError> {
        let name = socket_name(address);
        let inherited = kept.take(&name);
        match address {
            RpcAddress::Tcp(address) => {
                let bind = || {
                    let socket = match inherited {
                        Some(socket) => TcpSocket::from_std_stream(socket.into()),
                        None => Self::bind_tcp(*address)?,
                    };
                    kept.keep(name, || SockRef::from(&socket).try_clone())?;
                    let bound = socket.local_addr()?;
                    Ok(Self::Tcp(socket, bound))
                };
                bind().map_err(|error| tcp_error(*address, error))
            }
            RpcAddress::Unix(path) => {
                let adopted = inherited.and_then(|inherited| socket::adopt(path, inherited));
                let bound = adopted.map_or_else(|| socket::bind(path), Ok);
                let (listener, file) = bound.map_err(|error| unix_error(path, error))?;
                kept.keep(name, || socket::copy(&listener))
                    .map_err(|source| unix_error(path, SocketError { source, remedy: None }))?;
                Ok(Self::Unix(listener, file))
            }
        }
    }

    fn bind_tcp(address: SocketAddr) -> io::Result<TcpSocket> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // On Windows, this option would let another program take the port from the agent.
        socket.set_reuseaddr(cfg!(unix))?;
        socket.bind(address)?;
        Ok(socket)
    }

    /// The address with the actual port. `None` for a Unix socket.
    pub(crate) fn tcp_address(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(_, address) => Some(*address),
            Self::Unix(..) => None,
        }
    }

    /// Opens the port. Clients wait in its queue until the server starts.
    pub(crate) fn listen(&self) -> Result<(), ListenError> {
        let Self::Tcp(socket, address) = self else { return Ok(()) };
        SockRef::from(socket).listen(BACKLOG).map_err(|error| tcp_error(*address, error))
    }

    /// Returns a function with which another thread can open the port. It returns false if the port is taken.
    pub(crate) fn listen_later(&self) -> impl FnOnce() -> bool + Send + use<> {
        let socket = match self {
            Self::Tcp(socket, _) => SockRef::from(socket).try_clone().ok(),
            Self::Unix(..) => None,
        };
        move || socket.is_none_or(|socket| socket.listen(BACKLOG).is_ok())
    }

    /// Starts to accept clients. The file of a Unix socket exists until the [`SocketFile`] is dropped.
    pub(super) fn open(self) -> Result<(RpcListener, Option<SocketFile>), ListenError> {
        match self {
            Self::Tcp(socket, address) => {
                let listener =
                    socket.listen(BACKLOG.unsigned_abs()).map_err(|error| tcp_error(address, error))?;
                Ok((RpcListener::Tcp(listener, ClientLookup::new(address)), None))
            }
            Self::Unix(listener, file) => Ok((RpcListener::Unix(listener), Some(file))),
        }
    }
}

/// A listener that accepts clients.
pub(super) enum RpcListener {
    Tcp(TcpListener, ClientLookup),
    Unix(UnixListener),
}

pub(super) type ReadHalf = Box<dyn AsyncRead + Send + Sync + Unpin>;
pub(super) type WriteHalf = Box<dyn AsyncWrite + Send + Sync + Unpin>;

pub(super) struct Halves {
    pub(super) reader: ReadHalf,
    pub(super) writer: WriteHalf,
    pub(super) origin: Origin,
}

impl Listener for RpcListener {
    type Stream = Halves;
    /// The address of the client, or its user and process.
    type Address = String;

    async fn accept(&self) -> io::Result<Accepted<Self>> {
        match self {
            Self::Tcp(listener, clients) => {
                let (stream, from) = listener.accept().await?;
                let origin = clients.origin(&stream);
                // Responses are written whole, so waiting for more data would only delay them.
                let _ = stream.set_nodelay(true);
                let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
                let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);

                let (reader, writer) = stream.into_split();
                let stream = Halves { reader: Box::new(reader), writer: Box::new(writer), origin };
                Ok(Accepted { stream, from: from.to_string() })
            }
            Self::Unix(listener) => {
                let (stream, from) = socket::accept(listener).await?;

                let (reader, writer) = stream.into_split();
                // Without a token, only the owner can open the file.
                let stream =
                    Halves { reader: Box::new(reader), writer: Box::new(writer), origin: Origin::Owner };
                Ok(Accepted { stream, from })
            }
        }
    }
}
