//! An in-memory network for tests and for several nodes in one process. It uses no sockets of the system.

mod links;

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use serfdom_proto::swim::{Address, Name};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::{mpsc, watch};

use self::links::{Cuts, Link, LinkStream, pair};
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
/// With tokio's clock paused, as by `#[tokio::test(start_paused = true)]`, the nodes run on virtual time. The network
/// has no delay. [`Memory::cut`] and [`Memory::isolate`] simulate its faults.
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
pub struct Memory(Arc<Mutex<Network>>);

#[derive(Debug, Default)]
struct Network {
    ports: BTreeMap<SocketAddr, Port>,
    cuts: watch::Sender<Cuts>,
}

/// The queues of a bound address. It is free again when their receivers are dropped.
#[derive(Debug, Clone)]
struct Port {
    datagrams: mpsc::Sender<Datagram>,
    connections: mpsc::Sender<(LinkStream, Address)>,
}

type Datagram = (Vec<u8>, Address);

impl Memory {
    /// An empty network.
    pub fn new() -> Self {
        Self::default()
    }

    /// Cuts the link between the nodes at two [bound addresses](crate::Serf::local_addr), in both directions.
    /// Datagrams are dropped. Dials and open streams hang until the link heals or their caller gives up. Both nodes
    /// still reach other nodes, so indirect probes succeed.
    pub fn cut(&self, a: SocketAddr, b: SocketAddr) {
        self.change_cuts(|cuts| _ = cuts.pairs.insert(pair(a, b)));
    }

    /// Ends a [`Memory::cut`] between two addresses. An isolated address stays isolated.
    pub fn heal(&self, a: SocketAddr, b: SocketAddr) {
        self.change_cuts(|cuts| _ = cuts.pairs.remove(&pair(a, b)));
    }

    /// [Cuts](Memory::cut) an address off from all others, also from those that are bound later. To its peers, the
    /// node looks like a host without power.
    pub fn isolate(&self, node: SocketAddr) {
        self.change_cuts(|cuts| _ = cuts.isolated.insert(node));
    }

    /// Ends a [`Memory::isolate`]. Cuts of single links stay.
    pub fn reconnect(&self, node: SocketAddr) {
        self.change_cuts(|cuts| _ = cuts.isolated.remove(&node));
    }

    /// Ends all cuts and isolations.
    pub fn heal_all(&self) {
        self.change_cuts(|cuts| *cuts = Cuts::default());
    }

    fn change_cuts(&self, change: impl FnOnce(&mut Cuts)) {
        self.0.lock().cuts.send_modify(change);
    }

    fn link(&self, from: SocketAddr, to: SocketAddr) -> Link {
        Link { cuts: self.0.lock().cuts.subscribe(), from, to }
    }

    /// The queues of an address. None if it is not bound, or the link to it is cut.
    fn reachable_port(&self, from: SocketAddr, to: SocketAddr) -> Option<Port> {
        let network = self.0.lock();
        if network.cuts.borrow().separates(from, to) {
            return None;
        }
        network.ports.get(&to).cloned()
    }

    /// Opens a connection as soon as its link is not cut.
    async fn connect(self, from: SocketAddr, to: Address) -> io::Result<Connection> {
        let to = to.socket_addr().ok_or(io::ErrorKind::ConnectionRefused)?;
        let link = self.link(from, to);
        link.clone().open().await;

        let port = self.0.lock().ports.get(&to).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = duplex(WINDOW);
        // A full queue refuses connections too.
        let accepted = (LinkStream::new(far, &link), from.into());
        port.connections.try_send(accepted).map_err(|_| io::ErrorKind::ConnectionRefused)?;

        Ok(Connection::new(LinkStream::new(near, &link)))
    }
}

impl Transport for Memory {
    fn bind(&self, addr: SocketAddr, _runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        let error = |kind: io::ErrorKind| BindError::Tcp { addr, source: kind.into() };
        if addr.ip().is_unspecified() {
            return Err(error(io::ErrorKind::AddrNotAvailable));
        }
        let mut network = self.0.lock();
        let ports = &mut network.ports;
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
            listener: Box::new(Backlog(accepted)),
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
        if let Some(port) = to.socket_addr().and_then(|to| self.network.reachable_port(self.local, to)) {
            let _ = port.datagrams.try_send((bytes.to_vec(), self.local.into()));
        }
        Ok(())
    }
}

/// The connections that wait to be accepted.
struct Backlog(mpsc::Receiver<(LinkStream, Address)>);

impl Listener for Backlog {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        // The network holds a sender for as long as the listener exists.
        let (stream, from) = ready!(self.0.poll_recv(cx)).ok_or(io::ErrorKind::NotConnected)?;
        Poll::Ready(Ok((Box::pin(ready(Ok(Connection::new(stream)))), from)))
    }
}

/// A listener for a program's own in-memory transport.
impl Listener for mpsc::Receiver<(DuplexStream, Address)> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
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
        Box::pin(self.network.clone().connect(self.local, to))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    fn bind(network: &Memory) -> Sockets {
        network.bind("10.0.0.1:0".parse().unwrap(), &crate::runtime::current().unwrap()).unwrap()
    }

    fn is_delivered(from: &mut Sockets, to: &mut Sockets) -> bool {
        from.datagrams.try_send(&to.local.into(), None, b"x").unwrap();
        to.datagrams.try_receive(&mut [0]).is_ok()
    }

    async fn hangs(future: impl Future) -> bool {
        timeout(Duration::from_secs(3600), future).await.is_err()
    }

    #[tokio::test]
    async fn cut_drops_the_datagrams_of_one_link_and_isolation_those_of_all() {
        let network = Memory::new();
        let (mut a, mut b, mut c) = (bind(&network), bind(&network), bind(&network));

        network.cut(a.local, b.local);
        assert!(!is_delivered(&mut a, &mut b) && !is_delivered(&mut b, &mut a));
        assert!(is_delivered(&mut a, &mut c));

        network.isolate(a.local);
        network.heal(b.local, a.local);
        assert!(!is_delivered(&mut a, &mut b) && !is_delivered(&mut c, &mut a));
        assert!(is_delivered(&mut b, &mut c));

        network.reconnect(a.local);
        assert!(is_delivered(&mut a, &mut b) && is_delivered(&mut c, &mut a));
    }

    #[tokio::test(start_paused = true)]
    async fn dial_and_stream_hang_during_a_cut_and_continue_after_it() {
        let network = Memory::new();
        let (a, mut b) = (bind(&network), bind(&network));

        network.cut(a.local, b.local);
        let mut dialling = a.dialer.dial(b.local.into(), None);
        assert!(hangs(&mut dialling).await);

        network.heal_all();
        let mut near = dialling.await.unwrap().stream;
        let (accepting, _) = poll_fn(|cx| b.listener.poll_accept(cx)).await.unwrap();
        let mut far = accepting.await.unwrap().stream;

        network.isolate(b.local);
        near.write_all(b"late").await.unwrap();
        drop(near);
        assert!(hangs(far.write_all(b"x")).await);
        let mut reading = tokio::spawn(async move {
            let mut text = String::new();
            far.read_to_string(&mut text).await.unwrap();
            text
        });
        assert!(hangs(&mut reading).await);

        network.heal_all();
        assert_eq!(reading.await.unwrap(), "late");
    }
}
