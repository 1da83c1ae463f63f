//! An in-memory network for tests and for several nodes in one process. It uses no sockets of the system.

mod links;

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use serfdom_proto::swim::{Address, Name, Rng};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

use self::links::{Cuts, Faults, Link, LinkStream, WINDOW, pair};
use super::{BindError, Sockets, Transport};
use crate::mutex::Mutex;
use crate::net::{Connecting, Connection, Datagrams, Dialer, Listener};
use crate::runtime::Runtime;
use crate::runtime::process::{Process, Seeded};
use crate::runtime::sealed::Sealed;
use crate::signal::Signal;

/// Queued datagrams per node. Further ones are dropped, as by the buffer of a socket.
const DATAGRAMS_MAX: usize = 4096;
/// Queued connections per listener. Further ones are refused.
const BACKLOG: usize = 128;
/// Ports that are assigned if port 0 is requested.
const FREE_PORTS: std::ops::RangeInclusive<u16> = 49_152..=65_535;

/// An in-memory network. Clones share the network, so nodes that are bound to one clone are reachable through
/// all of them. Give each node a clone as its [`crate::Config::transport`], and an IP address of its own to bind.
///
/// With tokio's clock paused, as by `#[tokio::test(start_paused = true)]`, the nodes run on virtual time. Its methods
/// add delay, loss, partitions and crashes, and [`Memory::seeded`] makes a run repeatable.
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

#[derive(Debug)]
struct Network {
    ports: BTreeMap<SocketAddr, Port>,
    faults: Arc<Mutex<Faults>>,
    rng: Rng,
    /// Whether the nodes take their random numbers from `rng` too.
    is_seeded: bool,
    /// When the first node started.
    origin: Option<Instant>,
}

impl Default for Network {
    fn default() -> Self {
        Self {
            ports: BTreeMap::new(),
            faults: Arc::default(),
            rng: Rng::from_seed([0; 32]),
            is_seeded: false,
            origin: None,
        }
    }
}

/// The queues of a bound address. It is free again when their receivers are dropped.
#[derive(Debug)]
struct Port {
    /// Ends the tasks of its node.
    kill: Option<Signal>,
    datagrams: mpsc::Sender<Datagram>,
    connections: mpsc::Sender<(LinkStream, Address)>,
}

type Datagram = (Vec<u8>, Address);

