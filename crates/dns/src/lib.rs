//! The DNS server: its sockets. [`zone`] has the hosts, [`lookup`] and [`consul`] define their names, and [`response`] writes the messages.
//!
//! **This crate is internal, and any release may change it.** Use `serfdom-agent` instead.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "only the other crates of Serfdom use these items"
)]

mod alias;
mod consul;
mod edns;
mod host;
mod index;
mod lookup;
mod outside;
mod recent_targets;
mod response;
mod response_limit;
mod targets;
#[cfg(test)]
mod tests;
mod udp;
mod wire;
mod zone;

use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, mem};

use domain::base::iana::Rcode;
use domain::base::{Header, Name};
use serfdom_agent_core::core::Core;
use serfdom_agent_core::problems::Source;
use serfdom_config::DnsAnswers;
use serfdom_discovery::catalog;
use serfdom_discovery::problems::reported::Fault;
use serfdom_proto::serf::Readiness;
use serfdom_proto::swim::Rng;
use serfdom_support::connection_limit::{Limits, Slot};
use serfdom_support::kept_sockets;
use serfdom_support::kept_sockets::KeptSockets;
use serfdom_support::listen_error::{ListenError, listen_error};
use serfdom_support::logging::log_limiter::LogLimiter;
use serfdom_support::platform::concerns_one_datagram;
use serfdom_support::server::{Accepted, ERROR_PAUSE, Protocol, Server, listen};
use serfdom_support::text::os_error;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Mutex, MutexGuard, oneshot, watch};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout};

use self::outside::{HostLookup, OutsideNames, wait_for};
use self::response::{Scratch, Transport, respond};
use self::response_limit::ResponseLimit;
use self::zone::Zone;

/// Maximum number of TCP clients. Resolvers use one connection each, and close it soon.
pub const CONNECTIONS_MAX: usize = 128;
/// Maximum size of a query in bytes. A question has at most 259; the rest is room for padding and other options.
const QUERY_MAX: usize = 4096;
/// Number of attempts to bind port 0. The port that is free for TCP may be taken for UDP.
const BIND_ATTEMPTS: u32 = 10;
/// Time in which a TCP client must send a query and read the response.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the order by round-trip time is used. Estimates change with each probe, about once a second.
const DISTANCE_LIFETIME: Duration = Duration::from_secs(1);
/// After this many bytes of UDP responses, the node runs before the next query is read.
const BURST_MAX: usize = 32 << 10;

/// Most UDP queries that wait for the addresses of host names. A further one is answered without them.
const WAITING_MAX: usize = 256;

/// The queries that arrive during a restart wait in this many bytes.
const RECEIVE_BUFFER: usize = 4 << 20;
/// How long the server waits at its end for the response in progress.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// The sockets of a server that has not started yet.
pub struct BoundSockets {
    address: SocketAddr,
    apex: Name<Vec<u8>>,
    udp: UdpSocket,
    tcp: TcpListener,
}

impl BoundSockets {
    /// Binds UDP and TCP at one address, for the names below `domain`.
    pub async fn bind(
        address: SocketAddr,
        domain: &str,
        kept: &mut KeptSockets,
    ) -> Result<Self, ListenError> {
        let mut attempts_left = if address.port() == 0 { BIND_ATTEMPTS } else { 1 };
        loop {
            attempts_left -= 1;
            let source = match Self::try_bind(address, domain, kept).await {
                Ok(sockets) => return Ok(sockets),
                Err(_) if attempts_left > 0 => continue,
                Err(error) => error,
            };
            let remedy = "set another address with -dns-addr or 'dns_addr'; ports below 1024 need privileges";
            return Err(listen_error("DNS", address.to_string(), source, remedy.into()));
        }
    }

    async fn try_bind(configured: SocketAddr, domain: &str, kept: &mut KeptSockets) -> io::Result<Self> {
        let apex = domain.to_ascii_lowercase().parse().map_err(io::Error::other)?;
        let tcp = listen("DNS", configured, kept).await?;
        let address = tcp.local_addr()?;

        let name = kept_sockets::name("DNS udp", configured);
        let udp = match kept.take(&name) {
            Some(socket) => UdpSocket::from_std(socket.into()),
            None => udp::bind(address).await,
        };
        let udp = udp.inspect_err(|_| drop(kept.take(&kept_sockets::name("DNS", configured))))?;
        // The system may grant less.
        let _ = SockRef::from(&udp).set_recv_buffer_size(RECEIVE_BUFFER);
        kept.keep(name, || SockRef::from(&udp).try_clone())?;
        Ok(Self { address, apex, udp, tcp })
    }

