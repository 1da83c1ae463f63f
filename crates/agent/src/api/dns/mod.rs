//! The DNS server: its sockets. [`zone`] defines the names, and [`response`] writes the messages.

mod edns;
mod response;
mod response_limit;
#[cfg(test)]
mod tests;
mod udp;
mod zone;

use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use domain::base::iana::Rcode;
use domain::base::{Header, Name};
use serfdom_proto::swim::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use self::response::{Transport, respond};
use self::response_limit::ResponseLimit;
use self::zone::Zone;
use crate::api::connection_limit::{Admission, ConnectionLimit, Limits};
use crate::api::rpc::service::ACCEPT_PAUSE;
use crate::config::Config;
use crate::core::catalog::LiveCatalog;
use crate::support::logging::log_limiter::LogLimiter;
use crate::support::platform::concerns_one_datagram;
use crate::support::text::os_error;
use crate::telemetry::Telemetry;

/// Limit for TCP clients. Resolvers use one connection each, and close it soon.
pub(crate) const LIMITS: Limits = Limits { connections: 128, streams: 0, queries: 0 };
/// Maximum size of a query in bytes. A question has at most 259; the rest is room for padding and other options.
const QUERY_MAX: usize = 4096;
/// Number of attempts to bind port 0. The port that is free for TCP may be taken for UDP.
const BIND_ATTEMPTS: u32 = 10;
/// Time in which a TCP client must send a query and read the response.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// A zone is used at least this many times as long as it took to build, so constant changes cost little time.
const ZONE_LIFETIME_FACTOR: u32 = 10;
/// How long the order by round-trip time is used. Estimates change with each probe, about once a second.
const DISTANCE_LIFETIME: Duration = Duration::from_secs(1);
/// After this many bytes of UDP responses, the node runs before the next query is read.
const BURST_MAX: usize = 32 << 10;

/// The sockets of a server that has not started yet.
pub(crate) struct Listener {
    address: SocketAddr,
    apex: Name<Vec<u8>>,
    udp: UdpSocket,
    tcp: TcpListener,
}

/// Binds the sockets. Returns `None` if DNS is disabled. An error is a message for the operator.
pub(crate) async fn listen(config: &Config) -> Result<Option<Listener>, String> {
    let Some(address) = config.dns_addr else { return Ok(None) };
    let bind = async || {
        let apex = config.settings.dns_domain.to_ascii_lowercase().parse().map_err(io::Error::other)?;
        let tcp = TcpListener::bind(address).await?;
        let address = tcp.local_addr()?;
        Ok(Listener { address, apex, udp: udp::bind(address).await?, tcp })
    };
    let mut listener: io::Result<_> = bind().await;
    for _ in 1..BIND_ATTEMPTS {
        if listener.is_err() && address.port() == 0 {
            listener = bind().await;
        }
    }
    let hint = "set another address with -dns-addr or 'dns_addr'; ports below 1024 need privileges";
    listener.map(Some).map_err(|error| {
        format!("Error starting DNS listener: listen {address}: bind: {}\n    ({hint})", os_error(&error))
    })
}

impl Listener {
    /// The bound address, with the actual port.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts the tasks that answer queries.
    pub(crate) fn start(self, catalog: &Arc<LiveCatalog>, telemetry: &Telemetry) {
        let random = RandomState::new();
        let rng = Rng::from_seed(std::array::from_fn(|n| random.hash_one(n) as u8));
        let zone = Zone::new(catalog.get(), self.apex);
        let state = Mutex::new(State { zone, rebuild_after: Instant::now(), by_distance: None, rng });
        let log = LogLimiter::new("agent.dns", log::Level::Warn);
        let server = Arc::new(Server { catalog: catalog.clone(), telemetry: telemetry.clone(), log, state });
        tokio::spawn(server.clone().serve_udp(self.udp, self.address.ip()));
        tokio::spawn(server.serve_tcp(self.tcp));
    }
}

struct Server {
    catalog: Arc<LiveCatalog>,
    telemetry: Telemetry,
    log: LogLimiter,
    state: Mutex<State>,
}

struct State {
    zone: Zone,
    rebuild_after: Instant,
    /// The members of the zone by round-trip time, and when they were sorted.
    by_distance: Option<(Vec<usize>, Instant)>,
    rng: Rng,
}

impl Server {
    async fn serve_udp(self: Arc<Self>, socket: UdpSocket, bound: IpAddr) {
        let (mut limit, mut buffer, mut sent) = (ResponseLimit::new(Instant::now()), [0; QUERY_MAX], 0);
        loop {
            let received = udp::receive(&socket, &mut buffer).await;
            let Some(received) = self.or_pause(received).await else { continue };
            let (len, from, to) = (received.len, received.from, received.to.unwrap_or(bound));
            self.catalog.settled().await;
            let is_member = |ip| self.current_state().zone.has_address(ip);
            let allowed = limit.allowed(Instant::now(), from.ip(), is_member);
            if allowed == 0 {
                self.telemetry.count(|agent| agent.limited_dns_responses += 1);
            }
            if let Some(response) = self.answer(&buffer[..len], Transport::Udp(allowed), from, to) {
                limit.spend(from.ip(), response.len().saturating_sub(len));
                if let Err(error) = udp::reply(&socket, &received, &response).await {
                    self.log.log(format_args!("cannot send a response: {} to={from}", os_error(&error)));
                }
                sent += response.len();
            }
            if sent > BURST_MAX {
                sent = 0;
                yield_now().await;
            }
        }
    }

