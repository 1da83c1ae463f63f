//! `serf doctor`: probes peers, and names the faults that keep nodes from forming a cluster.
//!
//! A running agent examines its peers with its current keys and members. [`examine_without_agent`] does the same
//! from a configuration, for an agent that does not start.

mod fault;
pub(crate) mod history;
mod probe;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serfdom::transport::advertise::interfaces;
use serfdom::{Serf, Status};
use serfdom_client::message::{DoctorResponse, Finding};
use serfdom_proto::swim::{Address, Name, Peer};
use serfdom_proto::wire::Malformed;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use self::fault::Fault;
use self::probe::{Prober, TcpFailure};
use crate::config::address::resolve;
use crate::config::{Config, HostNames};
use crate::rpc::service::Service;
use crate::text::logged_name;

/// Maximum number of peers of each kind in one run: live members, failed members, and addresses. All are probed
/// at the same time.
const PEERS_MAX: usize = 32;
/// Number of peers whose member lists are compared with the local one. A list can have megabytes.
const LISTS_MAX: usize = 3;
/// Minimum time that a probe waits. TCP repeats a lost handshake after one second. Windows reports a
/// refused connection only after two.
const TIMEOUT_MIN: Duration = Duration::from_millis(if cfg!(windows) { 3000 } else { 1500 });
/// Maximum time that a probe waits.
const TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// A peer that needs this long for a ping is overloaded. It is the probe timeout of the profile `lan`.
const SLOW: Duration = Duration::from_millis(500);

/// A node at an address. The name is empty for a peer that is not a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    name: Vec<u8>,
    address: SocketAddr,
}

impl Node {
    fn new(name: &[u8], address: &Address) -> Option<Self> {
        let address = address.socket_addr()?;
        Some(Self { name: name.to_vec(), address: (address.ip().to_canonical(), address.port()).into() })
    }

    fn finding(&self, fault: &Fault) -> Finding {
        fault.finding(&self.name, &self.address.to_string())
    }
}

/// The settings and members of the local node.
#[derive(Clone)]
pub(crate) struct Doctor {
    prober: Prober,
    /// The name and the advertised address. Without an agent, the address may be the wildcard.
    local: Node,
    /// The bound gossip port. It is also the default port of addresses.
    port: u16,
    /// Whether the local node answers pings.
    is_running: bool,
    packet_size: usize,
    start_join: Vec<String>,
    /// A reload changes these.
    retry_join: watch::Receiver<Vec<String>>,
    /// The addresses of the other live members by name.
    members: BTreeMap<Vec<u8>, SocketAddr>,
    failed: Vec<Node>,
    /// The local node, if it runs in this process.
    serf: Option<Serf>,
}