    /// The bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The running server. Dropping it closes its sockets.
pub struct DnsServer {
    udp: JoinSet<()>,
    /// Dropping it ends that task between two queries.
    is_open: oneshot::Sender<()>,
    tcp: Server,
    settings: watch::Sender<DnsAnswers>,
}

impl DnsServer {
    /// With a datacenter, the server also answers Consul's names.
    pub fn start(
        core: Arc<Core>,
        sockets: BoundSockets,
        consul_datacenter: Option<String>,
        settings: DnsAnswers,
    ) -> Self {
        core.reports().set(Source::DnsBuffer, buffer_fault(&sockets.udp));

        let random = RandomState::new();
        let state = State {
            zone: Zone::new(sockets.apex, consul_datacenter.as_deref()),
            outside: OutsideNames::new(),
            by_distance: None,
            scratch: Scratch::new(
                Rng::from_seed(std::array::from_fn(|n| random.hash_one(n) as u8)),
                Instant::now(),
            ),
        };
        let log = LogLimiter::new(Responder::LOG_TARGET, log::Level::Warn);
        let (settings, current) = watch::channel(settings);
        let responder = Arc::new(Responder { core, log, settings: current, state: Mutex::new(state) });

        let mut udp = JoinSet::new();
        let (is_open, closed) = oneshot::channel();
        udp.spawn(responder.clone().serve_udp(sockets.udp, sockets.address.ip(), closed));
        Self { udp, is_open, tcp: Server::start(responder, sockets.tcp), settings }
    }

    /// Applies the settings of a reload.
    pub fn configure(&self, settings: DnsAnswers) {
        self.settings.send_replace(settings);
    }

    pub fn stop_accepting(&self) {
        self.tcp.stop_accepting();
    }

    pub async fn close(mut self) {
        drop(self.is_open);
        let _ = timeout(CLOSE_TIMEOUT, self.udp.join_next()).await;
        self.udp.shutdown().await;
        self.tcp.close().await;
    }
}

/// Most machines grant a small buffer, and never fill it. So this only speaks up once queries have been lost.
fn buffer_fault(socket: &UdpSocket) -> Option<Fault> {
    let is_small = SockRef::from(socket).recv_buffer_size().ok()? < RECEIVE_BUFFER;
    let dropped = udp::dropped(socket).filter(|&dropped| is_small && dropped > 0)?;
    Some(Fault::DnsBuffer { dropped, wanted: RECEIVE_BUFFER })
}

/// What the tasks for UDP and TCP share.
struct Responder {
    core: Arc<Core>,
    log: LogLimiter,
    settings: watch::Receiver<DnsAnswers>,
    state: Mutex<State>,
}

struct State {
    zone: Zone,
    outside: OutsideNames,
    by_distance: Option<DistanceOrder>,
    scratch: Scratch,
}

/// A message of a client.
struct Query<'a> {
    bytes: &'a [u8],
    transport: Transport,
    from: SocketAddr,
    to: IpAddr,
    /// Whether it may wait for the addresses of host names. A query waits once.
    may_wait: bool,
}

enum Outcome {
    Response(Vec<u8>),
    /// The query is to be answered after these lookups.
    Waits(Vec<HostLookup>),
    Invalid,
}

/// The members of the zone by round-trip time.
struct DistanceOrder {
    slots: Vec<catalog::Slot>,
    sorted_at: Instant,
}

impl Protocol for Responder {
    type Listener = TcpListener;
    const LIMITS: Limits = Limits { connections: CONNECTIONS_MAX, streams: 0, queries: 0 };
    const LOG_TARGET: &'static str = "agent.dns";

    fn requires_token(&self) -> bool {
        false
    }

    async fn serve(self: Arc<Self>, client: Accepted<TcpListener>, slot: Arc<Slot>) {
        let Accepted { mut stream, from } = client;
        let _ = stream.set_nodelay(true);
        let Ok(to) = stream.local_addr() else { return };

        while let Ok(Some(())) = timeout(TCP_TIMEOUT, self.exchange(&mut stream, from, to.ip())).await {
            // At the limit, the connection that has been idle longest is closed.
            drop(slot.begin());
            // Large responses take long. The node runs between two of them.
            yield_now().await;
        }
    }

    fn count_dropped(&self) {
        self.core.telemetry().count(|agent| agent.dropped_dns_connections += 1);
    }
}

