//! Discovery of cluster members by the name of the cluster, through multicast DNS (RFC 6762). An agent
//! answers questions for its cluster, sends such questions at intervals, and joins the members that it finds.
//!
//! Any host in the network can send questions and answers, so the number of both is limited. A node with an
//! encryption key does not join nodes that have none.

mod service;
mod socket;
#[cfg(test)]
mod tests;

use std::io;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use serfdom::{NodeState, Serf, Status};
use tokio::net::UdpSocket;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::service::Service;
pub(crate) use self::service::service_name;
use crate::config::Config;
use crate::config::interface::{self, Interface};
use crate::join::{join, on_one_line};
use crate::logging::log_limiter::LogLimiter;
use crate::platform::concerns_one_datagram;
use crate::text::os_error;

/// Maximum number of members taken from all answers to one question. One contact is enough, and joining many
/// takes time.
const FOUND_MAX: usize = 64;
/// Maximum number of answers read per question. It allows several from each member of a large cluster.
const ANSWERS_READ_MAX: usize = 1024;
/// Maximum number of follow-up questions, for members whose address is missing in an answer.
const FOLLOW_UPS_MAX: usize = 16;
/// Maximum number of answers that a socket sends per second. A cluster of 100 nodes of HashiCorp's Serf that
/// start at once needs fewer.
const ANSWERS_PER_SECOND: u32 = 128;
/// Maximum size of an mDNS message, in bytes. Members send small messages. The limit also bounds the work for a
/// hostile message.
const DATAGRAM_MAX: usize = 1500;
/// Pause after a socket has failed.
const SOCKET_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The intervals of the search.
#[derive(Clone, Copy, Debug)]
struct Intervals {
    /// Time between two questions for the cluster. The first questions follow faster, because a question may
    /// be lost.
    poll: Duration,
    /// How long to wait for answers to a question.
    listen: Duration,
    /// After this time without a new member, the members found so far are joined together.
    quiet: Duration,
}

/// The intervals of HashiCorp's Serf, which however sends its first questions no faster than later ones.
const INTERVALS: Intervals = Intervals {
    poll: Duration::from_secs(60),
    listen: Duration::from_secs(1),
    quiet: Duration::from_millis(100),
};

/// Starts discovery, if the configuration names a cluster to discover. The error is the text for the operator.
pub(crate) fn start(serf: &Serf, config: &Config) -> Result<(), String> {
    let settings = &config.settings;
    let cluster = &settings.discover;
    if cluster.is_empty() {
        return Ok(());
    }
    let interface = [&settings.mdns_interface, &settings.interface].into_iter().find(|name| !name.is_empty());
    let interface = interface.map(|name| interface::find(name)).transpose()?;
    let address = serf.advertise_addr().socket_addr().ok_or("no IP address to advertise")?;
    let host = gethostname::gethostname();
    let service = Service::new(cluster, &serf.name().to_string(), &host.to_string_lossy(), address)
        .ok_or_else(|| {
            format!("cluster name '{cluster}' does not fit into a DNS name: use at most 57 bytes")
        })?;
    let service = Arc::new(service);
    match &interface {
        Some(it) => log::info!(target: "agent", "Starting mDNS listener on interface {}", it.name),
        None => log::info!(target: "agent", "Starting mDNS listener"),
    }
    match (socket::listen_v4(interface.as_ref()), socket::listen_v6(interface.as_ref())) {
        (Err(v4), Err(v6)) => {
            let (v4, v6) = (os_error(&v4), os_error(&v6));
            return Err(format!(
                "No multicast listeners could be started (IPv4: {v4}; IPv6: {v6})\n    (set a multicast interface \
                 with -mdns-iface or 'mdns.interface', or remove -discover and 'discover')"
            ));
        }
        (v4, v6) => {
            for socket in [v4, v6].into_iter().flatten() {
                tokio::spawn(respond(socket, service.clone()));
            }
        }
    }
    let (v4, v6) = (!settings.mdns_disable_ipv4, !settings.mdns_disable_ipv6);
    let sockets = move || QuerySockets::open(interface.as_ref(), v4, v6);
    let search =
        Search { serf: serf.clone(), service, intervals: INTERVALS, replay: settings.replay_on_join };
    tokio::spawn(search.run(sockets));
    Ok(())
}

/// Answers questions, directly to their senders.
async fn respond(socket: UdpSocket, service: Arc<Service>) {
    let malformed = LogLimiter::new("agent.mdns", log::Level::Debug);
    let mut buffer = vec![0; DATAGRAM_MAX];
    let mut rate_limit = RateLimit::default();
    loop {
        let (n, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) if concerns_one_datagram(&error) => continue,
            Err(error) => {
                log::debug!(target: "agent.mdns", "failed to receive queries: {}", os_error(&error));
                sleep(SOCKET_RETRY_INTERVAL).await;
                continue;
            }
        };
        match service.answer(&buffer[..n]) {
            // A failure does no harm: nodes that get no answer ask again.
            Ok(Some(answer)) if rate_limit.allows(Instant::now()) => {
                drop(socket.send_to(&answer, from).await)
            }
            Ok(_) => {}
            Err(error) => malformed.log(format_args!("message refused: {error} from={from}")),
        }
    }
}

