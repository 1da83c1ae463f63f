//! The connections of a node: one per peer, opened on demand.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use quinn::ConnectionError::{LocallyClosed, TimedOut};
use quinn::{Connecting, ConnectionError, EndpointConfig, Incoming, Side, VarInt};
use quinn_proto::RandomConnectionIdGenerator;
use serfdom_proto::swim::{Address, Host, Name, PeerCertificate};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use super::link::{Link, error, rejection};
use super::runtime::{QuinnRuntime, Socket};
use super::stream::Stream;
use super::{CLOSE_MAX, DATAGRAMS_WINDOW, Quic};
use crate::mutex::Mutex;
use crate::net::{Connection, socket_addr};
use crate::runtime::{Runtime, sleep, timeout};
use crate::transport::credentials::PeerChain;
use crate::transport::{BindError, udp_tcp};

/// Maximum number of established connections. A further one closes the oldest one without streams.
const CONNECTIONS_MAX: usize = 1024;
/// Maximum number of incoming connections in the handshake. See [`Endpoint::close_handshake`].
const HANDSHAKES_MAX: usize = 256;
/// With this many incoming handshakes, new clients must first prove that they receive at their address.
const HANDSHAKES_UNVALIDATED: usize = 32;
/// Timeout of the handshake. Equal to the stream timeout of the LAN profile.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Time that a peer has to answer on a new stream. After it, an older connection is replaced by a new one.
const GREETING_MAX: Duration = Duration::from_secs(5);
/// Pause after a failed connection, before a datagram may cause the next attempt.
const PAUSE: Duration = Duration::from_secs(1);
/// Datagrams that are queued per peer until the connection is established. Further ones are dropped.
const WAITING_MAX: usize = 32;
/// Maximum size of a datagram in bytes.
const DATAGRAM_MAX: usize = 64 << 10;
/// Timeout of a datagram that arrives as a stream.
const LARGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the queue of received datagrams, in bytes. Equal to the requested receive buffer of a UDP socket.
const RECEIVED_MAX: usize = 2 << 20;
/// Size that each queued datagram counts in addition to its bytes, so that empty ones are limited too.
const ENTRY_BYTES: usize = 64;

pub(super) struct Endpoint {
    quinn: quinn::Endpoint,
    socket: Arc<Socket>,
    pub(super) local: SocketAddr,
    pub(super) runtime: Arc<dyn Runtime>,
    quic: Quic,
    received: mpsc::UnboundedSender<Received>,
    /// Free bytes in the queue of received datagrams.
    room: Arc<Semaphore>,
    accepted: mpsc::Sender<Stream>,
    next_id: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    peers: HashMap<SocketAddr, Peer>,
    /// Established connections, oldest first.
    links: BTreeMap<u64, Arc<Link>>,
    /// Incoming connections in the handshake, oldest first. Removing one closes it.
    handshakes: BTreeMap<u64, (Host, Outcome)>,
}

/// The newest connection to an address.
struct Peer {
    id: u64,
    outcome: Outcome,
    /// Datagrams that wait for the connection, with the name of the recipient.
    waiting: Vec<(Option<Name>, Bytes)>,
}

/// The established connection, or why there is none. `None` during the handshake.
type Outcome = watch::Receiver<Option<Result<Arc<Link>, ConnectionError>>>;
/// Sets an [`Outcome`].
type Done = watch::Sender<Option<Result<Arc<Link>, ConnectionError>>>;

pub(super) struct Received {
    pub(super) from: SocketAddr,
    pub(super) certificate: Option<Arc<dyn PeerCertificate>>,
    pub(super) bytes: Bytes,
    _room: OwnedSemaphorePermit,
}

