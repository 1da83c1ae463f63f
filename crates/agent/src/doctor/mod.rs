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
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serfdom::Status;
use serfdom_client::message::{DoctorResponse, Finding};
use serfdom_proto::swim::Address;
use serfdom_proto::wire::Malformed;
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
/// Minimum time that a probe waits. TCP repeats a lost handshake after one second.
const TIMEOUT_MIN: Duration = Duration::from_millis(1500);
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

/// What the examination knows about the local node.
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
    join_addresses: Vec<String>,
    /// The addresses of the other live members by name.
    members: BTreeMap<Vec<u8>, SocketAddr>,
}

/// Examines one address, or the join addresses of the configuration if it is empty.
pub async fn examine_without_agent(config: &Config, address: &str) -> DoctorResponse {
    let mut doctor = Doctor::new(config);
    // HashiCorp's agent may run with this configuration.
    doctor.is_running = doctor.prober.tcp_ping(config.node.bind, &doctor.local.name).await.is_ok();
    doctor.examine(address, Vec::new()).await
}

/// Examines one address, or the members if it is empty. Also reports recent faults of the local node.
pub(crate) async fn examine(service: &Service, address: &str) -> DoctorResponse {
    // The lock allows one run at a time, which limits the number of sockets.
    let configured = service.doctor.lock().await;
    let (mut doctor, serf) = (configured.clone(), &service.serf);
    doctor.prober.keys = serf.keys().local();
    doctor.port = serf.local_addr().port();
    doctor.local = Node::new(serf.name().as_bytes(), serf.advertise_addr()).unwrap_or(doctor.local);
    let members = serf.members();
    let [live, failed] = [Status::Alive, Status::Failed].map(|status| {
        let others = members.iter().filter(|member| member.status == status && member.name != *serf.name());
        others.filter_map(|member| Node::new(member.name.as_bytes(), &member.addr)).collect::<Vec<_>>()
    });
    doctor.members = live.iter().map(|node| (node.name.clone(), node.address)).collect();
    let skipped = live.len().saturating_sub(PEERS_MAX) + failed.len().saturating_sub(PEERS_MAX);
    let mut report = doctor.examine(address, [sample(live), sample(failed)].concat()).await;
    if address.is_empty() {
        report.skipped += skipped as u64;
    }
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
    pub(crate) fn new(config: &Config) -> Self {
        let (node, gossip) = (&config.node, &config.node.gossip);
        let (ip, port) = (node.bind.ip(), node.bind.port());
        let address = (node.advertise.unwrap_or(ip), node.advertise_port.unwrap_or(port)).into();
        Self {
            prober: Prober {
                bind: ip,
                label: node.label.clone(),
                keys: node.keys.clone(),
                verify_incoming: gossip.verify_incoming,
                verify_outgoing: gossip.verify_outgoing,
                timeout: gossip.probe_timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX),
            },
            local: Node { name: node.node_name.as_bytes().to_vec(), address },
            port,
            is_running: true,
            packet_size: gossip.packet_size,
            join_addresses: [&config.settings.start_join[..], &config.settings.retry_join].concat(),
            members: BTreeMap::new(),
        }
    }

    async fn examine(&self, address: &str, members: Vec<Node>) -> DoctorResponse {
        let (addresses, mut peers) = match address {
            "" if self.members.is_empty() => (self.join_addresses.clone(), members),
            "" => (Vec::new(), members),
            address => (vec![address.to_owned()], Vec::new()),
        };
        let skipped = addresses.len().saturating_sub(PEERS_MAX) as u64;
        let mut findings = Vec::new();
        for found in join_all(addresses.into_iter().take(PEERS_MAX).map(|text| self.resolve(text))).await {
            match found {
                Ok(peer) if peers.iter().any(|known| known.address == peer.address) => {}
                // All nodes may have the same join addresses, their own among them.
                Ok(peer) if address.is_empty() && self.is_local(peer.address) => {}
                Ok(peer) => peers.push(peer),
                Err(finding) => findings.push(finding),
            }
        }
        let results = join_all(peers.iter().map(|peer| self.examine_peer(peer))).await;
        let mut lists = 0;
        for (peer, result) in peers.iter().zip(results) {
            let faults = match result {
                Err(fault) => vec![fault],
                Ok(faults) if lists == LISTS_MAX => faults,
                Ok(faults) => {
                    lists += 1;
                    [faults, self.examine_member_list(peer).await].concat()
                }
            };
            findings.extend(faults.iter().map(|fault| peer.finding(fault)));
        }
        findings.sort_by(|a, b| (&a.node, &a.address).cmp(&(&b.node, &b.address)));
        DoctorResponse { examined: peers.len() as u64, findings, skipped }
    }

    /// Finds the peer for the name of a live member, or for `[NAME/]HOST[:PORT]`.
    async fn resolve(&self, text: String) -> Result<Node, Finding> {
        if let Some(&address) = self.members.get(text.as_bytes()) {
            return Ok(Node { name: text.into(), address });
        }
        let (host, port) = (text.rsplit('/').next().unwrap_or_default().to_owned(), self.port);
        let found = spawn_blocking(move || resolve(&host, Some(port), HostNames::Resolve)).await;
        let found =
            found.map_err(|error| error.to_string()).and_then(|it| it.map_err(|error| error.to_string()));
        let address = found.map_err(|error| Fault::InvalidAddress(error).finding(b"", &text))?;
        let member = self.members.iter().find(|(_, known)| **known == address);
        Ok(Node { name: member.map(|(name, _)| name.clone()).unwrap_or_default(), address })
    }

    /// Whether the local node advertises this address, or would do so after its start.
    fn is_local(&self, address: SocketAddr) -> bool {
        let own = self.local.address;
        let is_on_this_machine = || std::net::UdpSocket::bind((address.ip(), 0)).is_ok();
        address == own || own.ip().is_unspecified() && own.port() == address.port() && is_on_this_machine()
    }

    /// Returns the faults of a peer that answers over TCP, or the reason why it does not.
    async fn examine_peer(&self, peer: &Node) -> Result<Vec<Fault>, Fault> {
        let (prober, to) = (&self.prober, peer.address);
        let (tcp, has_udp) = tokio::join!(prober.tcp_ping(to, &peer.name), prober.udp_ping(to, 0));
        match tcp {
            Err(failure) => Err(self.explain(peer, failure, has_udp).await),
            // Further probes would time out, and report faults of the network that do not exist.
            Ok(time) if time >= SLOW => Err(Fault::PeerSlow(time)),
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
                Fault::OtherNodeAnswers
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
            TcpFailure::Unreadable(Malformed::NoKeyFits) => Fault::KeysDiffer,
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
        let (limit, way_back) =
            tokio::join!(self.prober.size_limit(peer.address, full), self.examine_way_back(peer));
        limit.map(|limit| Fault::SizeLimit { full, limit }).into_iter().chain(way_back).collect()
    }

    /// Checks that a peer reaches the local node at its advertised address.
    async fn examine_way_back(&self, peer: &Node) -> Option<Fault> {
        let (prober, to, advertised) = (&self.prober, peer.address, self.local.address);
        // Only a member is asked to ping this node. HashiCorp's agent adds its gossip to that ping, which would
        // merge two clusters.
        let is_member = !peer.name.is_empty();
        if is_member && prober.indirect_ping(to, &self.local).await {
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
    async fn examine_member_list(&self, peer: &Node) -> Vec<Fault> {
        let theirs = self.prober.members(peer.address).await;
        let duplicates = theirs.iter().filter_map(|node| {
            let here = if node.name == self.local.name {
                Some(self.local.address).filter(|_| !self.is_local(node.address))
            } else {
                self.members.get(&node.name).copied().filter(|here| *here != node.address)
            };
            Some(Fault::DuplicateName { here: here?, name: logged_name(&node.name), there: node.address })
        });
        let mut faults: Vec<_> = duplicates.take(PEERS_MAX).collect();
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
        faults
    }
}
