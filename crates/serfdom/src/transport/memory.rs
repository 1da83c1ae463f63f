//! An in-memory network for tests and for several nodes in one process. It uses no sockets of the system.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use serfdom_proto::swim::{Address, Name};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

use super::{BindError, Sockets, Transport};
use crate::mutex::Mutex;
use crate::net::{Connecting, Connection, Datagrams, Dialer, Listener};
use crate::runtime::Runtime;

/// Queued datagrams per node. Further ones are dropped, as by the buffer of a socket.
const DATAGRAMS_MAX: usize = 4096;
/// Queued connections per listener. Further ones are refused.
const BACKLOG: usize = 128;
/// Unread bytes in one direction of a connection. At this limit the writer waits.
const WINDOW: usize = 256 << 10;
/// Ports that are assigned if port 0 is requested.
const FREE_PORTS: std::ops::RangeInclusive<u16> = 49_152..=65_535;

/// An in-memory network. Clones share the network, so nodes that are bound to one clone are reachable through
/// all of them. Give each node a clone as its [`crate::Config::transport`], and an IP address of its own to bind.
///
/// ```no_run
/// use std::sync::Arc;
///
/// use serfdom::transport::Memory;
/// use serfdom::{Config, Serf};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let network = Memory::new();
/// let config = |name: &str, ip: [u8; 4]| Config {
///     bind: (ip, 7946).into(),
///     transport: Arc::new(network.clone()),
///     ..Config::local(name)
/// };
///
/// let (a, _) = Serf::start(config("a", [10, 0, 0, 1])).await?;
/// let (b, _) = Serf::start(config("b", [10, 0, 0, 2])).await?;
/// b.join([a.local_addr().to_string()]).await?;
/// assert_eq!(b.members().len(), 2);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default)]
pub struct Memory(Arc<Mutex<BTreeMap<SocketAddr, Port>>>);

/// The queues of a bound address. It is free again when their receivers are dropped.
#[derive(Debug, Clone)]
struct Port {
    datagrams: mpsc::Sender<Datagram>,
    connections: mpsc::Sender<(DuplexStream, Address)>,
}

type Datagram = (Vec<u8>, Address);

impl Memory {
    /// An empty network.
    pub fn new() -> Self {
        Self::default()
    }

    fn port(&self, to: &Address) -> Option<Port> {
        self.0.lock().get(&to.socket_addr()?).cloned()
    }
}

impl Transport for Memory {
    fn bind(&self, addr: SocketAddr, _runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        let error = |kind: io::ErrorKind| BindError::Tcp { addr, source: kind.into() };
        if addr.ip().is_unspecified() {
            return Err(error(io::ErrorKind::AddrNotAvailable));
        }
        let mut ports = self.0.lock();
        ports.retain(|_, port| !port.datagrams.is_closed() || !port.connections.is_closed());
        let is_free = |local: &SocketAddr| !ports.contains_key(local);
        let local = match addr.port() {
            0 => FREE_PORTS.map(|port| SocketAddr::new(addr.ip(), port)).find(is_free),
            _ => Some(addr).filter(is_free),
        };
        let local = local.ok_or_else(|| error(io::ErrorKind::AddrInUse))?;
        let (datagrams, received) = mpsc::channel(DATAGRAMS_MAX);
        let (connections, accepted) = mpsc::channel(BACKLOG);
        ports.insert(local, Port { datagrams, connections });
        Ok(Sockets {
            local,
            datagrams: Box::new(Socket { network: self.clone(), local, received, next: None }),
            listener: Box::new(accepted),
            dialer: Arc::new(MemoryDialer { network: self.clone(), local }),
        })
    }
}

struct Socket {
    network: Memory,
    local: SocketAddr,
    received: mpsc::Receiver<Datagram>,
    next: Option<Datagram>,
}

impl Datagrams for Socket {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.next.is_none() {
            self.next = ready!(self.received.poll_recv(cx));
        }
        Poll::Ready(Ok(()))
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)> {
        let next = self.next.take().or_else(|| self.received.try_recv().ok());
        let (bytes, from) = next.ok_or(io::ErrorKind::WouldBlock)?;
        let len = bytes.len().min(buffer.len());
        buffer[..len].copy_from_slice(&bytes[..len]);
        Ok((len, from))
    }

    fn try_send(&mut self, to: &Address, _node: Option<&Name>, bytes: &[u8]) -> io::Result<()> {
        // As in a real network, a datagram is lost if the address is not bound or its queue is full.
        if let Some(port) = self.network.port(to) {
            let _ = port.datagrams.try_send((bytes.to_vec(), self.local.into()));
        }
        Ok(())
    }
}

impl Listener for mpsc::Receiver<(DuplexStream, Address)> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        // The network holds a sender for as long as the listener exists.
        let (stream, from) = ready!(self.poll_recv(cx)).ok_or(io::ErrorKind::NotConnected)?;
        Poll::Ready(Ok((Box::pin(ready(Ok(Connection::new(stream)))), from)))
    }
}

struct MemoryDialer {
    network: Memory,
    local: SocketAddr,
}

impl Dialer for MemoryDialer {
    fn dial(&self, to: Address, _node: Option<Name>) -> Connecting {
        let (near, far) = duplex(WINDOW);
        // A full queue refuses connections too.
        let sent = self.network.port(&to).map(|port| port.connections.try_send((far, self.local.into())));
        Box::pin(ready(match sent {
            Some(Ok(())) => Ok(Connection::new(near)),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }))
    }
}