/// Limits the answers per second. Without a limit, questions with a forged sender could turn this node into
/// an amplifier for floods.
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

/// The sockets for one question, each with the multicast group to send to.
struct QuerySockets(Vec<(UdpSocket, SocketAddr)>);

impl QuerySockets {
    /// Opens a socket for IPv4 and one for IPv6. Succeeds if at least one can be opened.
    fn open(interface: Option<&Interface>, v4: bool, v6: bool) -> io::Result<Self> {
        let v4 = v4.then(|| socket::query_socket_v4(interface));
        let v6 = v6.then(|| socket::query_socket_v6(interface));
        any_ok([v4, v6].into_iter().flatten()).map(Self)
    }

    async fn send(&self, question: &[u8]) -> io::Result<()> {
        let sends = self.0.iter().map(|(socket, group)| socket.send_to(question, group));
        any_ok(join_all(sends).await).map(drop)
    }

    /// Receives the next datagram from any of the sockets.
    async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            for (socket, _) in &self.0 {
                match socket.try_recv_from(buffer) {
                    Ok((n, _)) => return Ok(n),
                    Err(error)
                        if error.kind() == io::ErrorKind::WouldBlock || concerns_one_datagram(&error) => {}
                    Err(error) => return Err(error),
                }
            }
            select_all(self.0.iter().map(|(socket, _)| Box::pin(socket.readable()))).await.0?;
        }
    }
}

/// Returns the successful results, or an error if all have failed.
fn any_ok<T>(results: impl IntoIterator<Item = io::Result<T>>) -> io::Result<Vec<T>> {
    let mut error = None;
    let good: Vec<T> = results.into_iter().filter_map(|r| r.map_err(|e| error = Some(e)).ok()).collect();
    match error {
        Some(error) if good.is_empty() => Err(error),
        _ => Ok(good),
    }
}

/// The search for other members of the cluster.
struct Search {
    serf: Serf,
    service: Arc<Service>,
    intervals: Intervals,
    replay: bool,
}

impl Search {
    /// Sends questions until this node leaves the cluster.
    async fn run(self, sockets: impl Fn() -> io::Result<QuerySockets>) {
        let mut pause = self.intervals.listen.min(self.intervals.poll);
        while self.serf.state() == NodeState::Alive {
            let next = Instant::now() + pause;
            pause = (pause * 2).min(self.intervals.poll);
            if let Err(error) = self.search(&sockets).await {
                log::error!(target: "agent.mdns", "Failed to poll for new hosts: {}", os_error(&error));
            }
            sleep_until(next).await;
        }
    }

    /// Sends one question, and joins the members found.
    async fn search(&self, sockets: &impl Fn() -> io::Result<QuerySockets>) -> io::Result<()> {
        let sockets = sockets()?;
        sockets.send(&self.service.query()).await?;
        let mut buffer = vec![0; DATAGRAM_MAX];
        let end = Instant::now() + self.intervals.listen;
        let (mut addresses, mut new_addresses, mut follow_ups) = (Vec::new(), Vec::new(), 0);
        let mut quiet = None;
        let mut answers_read = 0;
        loop {
            let until = quiet.map_or(end, |quiet: Instant| quiet.min(end));
            let received = match timeout_at(until, sockets.receive(&mut buffer)).await {
                Ok(received) if answers_read < ANSWERS_READ_MAX && Instant::now() < end => received,
                pause => {
                    self.join(mem::take(&mut new_addresses)).await;
                    quiet = None;
                    if pause.is_ok() || Instant::now() >= end {
                        return Ok(());
                    }
                    continue;
                }
            };
            answers_read += 1;
            // Any host can send answers without a pause. The node runs between two of them.
            yield_now().await;
            let Ok(found) = self.service.members(&buffer[..received?]) else { continue };
            for address in found.addresses {
                if addresses.len() < FOUND_MAX && !addresses.contains(&address) {
                    addresses.push(address);
                    new_addresses.push(address);
                    quiet = Some(Instant::now() + self.intervals.quiet);
                }
            }
            for question in found.follow_ups {
                if follow_ups < FOLLOW_UPS_MAX {
                    follow_ups += 1;
                    // An error does no harm: another answer may have the address, and the next search asks
                    // again.
                    let _ = sockets.send(&question).await;
                }
            }
        }
    }

    /// Joins the nodes that are not members yet. A node that does not answer is tried again when it is found
    /// again.
    async fn join(&self, found: Vec<SocketAddr>) {
        let members = self.serf.members();
        let is_member = |address: &SocketAddr| {
            let here = |m: &&serfdom::Member| m.addr.socket_addr() == Some(*address);
            members.iter().filter(here).any(|m| matches!(m.status, Status::Alive | Status::Leaving))
        };
        let new: Vec<String> = found.iter().filter(|p| !is_member(p)).map(SocketAddr::to_string).collect();
        if new.is_empty() {
            return;
        }
        match join(&self.serf, &new, self.replay).await {
            Ok(joined) => log::info!(target: "agent.mdns", "Joined {} hosts", joined.contacted.len()),
            Err(error) => log::error!(target: "agent.mdns", "Failed to join: {}", on_one_line(&error)),
        }
    }
}
