//! Discovery of cluster members through multicast DNS (RFC 6762). An agent answers questions for the name of its
//! cluster, sends such questions at intervals, and joins the members that it finds.
//!
//! Any host in the network can send questions and answers, so the number of both is limited. A node with an
//! encryption key does not join nodes that have none.

mod service;
mod socket;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use ipnet::IpNet;
use serfdom::proto::swim::Backoff;
use serfdom::{NodeState, Serf, Status};
use serfdom_agent_core::core::join::{join, on_one_line};
use serfdom_agent_core::problems::{Fault, Reports, Source};
use serfdom_config::{Config, interface};
use serfdom_support::logging::log_limiter::LogLimiter;
use serfdom_support::platform::concerns_one_datagram;
use serfdom_support::text::os_error;
use socket2::Domain;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::service::Service;
use self::socket::QuerySocket;

/// Maximum number of members taken from all answers to one question. One is enough, and joining many takes time.
const FOUND_MAX: usize = 64;
/// Maximum number of answers read per question. It allows several from each member of a large cluster.
const ANSWERS_READ_MAX: usize = 1024;
/// Maximum number of follow-up questions, for members whose address is missing in an answer.
const FOLLOW_UPS_MAX: usize = 16;
/// Maximum number of answers that a socket sends per second. 100 of HashiCorp's agents that start at once need fewer.
const ANSWERS_PER_SECOND: u32 = 128;
/// Maximum size of a message, in bytes. Members send small ones, and the limit bounds the work for a hostile one.
const DATAGRAM_MAX: usize = 1500;
/// Pause after a socket has failed.
const SOCKET_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two questions, as in HashiCorp's Serf. The first ones follow faster here, because they may be lost.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How long to wait for answers to a question.
const LISTEN_TIME: Duration = Duration::from_secs(1);
/// After this time without a new member, the members found so far are joined together.
const QUIET_TIME: Duration = Duration::from_millis(100);

/// Why discovery by multicast DNS cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The network interface cannot be used, for this reason.
    #[error("{0}")]
    Interface(String),
    /// The node advertises an address that is not an IP address.
    #[error("no IP address to advertise")]
    NoAddress,
    /// This value of `discover` is too long.
    #[error("cluster name '{0}' does not fit into a DNS name: use at most 57 bytes")]
    ClusterName(String),
    /// No socket can receive multicast.
    #[error(
        "No multicast listeners could be started (IPv4: {}; IPv6: {})\n    (set a multicast interface with \
         -mdns-iface or 'mdns.interface', or remove -discover and 'discover')",
        os_error(ipv4),
        os_error(ipv6)
    )]
    #[non_exhaustive]
    NoListener {
        /// The error of the socket for IPv4.
        ipv4: io::Error,
        /// The error of the socket for IPv6.
        ipv6: io::Error,
    },
}

/// The tasks that answer and send questions. Dropping this stops them.
pub(crate) struct Discovery(JoinSet<()>);

impl Discovery {
    /// Starts no task unless the configuration names a cluster to discover.
    pub(crate) fn start(serf: &Serf, config: &Config, reports: &Reports) -> Result<Self, DiscoveryError> {
        let settings = &config.settings;
        let mut tasks = JoinSet::new();
        if settings.discover.is_empty() {
            return Ok(Self(tasks));
        }

        let name = [&settings.mdns_interface, &settings.interface].into_iter().find(|name| !name.is_empty());
        let interface = name
            .map(|name| interface::find(name))
            .transpose()
            .map_err(|error| DiscoveryError::Interface(error.to_string()))?;
        let service = Arc::new(local_service(serf, &settings.discover)?);
        match name {
            Some(name) => log::info!(target: "agent", "Starting mDNS listener on interface {name}"),
            None => log::info!(target: "agent", "Starting mDNS listener"),
        }
        if !service.has_instance_name() {
            let problem =
                "the cluster name leaves no room for the node name, so no member can find this node";
            log::warn!(target: "agent.mdns", "{problem}: shorten 'discover'");
        }

        let listeners =
            match [Domain::IPV4, Domain::IPV6].map(|domain| socket::listen(domain, interface.as_ref())) {
                [Err(ipv4), Err(ipv6)] => return Err(DiscoveryError::NoListener { ipv4, ipv6 }),
                listeners => listeners,
            };
        for socket in listeners.into_iter().flatten() {
            tasks.spawn(respond(socket::allowed_senders(&socket), socket, service.clone()));
        }

        let mut domains = Vec::new();
        if !settings.mdns_disable_ipv4 {
            domains.push(Domain::IPV4);
        }
        if !settings.mdns_disable_ipv6 {
            domains.push(Domain::IPV6);
        }
        let open = move || {
            // The addresses of the interface may have changed.
            let current = interface.as_ref().and_then(|it| interface::find(&it.name).ok());
            let interface = current.as_ref().or(interface.as_ref());
            any_ok(domains.iter().map(|&domain| socket::for_query(domain, interface)))
        };
        let search =
            Search { serf: serf.clone(), service, replay: settings.replay_on_join, reports: reports.clone() };
        tasks.spawn(search.run(open));
        Ok(Self(tasks))
    }