/// Examines one address. If it is empty, examines the members of the node that runs with this configuration, or
/// else its join addresses.
pub async fn examine_without_agent(config: &Config, address: &str) -> DoctorResponse {
    let mut doctor = Doctor::new(config, watch::channel(config.settings.retry_join.clone()).1);
    let mut own = config.node.bind;
    if own.ip().is_unspecified() {
        own.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    // HashiCorp's agent may run with this configuration.
    doctor.is_running = doctor.prober.tcp_ping(own, &doctor.local.name).await.is_ok();
    if doctor.is_running {
        doctor.set_members(doctor.prober.members(own).await);
    }
    doctor.examine(address).await
}

/// Examines one address, or the members if it is empty. Also reports recent faults of the local node.
pub(crate) async fn examine(service: &Service, address: &str) -> DoctorResponse {
    // The lock allows one run at a time, which limits the number of sockets.
    let (configured, serf) = (service.doctor.lock().await, &service.serf);
    let members = serf.members();
    let [live, failed] = [Status::Alive, Status::Failed].map(|status| {
        let members = members.iter().filter(|member| member.status == status);
        members.filter_map(|member| Node::new(member.name.as_bytes(), &member.addr)).collect()
    });
    let mut doctor =
        Doctor { port: serf.local_addr().port(), failed, serf: Some(serf.clone()), ..configured.clone() };
    doctor.prober.keys = serf.keys().local();
    doctor.set_members(live);
    let mut report = doctor.examine(address).await;
    let faults = service.telemetry.fault_history(&serf.stats()).faults(Instant::now());
    report.findings.splice(0..0, faults.iter().map(|fault| doctor.local.finding(fault)));
    report
}

/// Chooses at most [`PEERS_MAX`] nodes at random, so that repeated runs cover a large cluster.
fn sample(mut nodes: Vec<Node>) -> Vec<Node> {
    let random = RandomState::new();
    nodes.sort_by_cached_key(|node| random.hash_one(node));
    nodes.truncate(PEERS_MAX);
    nodes
}

impl Doctor {
    pub(crate) fn new(config: &Config, retry_join: watch::Receiver<Vec<String>>) -> Self {
        let (node, gossip) = (&config.node, &config.node.gossip);
        let (ip, port) = (node.bind.ip(), node.bind.port());
        let address = (node.advertise.unwrap_or(ip), node.advertise_port.unwrap_or(port)).into();
        Self {
            prober: Prober {
                bind: ip,
                label: node.gossip.label.clone(),
                keys: node.gossip.keys.clone(),
                verify_incoming: gossip.verify_incoming,
                verify_outgoing: gossip.verify_outgoing,
                timeout: gossip.probe_timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX),
            },
            local: Node { name: node.gossip.name.as_bytes().to_vec(), address },
            port,
            is_running: true,
            packet_size: gossip.packet_size,
            start_join: config.settings.start_join.clone(),
            retry_join,
            members: BTreeMap::new(),
            failed: Vec::new(),
            serf: None,
        }
    }

    /// Takes the live members, among them the local node with its advertised address.
    fn set_members(&mut self, live: Vec<Node>) {
        self.members = live.into_iter().map(|node| (node.name, node.address)).collect();
        self.local.address = self.members.remove(&self.local.name).unwrap_or(self.local.address);
    }

    fn live(&self) -> impl Iterator<Item = Node> {
        self.members.iter().map(|(name, &address)| Node { name: name.clone(), address })
    }

    async fn examine(&self, address: &str) -> DoctorResponse {
        let addresses = match address {
            "" if self.members.is_empty() => [&self.start_join[..], &self.retry_join.borrow()].concat(),
            "" => Vec::new(),
            address => vec![address.to_owned()],
        };
        let (mut peers, mut skipped) = (Vec::new(), 0);
        if address.is_empty() {
            peers = [self.live().collect(), self.failed.clone()].map(sample).concat();
            let counts = [self.members.len(), self.failed.len(), addresses.len()];
            skipped = counts.iter().map(|count| count.saturating_sub(PEERS_MAX) as u64).sum();
        }
        let mut findings = Vec::new();
        for found in join_all(addresses.into_iter().take(PEERS_MAX).map(|text| self.resolve(text))).await {
            match found {
                Ok(peer) if peers.iter().any(|known| known.address == peer.address) => {}
                // All nodes may have the same join addresses, their own among them.
                Ok(peer)
                    if address.is_empty()
                        && (self.is_advertised(peer.address) || self.is_bound(peer.address)) => {}
                Ok(peer) => peers.push(peer),
                Err(finding) => findings.push(finding),
            }
        }
        let results = join_all(peers.iter().map(|peer| self.examine_peer(peer))).await;
        let mut lists = 0;
        for (peer, result) in peers.iter().zip(results) {
            let faults = match result {
                Err(fault) => vec![fault],
                Ok(faults) if lists == LISTS_MAX || self.is_bound(peer.address) => faults,
                Ok(mut faults) => {
                    lists += 1;
                    self.examine_member_list(peer, &mut faults).await;
                    faults
                }
            };
            findings.extend(faults.iter().map(|fault| peer.finding(fault)));
        }
        findings.sort_by(|a, b| (&a.node, &a.address).cmp(&(&b.node, &b.address)));
        DoctorResponse { examined: peers.len() as u64, findings, skipped }
    }

    /// Finds the peer for the name of a member, or for `[NAME/]HOST[:PORT]`.
    async fn resolve(&self, text: String) -> Result<Node, Finding> {
        let mut known = self.live().chain(self.failed.iter().chain([&self.local]).cloned());
        if let Some(member) = known.find(|member| member.name == text.as_bytes()) {
            return Ok(member);
        }
        let (host, port) = (text.rsplit('/').next().unwrap_or_default().to_owned(), self.port);
        let found = spawn_blocking(move || resolve(&host, Some(port), HostNames::Resolve)).await;
        let found =
            found.map_err(|error| error.to_string()).and_then(|it| it.map_err(|error| error.to_string()));
        let address = found.map_err(|error| Fault::ConversionError(error).finding(b"", &text))?;
        Ok(self.live().find(|member| member.address == address).unwrap_or(Node { name: Vec::new(), address }))
    }

    /// Whether the local node advertises this address, or would do so after its start.
    fn is_advertised(&self, address: SocketAddr) -> bool {
        address == self.local.address || self.local.address.ip().is_unspecified() && self.is_bound(address)
    }

    /// Whether the local node listens on this address.
    fn is_bound(&self, address: SocketAddr) -> bool {
        let (bind, ip) = (self.prober.bind, address.ip());
        let is_own = || ip.is_loopback() || interfaces().is_ok_and(|all| all.iter().any(|it| it.ip == ip));
        address.port() == self.port && (bind == ip || bind.is_unspecified() && is_own())
    }

    /// Whether a live member answers a ping from the gossip socket. A firewall may allow that, and still drop
    /// the answers to probes, which use temporary ports.
    async fn has_gossip_with(&self, member: &Node) -> bool {
        let Some(serf) = self.serf.as_ref().filter(|_| self.members.contains_key(&member.name)) else {
            return false;
        };
        let ping =
            || serf.ping(Peer { addr: member.address.into(), name: Some(Name::from(&member.name[..])) });
        ping().await.is_ok() || ping().await.is_ok()
    }

    /// Returns the faults of a peer that answers over TCP, or the reason why it does not.
    async fn examine_peer(&self, peer: &Node) -> Result<Vec<Fault>, Fault> {
        let (prober, to) = (&self.prober, peer.address);
        let (tcp, has_udp) = tokio::join!(prober.tcp_ping(to, &peer.name), prober.udp_ping(to, 0));
        match tcp {
            Err(failure) => Err(self.explain(peer, failure, has_udp).await),
            // Further probes would time out, and report faults of the network that do not exist.
            Ok(time) if time >= SLOW => Err(Fault::PeerSlow(time)),
            Ok(_) if self.is_bound(to) || !has_udp && self.has_gossip_with(peer).await => Ok(Vec::new()),
            Ok(_) => {
                let faults = if has_udp { self.examine_udp(peer).await } else { vec![Fault::UdpBlocked] };
                // All these faults follow from silence, which has another cause if the peer has stalled since.
                if faults.is_empty() || prober.tcp_ping(to, b"").await.is_ok_and(|time| time < SLOW) {
                    Ok(faults)
                } else {
                    Err(Fault::PeerSilent)
                }
            }
        }
    }

    /// Finds the reason for a failed TCP ping.
    async fn explain(&self, peer: &Node, failure: TcpFailure, has_udp: bool) -> Fault {
        let (prober, to) = (&self.prober, peer.address);
        let answers_without_label = async || {
            !prober.label.is_empty()
                && Prober { label: Vec::new(), ..prober.clone() }.tcp_ping(to, b"").await.is_ok()
        };
        match failure {
            TcpFailure::Closed if !peer.name.is_empty() && prober.tcp_ping(to, b"").await.is_ok() => {
                let is_replaced =
                    self.failed.contains(peer) && self.live().any(|member| member.address == to);
                if is_replaced { Fault::Replaced } else { Fault::OtherNodeAnswers }
            }
            TcpFailure::Connect(_) | TcpFailure::Closed if has_udp => Fault::TcpBlocked,
            TcpFailure::Connect(error) if error.kind() == ErrorKind::ConnectionRefused => Fault::Refused,
            TcpFailure::Connect(_) if prober.bind.is_loopback() && !to.ip().is_loopback() => {
                Fault::BoundToLoopback(prober.bind)
            }
            TcpFailure::Connect(_) => Fault::Unreachable,
            TcpFailure::Closed | TcpFailure::Silent
                if peer.name.is_empty() && prober.is_rpc_port(to).await =>
            {
                Fault::RpcPort
            }
            TcpFailure::Silent => Fault::PeerSilent,
            // The label is part of the encryption, so this comes before the keys.
            _ if answers_without_label().await => Fault::PeerHasNoLabel,
            TcpFailure::Closed => Fault::LabelsDiffer,
            TcpFailure::Unreadable(Malformed::EncryptionNotConfigured) => Fault::LocalNodeHasNoKey,
            TcpFailure::Unreadable(Malformed::NoMatchingKey) => Fault::KeysDiffer,
            TcpFailure::Unreadable(Malformed::EncryptionRequired)
                if Prober { keys: Vec::new(), ..prober.clone() }.tcp_ping(to, b"").await.is_ok() =>
            {
                Fault::PeerHasNoKey
            }
            TcpFailure::Unreadable(_) => Fault::OtherProgram,
        }
    }

    /// Examines both directions of the path to a peer that answers small datagrams.
    async fn examine_udp(&self, peer: &Node) -> Vec<Fault> {
        let full = self.packet_size;
        let (limit, return_path) =
            tokio::join!(self.prober.size_limit(peer.address, full), self.examine_return_path(peer));
        limit.map(|limit| Fault::SizeLimit { full, limit }).into_iter().chain(return_path).collect()
    }

    /// Checks that a peer reaches the local node at its advertised address.
    async fn examine_return_path(&self, peer: &Node) -> Option<Fault> {
        let (prober, to, advertised) = (&self.prober, peer.address, self.local.address);
        // Only a member is asked to ping this node. HashiCorp's agent adds its gossip to that ping, which would
        // merge two clusters.
        let is_member = !peer.name.is_empty();
        if is_member && (prober.indirect_ping(to, &self.local).await || self.has_gossip_with(peer).await) {
            return None;
        }
        let source = SocketAddr::new(prober.source_ip(to).await?, self.port);
        if advertised == source || advertised.ip().is_unspecified() {
            if prober.is_behind_nat(to).await {
                return Some(Fault::BehindNat);
            }
            return is_member.then_some(Fault::InboundUdpBlocked { port: self.port });
        }
        // Behind NAT, a node often cannot reach its own outer address, although its peers can.
        let is_unreachable = is_member
            || advertised.ip().is_loopback() && !to.ip().is_loopback()
            || self.is_running
                && prober.tcp_ping(advertised, &self.local.name).await.is_err()
                && !prober.is_behind_nat(to).await;
        is_unreachable.then_some(Fault::LocalAdvertisesUnreachable(advertised))
    }

    /// Compares the member list of a peer with the local one, and checks the address that the peer advertises.
    async fn examine_member_list(&self, peer: &Node, faults: &mut Vec<Fault>) {
        let theirs = self.prober.members(peer.address).await;
        let duplicates = theirs.iter().filter_map(|node| {
            if node.name == self.local.name {
                return (!self.is_advertised(node.address)).then_some(Fault::LocalNameTaken(node.address));
            }
            let here = self.members.get(&node.name).copied().filter(|here| *here != node.address)?;
            Some(Fault::DuplicateName { here, name: logged_name(&node.name), there: node.address })
        });
        faults.extend(duplicates.take(PEERS_MAX));
        let is_listed = theirs.is_empty() || theirs.iter().any(|node| node.name == self.local.name);
        // Any other fault explains it better.
        if !is_listed && faults.is_empty() && self.members.contains_key(&peer.name) {
            faults.push(Fault::NotListed);
        }
        if theirs.iter().all(|node| node.address != peer.address) {
            // The list does not say which member the peer is, but the peer answers only pings for its own name.
            let is_peer =
                async |node: Node| self.prober.tcp_ping(peer.address, &node.name).await.ok().map(|_| node);
            let found = join_all(sample(theirs).into_iter().map(is_peer)).await.into_iter().flatten().next();
            if let Some(node) = found
                && self.prober.tcp_ping(node.address, &node.name).await.is_err()
            {
                faults.push(Fault::PeerAdvertisesUnreachable(node.address));
            }
        }
    }
}