impl Responder {
    async fn serve_udp(self: Arc<Self>, socket: UdpSocket, bound: IpAddr, mut closed: oneshot::Receiver<()>) {
        let mut limit = ResponseLimit::new(Instant::now());
        let mut buffer = [0; QUERY_MAX];
        let mut response = Vec::new();
        let mut sent = 0;
        let mut waiting = JoinSet::<(udp::Received, Vec<u8>)>::new();

        loop {
            let mut may_wait = waiting.len() < WAITING_MAX;
            let received = tokio::select! {
                biased;
                _ = &mut closed => return,
                Some(Ok((received, query))) = waiting.join_next(), if !waiting.is_empty() => {
                    buffer[..query.len()].copy_from_slice(&query);
                    may_wait = false;
                    Ok(received)
                }
                received = udp::receive(&socket, &mut buffer) => received,
            };
            let received = match received {
                Ok(received) => received,
                Err(error) if concerns_one_datagram(&error) => continue,
                Err(error) => {
                    self.log.log(format_args!("cannot receive queries: {}", os_error(&error)));
                    sleep(ERROR_PAUSE).await;
                    continue;
                }
            };
            let query = &buffer[..received.len];
            let from = received.from;

            let mut state = self.current_state().await;
            state.scratch.recycle(mem::take(&mut response));
            let allowed = limit.allowed(Instant::now(), from.ip(), |ip| state.zone.has_address(ip));
            if allowed == 0 {
                self.core.telemetry().count(|agent| agent.limited_dns_responses += 1);
            }

            let (transport, to) = (Transport::Udp(allowed), received.to.unwrap_or(bound));
            let may_wait = may_wait && allowed > 0;
            let outcome = self.answer(&mut state, &Query { bytes: query, transport, from, to, may_wait });
            drop(state);

            response = match outcome {
                Outcome::Response(response) => response,
                Outcome::Waits(lookups) => {
                    let query = query.to_vec();
                    waiting.spawn(async move {
                        wait_for(lookups).await;
                        (received, query)
                    });
                    continue;
                }
                Outcome::Invalid => continue,
            };

            limit.spend(from.ip(), response.len().saturating_sub(query.len()));
            if let Err(error) = udp::reply(&socket, &received, &response).await {
                self.log.log(format_args!("cannot send a response: {} to={from}", os_error(&error)));
            }
            sent += response.len();
            if sent > BURST_MAX {
                sent = 0;
                yield_now().await;
            }
        }
    }

    /// Answers one query on a connection. Returns `None` if the connection has to be closed.
    async fn exchange(&self, stream: &mut TcpStream, from: SocketAddr, to: IpAddr) -> Option<()> {
        let length = usize::from(stream.read_u16().await.ok()?);
        if length > QUERY_MAX {
            self.report_invalid(format_args!("it is longer than {QUERY_MAX} bytes"), from);
            return None;
        }
        let mut buffer = [0; QUERY_MAX];
        let query = &mut buffer[..length];
        stream.read_exact(query).await.ok()?;

        let mut query = Query { bytes: query, transport: Transport::Tcp, from, to, may_wait: true };
        let response = loop {
            let outcome = self.answer(&mut *self.current_state().await, &query);
            match outcome {
                Outcome::Response(response) => break response,
                Outcome::Waits(lookups) => wait_for(lookups).await,
                Outcome::Invalid => return None,
            }
            query.may_wait = false;
        };

        let length = u16::try_from(response.len()).ok()?;
        let message = [&length.to_be_bytes()[..], &response].concat();
        stream.write_all(&message).await.ok()
    }

    /// Brings the zone up to date, and locks it. The node runs between the steps of a large change.
    async fn current_state(&self) -> MutexGuard<'_, State> {
        self.core.catalog().wait_for(Readiness::HasMemberStates).await;

        let mut state = self.state.lock().await;
        state.zone.configure(*self.settings.borrow());
        let catalog = self.core.catalog().current().await;
        while !state.zone.step_towards(&catalog) {
            yield_now().await;
        }
        state
    }

    /// Returns the response to a message, and counts it.
    fn answer(&self, state: &mut State, query: &Query<'_>) -> Outcome {
        let Query { bytes, transport, from, to, may_wait } = *query;
        let State { zone, outside, by_distance, scratch } = state;
        let mut server = to.to_canonical();
        // Not all systems report the address that a datagram was sent to.
        if server.is_unspecified()
            && let Some(local) = zone.catalog.local_node()
        {
            server = local.ip;
        }

        let now = Instant::now();
        scratch.recent_targets.advance_to(now);
        by_distance.take_if(|order| now.duration_since(order.sorted_at) >= DISTANCE_LIFETIME);
        let sort =
            || DistanceOrder { slots: zone.by_distance(&self.core.catalog().round_trips()), sorted_at: now };

        let mut awaited = Vec::new();
        let mut addresses_of = |name: &Name<Vec<u8>>| outside.addresses(name, &mut awaited);
        let result = respond(
            zone,
            bytes,
            transport,
            server,
            scratch,
            || &by_distance.get_or_insert_with(sort).slots,
            &mut addresses_of,
        );
        match result {
            Ok(_) if may_wait && !awaited.is_empty() => Outcome::Waits(awaited),
            Ok(response) => {
                self.count_response(&response, from);
                Outcome::Response(response)
            }
            Err(error) => {
                self.report_invalid(error, from);
                Outcome::Invalid
            }
        }
    }

    fn count_response(&self, response: &[u8], from: SocketAddr) {
        let header = Header::for_message_slice(response);
        if header.rcode() == Rcode::FORMERR {
            self.report_invalid(
                "it does not have exactly one valid question, or a record is malformed",
                from,
            );
        }
        self.core.telemetry().count(|agent| {
            agent.dns_responses[usize::from(header.rcode().to_int())] += 1;
            agent.truncated_dns_responses += u64::from(header.tc());
        });
    }

    fn report_invalid(&self, reason: impl Display, from: SocketAddr) {
        self.core.telemetry().count(|agent| agent.invalid_dns_queries += 1);
        self.log.log(format_args!("invalid query: {reason} from={from}"));
    }
}