    pub(crate) async fn close(mut self) {
        self.0.shutdown().await;
    }
}

/// The announcement of this node.
fn local_service(serf: &Serf, cluster: &str) -> Result<Service, DiscoveryError> {
    let address = serf.advertise_addr().socket_addr().ok_or(DiscoveryError::NoAddress)?;
    let host = gethostname::gethostname();
    let service = Service::new(cluster, &serf.name().to_string(), &host.to_string_lossy(), address);
    let service = service.ok_or_else(|| DiscoveryError::ClusterName(cluster.to_owned()))?;

    let serf = serf.clone();
    Ok(service.following(move || serf.advertise_addr().socket_addr().unwrap_or(address)))
}

/// Answers questions from these networks, directly to their senders.
async fn respond(mut senders: Vec<IpNet>, socket: UdpSocket, service: Arc<Service>) {
    let refused = LogLimiter::new("agent.mdns", log::Level::Debug);
    let mut buffer = vec![0; DATAGRAM_MAX];
    let mut limit = RateLimit::default();
    let mut address = service.address();

    loop {
        let received = socket.recv_from(&mut buffer).await;
        // A new address may be in another network.
        if std::mem::replace(&mut address, service.address()) != address {
            senders = socket::allowed_senders(&socket);
        }

        match received {
            Ok((_, from)) if !senders.iter().any(|network| network.contains(&from.ip())) => {
                refused
                    .log(format_args!("message refused: the sender is not in a local network from={from}"));
            }
            Ok((n, from)) => match service.answer(&buffer[..n]) {
                // A failure does no harm: nodes that get no answer ask again.
                Ok(Some(answer)) if limit.allows(Instant::now()) => drop(socket.send_to(&answer, from).await),
                Ok(_) => {}
                Err(error) => refused.log(format_args!("message refused: {error} from={from}")),
            },
            Err(error) if concerns_one_datagram(&error) => {}
            Err(error) => {
                log::debug!(target: "agent.mdns", "failed to receive queries: {}", os_error(&error));
                sleep(SOCKET_RETRY_INTERVAL).await;
            }
        }
    }
}

/// Limits the answers per second, so that questions with a forged sender cannot make this node amplify a flood.
#[derive(Default)]
struct RateLimit {
    until: Option<Instant>,
    sent: u32,
}

impl RateLimit {
    fn allows(&mut self, now: Instant) -> bool {
        if self.until.is_none_or(|until| until <= now) {
            *self = Self { until: Some(now + Duration::from_secs(1)), sent: 0 };
        }
        self.sent += 1;
        self.sent <= ANSWERS_PER_SECOND
    }
}

/// Returns the successful results, or an error if all have failed.
fn any_ok<T>(results: impl IntoIterator<Item = io::Result<T>>) -> io::Result<Vec<T>> {
    let mut good = Vec::new();
    let mut last_error = None;
    for result in results {
        match result {
            Ok(value) => good.push(value),
            Err(error) => last_error = Some(error),
        }
    }

    match last_error {
        Some(error) if good.is_empty() => Err(error),
        _ => Ok(good),
    }
}