impl Endpoint {
    pub(super) fn new(
        quic: &Quic,
        addr: SocketAddr,
        runtime: &Arc<dyn Runtime>,
        received: mpsc::UnboundedSender<Received>,
        accepted: mpsc::Sender<Stream>,
    ) -> Result<Self, BindError> {
        let failed = |source| BindError::Udp { addr, source };
        let udp = udp_tcp::bind_udp(addr)?;
        let local = SocketAddr::new(addr.ip(), udp.local_addr().map_err(failed)?.port());
        let socket = Arc::new(Socket::new(udp, runtime).map_err(failed)?);

        // This key is the same after a restart, so peers accept that the new process resets connections of
        // the earlier one. The address keeps nodes apart that share a private key.
        let reset_key = quic.credentials.derive(&format!("resets of {local}"));
        let mut config = EndpointConfig::new(Arc::new(reset_key));
        // The default generator would ignore packets of earlier connections.
        config.cid_generator(|| Box::new(RandomConnectionIdGenerator::default()));
        let server = quic.server().map_err(|err| BindError::Transport { addr, source: err.into() })?;
        let executor = Arc::new(QuinnRuntime(runtime.clone()));
        let quinn = quinn::Endpoint::new_with_abstract_socket(config, Some(server), socket.clone(), executor);

        Ok(Self {
            quinn: quinn.map_err(failed)?,
            socket,
            local,
            runtime: runtime.clone(),
            quic: quic.clone(),
            received,
            room: Arc::new(Semaphore::new(RECEIVED_MAX)),
            accepted,
            next_id: AtomicU64::new(0),
            state: Mutex::default(),
        })
    }

    /// Sends queued datagrams, closes all connections, and waits until the peers were notified.
    pub(super) async fn finish(&self) {
        let links: Vec<_> = self.state.lock().links.values().cloned().collect();
        let sent = async {
            for link in links {
                let peer = &link.connection;
                while peer.datagram_send_buffer_space() < DATAGRAMS_WINDOW && peer.close_reason().is_none() {
                    sleep(&*self.runtime, Duration::from_millis(1)).await;
                }
            }
        };
        // An unreachable peer must not take the time in which the others are notified.
        timeout(&*self.runtime, CLOSE_MAX / 2, sent).await;
        self.quinn.close(VarInt::from_u32(0), b"");
        self.quinn.wait_idle().await;
    }

    /// Closes all connections and frees the port at once.
    pub(super) fn close(&self) {
        self.quinn.close(VarInt::from_u32(0), b"");
        self.socket.close();
    }

    /// Accepts connections until the endpoint closes.
    pub(super) async fn accept(self: Arc<Self>) {
        while let Some(incoming) = self.quinn.accept().await {
            self.begin_handshake(incoming);
        }
    }

    fn begin_handshake(self: &Arc<Self>, incoming: Incoming) {
        let peer = canonical(incoming.remote_address());
        let mut state = self.state.lock();
        if state.handshakes.len() >= HANDSHAKES_UNVALIDATED && !incoming.remote_address_validated() {
            // This fails only if the address was validated.
            let _ = incoming.retry();
            return;
        }
        // `new` has created the same configuration.
        let Ok(config) = self.quic.server() else { return };
        let connecting = match incoming.accept_with(Arc::new(config)) {
            Ok(connecting) => connecting,
            Err(err) => {
                drop(state);
                return self.socket.warn(format_args!("QUIC connection from {peer} failed: {}", error(&err)));
            }
        };
        let (done, outcome) = watch::channel(None);
        let id = self.next_id.fetch_add(1, Relaxed);
        state.handshakes.insert(id, (Address::from(peer).host.network(), outcome));
        if state.handshakes.len() > HANDSHAKES_MAX {
            self.close_handshake(&mut state);
        }
        drop(state);
        self.runtime.spawn(Box::pin(self.clone().run(id, peer, connecting, done)));
    }

    /// Closes the oldest incoming handshake of the host that has most of them. So new peers can connect while
    /// an attacker starts many handshakes and completes none.
    fn close_handshake(&self, state: &mut State) {
        let mut hosts: BTreeMap<Host, (usize, Reverse<u64>)> = BTreeMap::new();
        for (id, (host, _)) in &state.handshakes {
            hosts.entry(host.clone()).or_insert((0, Reverse(*id))).0 += 1;
        }
        if let Some((host, (_, Reverse(id)))) = hosts.into_iter().max_by_key(|(_, rank)| *rank) {
            state.handshakes.remove(&id);
            self.quic.stats.lock().refused += 1;
            self.socket.warn(format_args!("Too many incoming QUIC handshakes, closed one from={host}"));
        }
    }