    async fn serve_tcp(self: Arc<Self>, listener: TcpListener) {
        let limit = ConnectionLimit::new(LIMITS);
        loop {
            if let Some((stream, from)) = self.or_pause(listener.accept().await).await {
                tokio::spawn(self.clone().serve_client(stream, from, limit.admit(true)));
            }
        }
    }

    async fn serve_client(self: Arc<Self>, mut stream: TcpStream, from: SocketAddr, admission: Admission) {
        let _ = stream.set_nodelay(true);
        let Ok(to) = stream.local_addr() else { return };
        let serve = async {
            while let Ok(Some(())) = timeout(TCP_TIMEOUT, self.exchange(&mut stream, from, to.ip())).await {
                // At the limit, the connection that has been idle longest is closed.
                drop(admission.slot.begin());
                // Large responses take long. The node runs between two of them.
                yield_now().await;
            }
        };
        tokio::select! {
            () = serve => {}
            Ok(reached) = admission.closed => {
                self.telemetry.count(|agent| agent.dropped_dns_connections += 1);
                self.log.log(format_args!("{reached}: closing client {from}"));
            }
        }
    }

    /// Answers one query on a connection. Returns `None` if the connection has to be closed.
    async fn exchange(&self, stream: &mut TcpStream, from: SocketAddr, to: IpAddr) -> Option<()> {
        let mut buffer = [0; QUERY_MAX];
        let Some(query) = buffer.get_mut(..stream.read_u16().await.ok()?.into()) else {
            self.report_invalid(format_args!("it is longer than {QUERY_MAX} bytes"), from);
            return None;
        };
        stream.read_exact(query).await.ok()?;
        self.catalog.settled().await;
        let response = self.answer(query, Transport::Tcp, from, to)?;
        let len = u16::try_from(response.len()).ok()?.to_be_bytes();
        stream.write_all(&[&len[..], &response].concat()).await.ok()
    }

    /// Locks the state. Rebuilds the zone if the catalog has changed.
    fn current_state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if now >= state.rebuild_after
            && let catalog = self.catalog.get()
            && !Arc::ptr_eq(&catalog, &state.zone.catalog)
        {
            state.zone = Zone::new(catalog, state.zone.apex.clone());
            state.by_distance = None;
            state.rebuild_after = now + now.elapsed() * ZONE_LIFETIME_FACTOR;
        }
        state
    }

    /// Returns the response to a message from the current zone, and counts it.
    fn answer(&self, query: &[u8], transport: Transport, from: SocketAddr, to: IpAddr) -> Option<Vec<u8>> {
        let mut state = self.current_state();
        let State { zone, by_distance, rng, .. } = &mut *state;
        let mut server = to.to_canonical();
        // Not all systems report the address that a datagram was sent to.
        if server.is_unspecified()
            && let Some(local) = zone.catalog.local_node()
        {
            server = local.ip;
        }

        let now = Instant::now();
        by_distance.take_if(|(_, sorted)| now.duration_since(*sorted) >= DISTANCE_LIFETIME);
        let sort = || (zone.by_distance(&self.catalog.round_trips()), now);
        let response =
            respond(zone, query, transport, server, rng, || &by_distance.get_or_insert_with(sort).0);
        let response = response.inspect_err(|error| self.report_invalid(error, from)).ok()?;
        let header = Header::for_message_slice(&response);
        if header.rcode() == Rcode::FORMERR {
            self.report_invalid(
                "it does not have exactly one valid question, or a record is malformed",
                from,
            );
        }
        self.telemetry.count(|agent| {
            agent.dns_responses[usize::from(header.rcode().to_int())] += 1;
            agent.truncated_dns_responses += u64::from(header.tc());
        });
        Some(response)
    }

    fn report_invalid(&self, reason: impl Display, from: SocketAddr) {
        self.telemetry.count(|agent| agent.invalid_dns_queries += 1);
        self.log.log(format_args!("invalid query: {reason} from={from}"));
    }

    /// Logs an error of a socket and pauses, unless the error concerns only one client.
    async fn or_pause<T>(&self, received: io::Result<T>) -> Option<T> {
        if let Some(error) = received.as_ref().err().filter(|error| !concerns_one_datagram(error)) {
            self.log.log(format_args!("cannot receive queries: {}", os_error(error)));
            sleep(ACCEPT_PAUSE).await;
        }
        received.ok()
    }
}
