//! The probes: ordinary gossip messages from sockets of their own. HashiCorp's agent answers them too.

use std::borrow::Cow;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serfdom_client::Client;
use serfdom_proto::swim::{Address, Config, State};
use serfdom_proto::wire::compress::Compressor;
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::msgpack::{Reader, Writer};
use serfdom_proto::wire::packet::{Inbound, Outbound, Unpacker, open_packet, seal_packet};
use serfdom_proto::wire::stream::{StreamMessage, StreamReader, StreamSeal, seal_stream};
use serfdom_proto::wire::swim::{Ack, IndirectPing, Kind, Ping, PushPullHeader, Source};
use serfdom_proto::wire::{Malformed, swim};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::timeout;

use super::{Fault, Node};

/// A datagram is sent this many times before it counts as blocked.
const ATTEMPTS: u32 = 6;
/// Each probe has its own socket, so one sequence number serves all.
const SEQ: u32 = 1;
/// Without an address, peers answer the sending socket. Peers with `require_node_names` need some name.
const SOURCE: Source<'static> = Source { addr: Cow::Borrowed(&[]), port: 0, node: b"serf doctor" };
/// Members with a longer name are skipped. Such a name would not fit into a datagram.
const NAME_MAX: usize = 1 << 10;
/// Maximum size of a received datagram, in bytes.
const DATAGRAM_MAX: usize = 64 << 10;
/// Maximum size of the reply to a TCP ping, in bytes.
const ACK_MAX: usize = 1 << 10;
/// Maximum size of a member list as transferred, in bytes.
const STATE_MAX: usize = 8 << 20;
/// Maximum number of members that are read from a list.
const MEMBERS_MAX: usize = 100_000;

/// Why a TCP exchange has failed.
pub(super) enum TcpFailure {
    Connect(io::Error),
    /// The peer has accepted the connection, but does not reply.
    Silent,
    /// The peer has closed the connection without a reply.
    Closed,
    /// The reply cannot be read, or is not the expected one.
    Unreadable(Malformed),
}

/// Sends probes with the settings of the local node.
#[derive(Clone)]
pub(super) struct Prober {
    /// The address that the node is bound to. Probes start there, so that they take the same route.
    pub(super) bind: SocketAddr,
    pub(super) gossip: Config,
}

impl Prober {
    /// Pings over TCP. Only a node with this name answers, or any node if the name is empty. Returns the time
    /// that the peer's process needed, without the round trip.
    pub(super) async fn tcp_ping(&self, to: SocketAddr, name: &[u8]) -> Result<Duration, TcpFailure> {
        let is_ack = |reply: StreamMessage<'_>| matches!(reply, StreamMessage::Ack(_)).then_some(());
        Ok(self.exchange(to, &ping(name, SOURCE), ACK_MAX, is_ack).await?.1)
    }

    pub(super) async fn answers(&self, to: SocketAddr, name: &[u8]) -> bool {
        self.tcp_ping(to, name).await.is_ok()
    }