impl Memory {
    /// An empty network.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty network on which the same seed gives the same run. Its nodes take their random numbers from the seed, and
    /// their date begins at 2027-01-01. That needs one thread, a paused clock, fixed keys and credentials, and no files.
    ///
    /// Predictable numbers would break encryption, so they reach only nodes whose transport is this network itself.
    pub fn seeded(seed: u64) -> Self {
        let rng = Rng::from_seed(std::array::from_fn(|at| seed.to_le_bytes()[at % 8]));
        Self(Arc::new(Mutex::new(Network { rng, is_seeded: true, ..Network::default() })))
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

    /// [Cuts](Memory::cut) all links between two groups of addresses. [`Memory::heal_all`] ends it.
    pub fn partition(&self, one: &[SocketAddr], other: &[SocketAddr]) {
        let pairs = one.iter().flat_map(|&a| other.iter().map(move |&b| pair(a, b)));
        self.change_cuts(|cuts| cuts.pairs.extend(pairs));
    }

    /// Delays datagrams and streams by this time in each direction. There is no delay at first.
    pub fn set_delay(&self, delay: Duration) {
        self.0.lock().faults.lock().delay = delay;
    }

    /// Drops this share of the datagrams, such as 0.1 for a tenth. Streams lose nothing, like TCP.
    ///
    /// # Panics
    /// If the share is not from 0 to 1.
    pub fn set_loss(&self, share: f64) {
        assert!((0.0..=1.0).contains(&share), "the loss is {share}; give a share from 0 to 1");
        self.0.lock().faults.lock().loss = share;
    }

    /// Ends the node at an address like `kill -9`: it sends nothing more, hands nothing over, and its peers find the port
    /// closed. Its handles fail with [`Closed`](crate::Closed). [Isolate](Memory::isolate) it first for a power failure.
    ///
    /// The address is free at once. Await [`Serf::shutdown`](crate::Serf::shutdown) before you reuse the node's files.
    ///
    /// # Panics
    /// If the node uses another transport that wraps this network, because only the network's own nodes can be killed.
    pub fn kill(&self, node: SocketAddr) {
        let Some(port) = self.0.lock().ports.remove(&node) else { return };
        port.kill.expect("the transport of this node is not the in-memory network itself").notify();
    }

    fn change_cuts(&self, change: impl FnOnce(&mut Cuts)) {
        let faults = self.0.lock().faults.clone();
        let mut faults = faults.lock();
        change(&mut faults.cuts);
        faults.signal.notify();
    }

    /// The queue for a datagram, and its delay. As in a real network, it is lost if the address is not bound.
    fn route(&self, from: SocketAddr, to: SocketAddr) -> Option<(mpsc::Sender<Datagram>, Duration)> {
        let Network { ports, faults, rng, .. } = &mut *self.0.lock();
        let faults = faults.lock();
        if faults.cuts.separates(from, to) || rng.unit() < faults.loss {
            return None;
        }
        Some((ports.get(&to)?.datagrams.clone(), faults.delay))
    }

    /// Opens a connection as soon as its link is not cut.
    async fn connect(
        self,
        from: SocketAddr,
        to: Address,
        runtime: Arc<dyn Runtime>,
    ) -> io::Result<Connection> {
        let to = to.socket_addr().ok_or(io::ErrorKind::ConnectionRefused)?;
        let mut link = Link::new(&self.0.lock().faults, [from, to], &runtime);
        // A handshake takes one round trip.
        for _ in 0..2 {
            poll_fn(|cx| link.poll_open(cx)).await;
            if let Some(trip) = link.trip() {
                trip.await;
            }
        }

        let network = self.0.lock();
        let port = network.ports.get(&to).ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = duplex(WINDOW);
        // A full queue refuses connections too.
        let accepted = (LinkStream::new(far, &link), from.into());
        port.connections.try_send(accepted).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Connection::new(LinkStream::new(near, &link)))
    }
}

impl Transport for Memory {
    fn runtime_at(&self, local: SocketAddr, host: Arc<dyn Runtime>, _: Sealed) -> Arc<dyn Runtime> {
        let Network { ports, rng, is_seeded, origin, .. } = &mut *self.0.lock();
        let Some(port) = ports.get_mut(&local) else { return host };

        let origin = *origin.get_or_insert_with(|| host.now());
        let seeded = is_seeded.then(|| Seeded { rng: Mutex::new(Rng::from_seed(rng.seed())), origin });
        Arc::new(Process { host, kill: port.kill.insert(Signal::default()).subscribe(), seeded })
    }

    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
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
        ports.insert(local, Port { kill: None, datagrams, connections });
        Ok(Sockets {
            local,
            datagrams: Box::new(Socket {
                network: self.clone(),
                runtime: runtime.clone(),
                local,
                received,
                next: None,
            }),
            listener: Box::new(Backlog(accepted)),
            dialer: Arc::new(MemoryDialer { network: self.clone(), runtime: runtime.clone(), local }),
        })
    }
}

struct Socket {
    network: Memory,
    runtime: Arc<dyn Runtime>,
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
        let route = to.socket_addr().and_then(|to| self.network.route(self.local, to));
        let Some((queue, delay)) = route else { return Ok(()) };

        // A full queue drops the datagram.
        let datagram = (bytes.to_vec(), self.local.into());
        if delay.is_zero() {
            let _ = queue.try_send(datagram);
        } else {
            let trip = self.runtime.sleep_until(self.runtime.now() + delay);
            self.runtime.spawn(Box::pin(async move {
                trip.await;
                let _ = queue.try_send(datagram);
            }));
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
    runtime: Arc<dyn Runtime>,
    local: SocketAddr,
}

impl Dialer for MemoryDialer {
    fn dial(&self, to: Address, _node: Option<Name>) -> Connecting {
        Box::pin(self.network.clone().connect(self.local, to, self.runtime.clone()))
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