async fn send(sockets: &[QuerySocket], question: &[u8]) -> io::Result<()> {
    let sends = sockets.iter().map(|query| query.socket.send_to(question, query.group));
    any_ok(join_all(sends).await)?;
    Ok(())
}

/// Receives the next datagram from any of the sockets.
async fn receive<'a>(sockets: &[QuerySocket], buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    loop {
        let readable = sockets.iter().map(|query| Box::pin(query.socket.readable()));
        let (ready, at, _) = select_all(readable).await;
        match ready.and_then(|()| sockets[at].socket.try_recv(buffer)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock || concerns_one_datagram(&error) => {}
            result => return result.map(|n| &buffer[..n]),
        }
    }
}

/// The search for other members of the cluster.
struct Search {
    serf: Serf,
    service: Arc<Service>,
    replay: bool,
    reports: Reports,
}

impl Search {
    /// Sends questions, each from new sockets, until this node leaves the cluster.
    async fn run(self, open: impl Fn() -> io::Result<Vec<QuerySocket>>) {
        let mut pauses = Backoff::new(LISTEN_TIME, POLL_INTERVAL);
        while self.serf.state() == NodeState::Alive {
            let next = Instant::now() + pauses.next_pause();
            let error = self.search(&open).await.err().map(|error| os_error(&error));
            if let Some(error) = &error {
                log::error!(target: "agent.mdns", "Failed to poll for new hosts: {error}");
            }
            self.reports.set(Source::Multicast, error.map(|error| Fault::MulticastFailing { error }));
            sleep_until(next).await;
        }
    }

    /// Sends one question, and joins the members found.
    async fn search(&self, open: &impl Fn() -> io::Result<Vec<QuerySocket>>) -> io::Result<()> {
        let sockets = open()?;
        send(&sockets, &self.service.query()).await?;

        let end = Instant::now() + LISTEN_TIME;
        let mut buffer = vec![0; DATAGRAM_MAX];
        let mut addresses = Vec::new();
        // The addresses before the position `joined` have been joined. The others are joined at `join_at`.
        let mut joined = 0;
        let mut join_at = end;
        let mut follow_ups = 0;

        for _ in 0..ANSWERS_READ_MAX {
            if Instant::now() >= end {
                break;
            }
            let Ok(answer) = timeout_at(join_at, receive(&sockets, &mut buffer)).await else {
                self.join(&addresses[joined..]).await;
                joined = addresses.len();
                join_at = end;
                continue;
            };
            // Any host can send answers without a pause. The node runs between two of them.
            tokio::task::yield_now().await;

            let found = self.service.members(answer?).unwrap_or_default();
            for address in found.addresses {
                if addresses.len() < FOUND_MAX && !addresses.contains(&address) {
                    addresses.push(address);
                    join_at = end.min(Instant::now() + QUIET_TIME);
                }
            }
            for question in found.follow_ups.iter().take(FOLLOW_UPS_MAX - follow_ups) {
                follow_ups += 1;
                // An error does no harm: another answer may have the address, and the next search asks again.
                let _ = send(&sockets, question).await;
            }
        }

        self.join(&addresses[joined..]).await;
        Ok(())
    }

    /// Joins the nodes that are not members yet. A node that does not answer is tried again when it is found again.
    async fn join(&self, found: &[SocketAddr]) {
        let members = self.serf.members();
        let present =
            members.iter().filter(|member| matches!(member.status, Status::Alive | Status::Leaving));
        let is_new = |address: &&SocketAddr| {
            !present.clone().any(|member| member.addr.socket_addr() == Some(**address))
        };
        let new: Vec<String> = found.iter().filter(is_new).map(SocketAddr::to_string).collect();
        if new.is_empty() {
            return;
        }

        match join(&self.serf, &new, self.replay).await {
            Ok(joined) => log::info!(target: "agent.mdns", "Joined {} hosts", joined.contacted.len()),
            Err(error) => {
                let error = on_one_line(&error);
                log::error!(target: "agent.mdns", "Failed to join: {error}");
                self.reports.set_for(2 * POLL_INTERVAL, Source::Join, Some(Fault::JoinFailing { error }));
            }
        }
    }
}