    /// The live members that a peer lists: a push/pull with an empty state. Empty if the exchange fails.
    pub(super) async fn members(&self, to: SocketAddr) -> Vec<Node> {
        let request = message(Kind::PushPull, |w| PushPullHeader::default().write(w));
        let read = |reply: StreamMessage<'_>| {
            let StreamMessage::PushPull(state) = reply else { return None };
            let live = state.nodes().filter(|node| (0..=State::Suspect as i64).contains(&node.state));
            let nodes = live.filter_map(|node| Node::new(node.name, &Address::new(&node.addr, node.port)));
            Some(nodes.filter(|node| node.name.len() <= NAME_MAX).take(MEMBERS_MAX).collect())
        };
        self.exchange(to, &request, STATE_MAX, read).await.map(|(nodes, _)| nodes).unwrap_or_default()
    }

    /// Whether an agent accepts commands at this address. The probe sends no token.
    pub(super) async fn is_rpc_port(&self, to: SocketAddr) -> bool {
        matches!(timeout(self.timeout(), Client::connect(&to.to_string(), "")).await, Ok(Ok(_)))
    }

    /// Whether a peer answers a ping that is padded to `size` bytes.
    pub(super) async fn udp_ping(&self, to: SocketAddr, size: usize) -> bool {
        self.until_ack(to, size, |_| ping(b"", SOURCE)).await.is_ok()
    }

    /// If filled datagrams do not reach a peer, finds the largest tested size that does.
    pub(super) async fn size_fault(&self, to: SocketAddr) -> Option<Fault> {
        let full = self.gossip.usual_packet_size();
        if self.udp_ping(to, full).await {
            return None;
        }
        // These fit common tunnels, and the minimums of IPv6 and IPv4.
        let sizes = [1400, 1350, 1300, 1200, 1000, 548].into_iter().filter(|size| *size < full);
        let passed = join_all(sizes.map(async |size| self.udp_ping(to, size).await.then_some(size))).await;
        let limit = passed.into_iter().flatten().max();
        Some(limit.map_or(Fault::OnlyTinyPackets { full }, |limit| Fault::SizeLimit { full, limit }))
    }

    /// Whether a peer gets an answer when it pings `node`.
    pub(super) async fn indirect_ping(&self, via: SocketAddr, node: &Node) -> bool {
        let Address { host, port } = node.address.into();
        let (target, node) = (host.as_bytes().into(), &node.name);
        let request = IndirectPing { seq: SEQ, target, port, node, nack: false, source: SOURCE };
        self.until_ack(via, 0, |_| message(Kind::IndirectPing, |w| request.write(w))).await.is_ok()
    }

    /// Whether a peer that answers pings sees this machine under another address than its [source](Self::source_ip).
    /// The ping asks for an answer at that address. The answer passes a stateful firewall, but not NAT.
    pub(super) async fn is_behind_nat(&self, to: SocketAddr, source: IpAddr) -> bool {
        let host = Address::from(SocketAddr::new(source, 0)).host;
        let request = |port| ping(b"", Source { addr: host.as_bytes().into(), port, ..SOURCE });
        self.until_ack(to, 0, request).await.is_err()
    }

    /// The local address from which this machine sends to a peer.
    pub(super) async fn source_ip(&self, to: SocketAddr) -> Option<IpAddr> {
        let socket = UdpSocket::bind(self.local_address(to)).await.ok()?;
        socket.connect(to).await.ok()?;
        Some(socket.local_addr().ok()?.ip())
    }

    /// Sends a request over TCP. Returns what `read` takes from the reply, and the time that the peer needed.
    async fn exchange<T>(
        &self,
        to: SocketAddr,
        request: &[u8],
        reply_max: usize,
        read: impl FnOnce(StreamMessage<'_>) -> Option<T>,
    ) -> Result<(T, Duration), TcpFailure> {
        let (mut compressor, mut bytes) = (Compressor::default(), Vec::new());
        let (label, key) = (&self.gossip.label, self.key());
        let seal = StreamSeal { label, send_label_header: true, key, compress: None };
        seal_stream(request, &seal, &nonce().map_err(TcpFailure::Connect)?, &mut compressor, &mut bytes);
        let start = Instant::now();
        let connect = async {
            let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            socket.bind(self.local_address(to))?;
            timeout(self.timeout(), socket.connect(to)).await?
        };
        let mut stream = connect.await.map_err(TcpFailure::Connect)?;
        // The peer's kernel accepts the connection, however busy its agent is.
        let round_trip = start.elapsed();
        let reply = async {
            stream.write_all(&bytes).await.map_err(|_| TcpFailure::Closed)?;
            let (mut reader, mut buffer) = (StreamReader::new(false), vec![0; ACK_MAX]);
            while reader.buffered() < reply_max {
                let Ok(len @ 1..) = stream.read(&mut buffer).await else { return Err(TcpFailure::Closed) };
                let pushed = reader.push(&buffer[..len], &self.inbound(), &mut compressor);
                if let Some(reply) = pushed.map_err(|error| TcpFailure::Unreadable(error.reason))? {
                    // A peer sends a readable error if this node has the peer's key, but encrypts with another.
                    let is_error = matches!(reply, StreamMessage::Err(_));
                    let reason = if is_error { Malformed::NoMatchingKey } else { Malformed::Truncated };
                    return read(reply).ok_or(TcpFailure::Unreadable(reason));
                }
            }
            Err(TcpFailure::Unreadable(Malformed::Truncated))
        };
        let value = timeout(self.timeout(), reply).await.map_err(|_| TcpFailure::Silent)??;
        Ok((value, start.elapsed().saturating_sub(2 * round_trip)))
    }

    /// Repeats a datagram of at least `size` bytes until an ack arrives. `make` receives the local port.
    async fn until_ack(&self, to: SocketAddr, size: usize, make: impl Fn(u16) -> Vec<u8>) -> io::Result<()> {
        // Not connected: a peer with several addresses may answer from another one.
        let socket = UdpSocket::bind(self.local_address(to)).await?;
        let mut request = make(socket.local_addr()?.port());
        // Receivers ignore the bytes after a message.
        request.resize(request.len() + size.saturating_sub(self.datagram(&request)?.len()), 0);
        for _ in 0..ATTEMPTS {
            socket.send_to(&self.datagram(&request)?, to).await?;
            if let Ok(received) = timeout(self.timeout() / ATTEMPTS, self.receive_ack(&socket)).await {
                return received;
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    async fn receive_ack(&self, socket: &UdpSocket) -> io::Result<()> {
        let (mut buffer, mut is_found) = (Vec::with_capacity(DATAGRAM_MAX), false);
        while !is_found {
            buffer.clear();
            socket.recv_buf_from(&mut buffer).await?;
            let Ok(opened) = open_packet(&mut buffer, &self.inbound()) else { continue };
            Unpacker::default().for_each_message(opened.payload, DATAGRAM_MAX, &mut |message| {
                if let Ok((Kind::Ack, body)) = message {
                    is_found |= Ack::read(&mut Reader::new(body)).is_ok_and(|ack| ack.seq == SEQ);
                }
            });
        }
        Ok(())
    }

    fn datagram(&self, message: &[u8]) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let layers = Outbound { label: &self.gossip.label, key: self.key(), compress: None, checksum: None };
        seal_packet(message, &layers, &nonce()?, &mut Compressor::default(), &mut bytes);
        Ok(bytes)
    }

    fn local_address(&self, to: SocketAddr) -> SocketAddr {
        let any = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        SocketAddr::new(if self.bind.is_ipv4() == to.is_ipv4() { self.bind.ip() } else { any }, 0)
    }

    /// How long a probe waits. TCP repeats a lost handshake after 1 s. Windows reports a refusal only after 2 s.
    fn timeout(&self) -> Duration {
        let min = Duration::from_millis(if cfg!(windows) { 3000 } else { 1500 });
        self.gossip.probe_timeout.clamp(min, Duration::from_secs(5))
    }

    fn key(&self) -> Option<&Key> {
        self.gossip.keys.first().filter(|_| self.gossip.verify_outgoing)
    }

    fn inbound(&self) -> Inbound<'_> {
        let Config { label, keys, verify_incoming, .. } = &self.gossip;
        Inbound { label, keys, verify_incoming: *verify_incoming }
    }
}

fn message(kind: Kind, body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    swim::put(&mut bytes, kind, body);
    bytes
}

fn ping(node: &[u8], source: Source<'_>) -> Vec<u8> {
    message(Kind::Ping, |w| Ping { seq: SEQ, node, source, ..Ping::default() }.write(w))
}

fn nonce() -> io::Result<[u8; 12]> {
    let mut nonce = [0; 12];
    getrandom::fill(&mut nonce).map_err(io::Error::other)?;
    Ok(nonce)
}
