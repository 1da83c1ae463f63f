//! Listeners for RPC clients: a TCP port or a Unix socket. The agent reserves the address early, so that nothing else
//! has started if the address is taken. It opens the port together with the banner.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket};

use crate::agent::hints::for_bind;
use crate::config::RpcAddress;
use crate::support::platform::socket::{self, SocketFile, UnixListener};
use crate::support::text::os_error;

/// Maximum number of connections that wait to be accepted.
pub(crate) const BACKLOG: u32 = 1024;
/// Interval of TCP keepalive probes to a silent client. Without them, a client whose machine is gone would
/// keep its connection slot.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// Formats the error for a TCP address. The errors of this module are texts for the operator.
fn tcp_error(address: SocketAddr, error: &io::Error) -> String {
    let remedy = for_bind(error, "-rpc-addr or 'rpc_addr'");
    format!("Error starting RPC listener: listen tcp {address}: bind: {}\n    ({remedy})", os_error(error))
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
    pub(crate) fn bind(address: &RpcAddress) -> Result<Self, String> {
        match address {
            RpcAddress::Tcp(address) => Self::bind_tcp(*address).map_err(|error| tcp_error(*address, &error)),
            RpcAddress::Unix(path) => socket::bind(path).map(|(listener, file)| Self::Unix(listener, file)),
        }
    }

    fn bind_tcp(address: SocketAddr) -> io::Result<Self> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // On Windows, this option would let another program take the port from the agent.
        socket.set_reuseaddr(cfg!(unix))?;
        socket.bind(address)?;
        socket.local_addr().map(|address| Self::Tcp(socket, address))
    }

    /// The actual port. `None` for a Unix socket.
    pub(crate) fn port(&self) -> Option<u16> {
        if let Self::Tcp(_, address) = self { Some(address.port()) } else { None }
    }

    /// Opens the port. Clients wait in its queue until [`Self::open`].
    pub(crate) fn listen(&self) -> Result<(), String> {
        let Self::Tcp(socket, address) = self else { return Ok(()) };
        SockRef::from(socket).listen(BACKLOG.cast_signed()).map_err(|error| tcp_error(*address, &error))
    }

    /// Returns a function with which another thread can open the port. It returns false if the port is taken.
    pub(crate) fn listen_later(&self) -> impl FnOnce() -> bool + Send + use<> {
        let socket = match self {
            Self::Tcp(socket, _) => SockRef::from(socket).try_clone().ok(),
            Self::Unix(..) => None,
        };
        move || socket.is_none_or(|socket| socket.listen(BACKLOG.cast_signed()).is_ok())
    }

    /// Starts to accept clients. The file of a Unix socket exists until the [`SocketFile`] is dropped.
    pub(crate) fn open(self) -> Result<(Listener, Option<SocketFile>), String> {
        match self {
            Self::Tcp(socket, address) => {
                let listener = socket.listen(BACKLOG).map_err(|error| tcp_error(address, &error))?;
                Ok((Listener::Tcp(listener), None))
            }
            Self::Unix(listener, file) => Ok((Listener::Unix(listener), Some(file))),
        }
    }
}

/// A listener that accepts clients.
#[derive(Debug)]
pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

pub(crate) type ReadHalf = Box<dyn AsyncRead + Send + Sync + Unpin>;
pub(crate) type WriteHalf = Box<dyn AsyncWrite + Send + Sync + Unpin>;

pub(crate) struct ClientStream {
    pub(crate) reader: ReadHalf,
    pub(crate) writer: WriteHalf,
    /// The address of the client, or its user and process.
    pub(crate) from: String,
}

impl Listener {
    pub(crate) async fn accept(&self) -> io::Result<ClientStream> {
        Ok(match self {
            Self::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                // Responses are written whole, so waiting for more data would only delay them.
                let _ = stream.set_nodelay(true);
                let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
                let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
                let (reader, writer) = stream.into_split();
                ClientStream { reader: Box::new(reader), writer: Box::new(writer), from: from.to_string() }
            }
            Self::Unix(listener) => socket::accept(listener).await?,
        })
    }
}