    /// Returns the newest connection to a peer, or begins one.
    fn peer<'s>(self: &Arc<Self>, state: &'s mut State, to: SocketAddr) -> io::Result<&'s mut Peer> {
        let vacant = match state.peers.entry(to) {
            Entry::Occupied(peer) => return Ok(peer.into_mut()),
            Entry::Vacant(vacant) => vacant,
        };
        // This name is neither sent nor checked. `Endpoint::admit` checks the name of the node.
        let name = to.ip().to_string();
        let config = self.quic.client().map_err(io::Error::other)?;
        let connecting = self.quinn.connect_with(config, to, &name).map_err(io::Error::other)?;
        let (done, outcome) = watch::channel(None);
        let id = self.next_id.fetch_add(1, Relaxed);
        // A connection from the peer may replace this `Peer`. That must not cancel the handshake: if both ends
        // cancelled theirs, no connection would be left.
        let (run, keep) = (self.clone().run(id, to, connecting, done), outcome.clone());
        self.runtime.spawn(Box::pin(async {
            run.await;
            drop(keep);
        }));
        Ok(vacant.insert(Peer { id, outcome, waiting: Vec::new() }))
    }

    /// Runs a connection from the handshake to its end. Cancels the handshake if `done` has no receivers.
    async fn run(self: Arc<Self>, id: u64, peer: SocketAddr, connecting: Connecting, done: Done) {
        let handshake = timeout(&*self.runtime, HANDSHAKE_MAX, connecting);
        let result = tokio::select! {
            result = handshake => result.unwrap_or(Err(TimedOut)),
            () = done.closed() => Err(LocallyClosed),
        };
        self.state.lock().handshakes.remove(&id);
        let err = match result {
            Ok(connection) => {
                let link = self.register(id, peer, connection, &done);
                tokio::select! {
                    Err(err) = self.receive(&link) => err,
                    err = self.quic.credentials.rejected(&link.certificate, &*self.runtime) => {
                        self.refuse(peer, &err);
                        link.connection.close(VarInt::from_u32(0), b"");
                        LocallyClosed
                    }
                }
            }
            Err(err) => err,
        };
        let rejected = rejection(&err);
        if let Some(err) = &rejected {
            self.refuse(peer, err);
        }
        done.send_replace(Some(Err(err)));
        let was_established = self.state.lock().links.remove(&id).is_some();
        let is_newest = self.state.lock().peers.get(&peer).is_some_and(|newest| newest.id == id);
        if is_newest && (!was_established || rejected.is_some()) {
            sleep(&*self.runtime, PAUSE).await;
        }
        self.forget(id, peer);
    }

    fn register(&self, id: u64, peer: SocketAddr, connection: quinn::Connection, done: &Done) -> Arc<Link> {
        let chain = connection.peer_identity().and_then(|chain| chain.downcast().ok());
        let certificate = Arc::new(PeerChain(chain.map_or_else(Vec::new, |chain| *chain)));
        match connection.side() {
            Side::Client => self.quic.stats.lock().dialled += 1,
            Side::Server => self.quic.stats.lock().accepted += 1,
        }
        let link = Arc::new(Link { id, connection, peer, certificate, in_use: Arc::default() });
        let mut state = self.state.lock();
        if state.links.len() >= CONNECTIONS_MAX {
            let mut unused = state.links.values().filter(|link| Arc::strong_count(&link.in_use) == 1);
            if let Some(idle) = unused.find(|link| link.connection.close_reason().is_none()) {
                idle.connection.close(VarInt::from_u32(0), b"");
            }
        }
        state.links.insert(id, link.clone());
        done.send_replace(Some(Ok(link.clone())));
        // Use the newest connection: the peer has it for certain, but may have lost older ones.
        let before = state.peers.insert(peer, Peer { id, outcome: done.subscribe(), waiting: Vec::new() });
        drop(state);
        for (node, bytes) in before.map_or_else(Vec::new, |before| before.waiting) {
            let _ = self.send_on(&link, node.as_ref(), bytes);
        }
        link
    }

    /// Receives datagrams and streams until the connection is lost.
    async fn receive(self: &Arc<Self>, link: &Arc<Link>) -> Result<Infallible, ConnectionError> {
        let connection = &link.connection;
        loop {
            tokio::select! {
                // A copy, since the received packet may be much larger and would stay in memory.
                bytes = connection.read_datagram() => {
                    let bytes = Bytes::copy_from_slice(&bytes?);
                    if let Some(room) = self.reserve(bytes.len()) {
                        self.deliver(link, bytes, room);
                    }
                }
                stream = connection.accept_bi() => {
                    // If too many wait, the stream is dropped, which resets it.
                    if self.accepted.try_send(Stream::new(link, stream?)).is_err() {
                        self.quic.stats.lock().refused += 1;
                    }
                }
                stream = connection.accept_uni() => {
                    let (endpoint, link, mut stream) = (self.clone(), link.clone(), stream?);
                    let Some(room) = self.reserve(DATAGRAM_MAX) else { continue };
                    self.runtime.spawn(Box::pin(async move {
                        let read = stream.read_to_end(DATAGRAM_MAX);
                        match timeout(&*endpoint.runtime, LARGE_TIMEOUT, read).await {
                            Some(Ok(bytes)) => endpoint.deliver(&link, bytes.into(), room),
                            _ => endpoint.lost(1),
                        }
                    }));
                }
            }
        }
    }

    /// Reserves room in the queue of received datagrams. Counts a lost datagram if there is none.
    fn reserve(&self, len: usize) -> Option<OwnedSemaphorePermit> {
        let room = self.room.clone().try_acquire_many_owned((len + ENTRY_BYTES) as u32);
        room.inspect_err(|_| self.lost(1)).ok()
    }

    fn deliver(&self, link: &Link, bytes: Bytes, room: OwnedSemaphorePermit) {
        let received = Received { from: link.peer, certificate: self.certificate(link), bytes, _room: room };
        // This fails only if the node has closed its sockets.
        let _ = self.received.send(received);
    }

    /// Removes a connection from use for new datagrams and streams.
    fn forget(&self, id: u64, peer: SocketAddr) {
        if let Entry::Occupied(newest) = self.state.lock().peers.entry(peer)
            && newest.get().id == id
        {
            self.lost(newest.remove().waiting.len());
        }
    }

    fn lost(&self, datagrams: usize) {
        self.quic.stats.lock().datagrams_lost += datagrams as u64;
    }

    fn refuse(&self, peer: SocketAddr, err: &dyn fmt::Display) {
        self.quic.stats.lock().refusals += 1;
        self.socket.warn(format_args!("QUIC connection with {peer} failed: {err}"));
    }

    fn certificate(&self, link: &Link) -> Option<Arc<dyn PeerCertificate>> {
        self.quic.credentials.certificate(link.certificate.clone())
    }

    /// Checks that the peer's certificate carries the expected name. If not, the connection stays open for other names,
    /// since a peer may claim any name at any address. A node that takes over the address opens its own connection.
    fn admit(&self, link: &Link, node: Option<&Name>) -> io::Result<()> {
        let admitted = self.quic.credentials.admit(&link.certificate, node);
        admitted.inspect_err(|err| self.refuse(link.peer, err))
    }

    /// Sends a datagram, or queues it until a connection is established.
    pub(super) fn send(self: &Arc<Self>, to: SocketAddr, node: Option<&Name>, data: &[u8]) -> io::Result<()> {
        let (to, bytes) = (canonical(to), Bytes::copy_from_slice(data));
        let mut state = self.state.lock();
        let peer = self.peer(&mut state, to).inspect_err(|_| self.lost(1))?;
        let outcome = peer.outcome.borrow().clone();
        let err = match outcome {
            Some(Ok(link)) => {
                drop(state);
                return self.send_on(&link, node, bytes);
            }
            Some(Err(err)) => error(&err),
            None if peer.waiting.len() < WAITING_MAX => {
                peer.waiting.push((node.cloned(), bytes));
                return Ok(());
            }
            None => io::Error::other("too many datagrams wait for the QUIC connection"),
        };
        self.lost(1);
        Err(err)
    }

    fn send_on(&self, link: &Link, node: Option<&Name>, bytes: Bytes) -> io::Result<()> {
        let connection = &link.connection;
        let sent = self.admit(link, node).and_then(|()| {
            if connection.max_datagram_size().is_some_and(|max| bytes.len() > max) {
                return self.send_as_stream(connection, &bytes);
            }
            if connection.datagram_send_buffer_space() < bytes.len() {
                return Err(io::Error::other("too many datagrams wait in the QUIC connection"));
            }
            connection.send_datagram(bytes).map_err(io::Error::other)
        });
        sent.inspect_err(|_| self.lost(1))
    }

    /// Sends a datagram that is too large for a packet as a separate stream.
    fn send_as_stream(&self, connection: &quinn::Connection, bytes: &[u8]) -> io::Result<()> {
        let full = || io::Error::other("too many large datagrams wait in the QUIC connection");
        let mut stream = now(connection.open_uni()).ok_or_else(full)?.map_err(|err| error(&err))?;
        if !matches!(now(stream.write(bytes)), Some(Ok(len)) if len == bytes.len()) {
            let _ = stream.reset(VarInt::from_u32(0));
            return Err(full());
        }
        self.quic.stats.lock().datagrams_as_streams += 1;
        Ok(())
    }

    /// Opens a stream and waits for the greeting of the peer.
    pub(super) async fn open(self: Arc<Self>, to: Address, node: Option<Name>) -> io::Result<Connection> {
        let to = canonical(socket_addr(&to)?);
        loop {
            let (link, was_open) = self.link(to).await?;
            // An open connection may lead to a node that is gone. A new one reaches the node that has the address now.
            let unanswered = was_open.then(|| ForgetOnDrop { endpoint: &self, id: link.id, to });
            let greeted = timeout(&*self.runtime, GREETING_MAX, async {
                let ends = link.connection.open_bi().await.map_err(|err| error(&err))?;
                Stream::new(&link, ends).greeted().await
            });
            match greeted.await.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())) {
                Ok(stream) => {
                    std::mem::forget(unanswered);
                    return self.admit(&link, node.as_ref()).map(|()| self.connection(stream));
                }
                Err(_) if was_open => {}
                Err(err) => return Err(err),
            }
        }
    }

    pub(super) fn connection(&self, stream: Stream) -> Connection {
        let (certificate, ends) = (self.certificate(&stream.link), Some((self.local, stream.link.peer)));
        Connection { stream: Box::new(stream), certificate, ends }
    }

    /// Returns the connection to a peer, and whether it was open before.
    async fn link(self: &Arc<Self>, to: SocketAddr) -> io::Result<(Arc<Link>, bool)> {
        let is_failed = |peer: &&Peer| matches!(*peer.outcome.borrow(), Some(Err(_)));
        let failed = self.state.lock().peers.get(&to).filter(is_failed).map(|peer| peer.id);
        if let Some(id) = failed {
            self.forget(id, to);
        }
        let mut outcome = self.peer(&mut self.state.lock(), to)?.outcome.clone();
        let was_open = outcome.borrow().is_some();
        match outcome.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(Ok(link))) => Ok((link.clone(), was_open)),
            Ok(Some(Err(err))) => Err(error(err)),
            _ => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

/// Converts IPv4-mapped addresses to IPv4.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// The output of a future, if it is ready at once.
fn now<F: Future>(future: F) -> Option<F::Output> {
    let cx = &mut Context::from_waker(Waker::noop());
    if let Poll::Ready(output) = pin!(future).poll(cx) { Some(output) } else { None }
}

/// Forgets a connection whose peer has not answered, also if the caller gives up earlier.
struct ForgetOnDrop<'a> {
    endpoint: &'a Endpoint,
    id: u64,
    to: SocketAddr,
}

impl Drop for ForgetOnDrop<'_> {
    fn drop(&mut self) {
        self.endpoint.forget(self.id, self.to);
    }
}
