//! `serf doctor`: probes peers, and names the faults that keep nodes from forming a cluster. A running agent uses its
//! current keys and members. [`examine_without_agent`] uses a configuration, for an agent that does not start.

pub mod original;
mod probe;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind::ConnectionRefused;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use serfdom::internal::is_own_address;
use serfdom::{Address, Peer, Serf, Status};
use serfdom_client::message::{DoctorResponse, Finding};
use serfdom_client::remote::problems::Problem;
use serfdom_config::address::resolve;
use serfdom_config::resolver::{OwnName, is_forwarding, is_machines_agent};
use serfdom_config::seeds::JoinList;
use serfdom_config::{Config, HostNames};
use serfdom_discovery::locality::SITE_TAG;
use serfdom_discovery::problems::probes::Fault;
use serfdom_proto::swim::seed_alias;
use serfdom_proto::wire::Malformed::{EncryptionNotConfigured, EncryptionRequired, NoMatchingKey};
use serfdom_support::text::logged_name;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use self::probe::TcpFailure::{Closed, Connect, Silent, Unreadable};
use self::probe::{Prober, TcpFailure};

/// Maximum number of live members, of failed members and of addresses in one run. All are probed at the same time.
const PEERS_MAX: usize = 32;
/// Number of peers whose member lists are compared with the local one. A list can have megabytes.
const LISTS_MAX: usize = 3;
/// A peer that needs this long for a ping is overloaded. It is the probe timeout of the profile `lan`.
const SLOW: Duration = Duration::from_millis(500);

/// A node at an address. The name is empty for a peer that is not a member.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Node {
    name: Vec<u8>,
    address: SocketAddr,
}

impl Node {
    fn new(name: &[u8], address: &Address) -> Option<Self> {
        Some(Self { name: name.to_vec(), address: address.socket_addr()? })
    }
}

/// The settings and members of the local node.
#[derive(Clone)]
pub(crate) struct Doctor {
    prober: Prober,
    /// The name and the advertised address. Without an agent, the address may be the wildcard.
    local: Node,
    /// Whether the local node answers pings.
    is_running: bool,
    /// Empty without such a file.
    keyring_file: String,
    /// Whether the node enforces roles, so that no key should be copied by hand.
    is_invited: bool,
    /// `None` unless the machine's resolver could be set up to ask this node.
    own_name: Option<OwnName>,
    start_join: Vec<String>,
    /// A reload changes these.
    retry_join: watch::Receiver<JoinList>,
    /// The other live members by name.
    members: BTreeMap<Vec<u8>, Node>,
    failed: Vec<Node>,
    /// The names of the members of lost sites. They are probed only on request.
    lost: BTreeSet<Vec<u8>>,
    /// The local node, if it runs in this process.
    serf: Option<Serf>,
}

/// Examines one address. If it is empty, examines the members of the node that runs with this configuration, or
/// else its join addresses.
pub async fn examine_without_agent(config: &Config, address: &str) -> DoctorResponse {
    let mut doctor = Doctor::new(config, watch::channel(JoinList::new(&config.settings.retry_join)).1);
    let mut own = config.node.bind;
    if own.ip().is_unspecified() {
        own.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    // HashiCorp's agent may run with this configuration.
    doctor.is_running = doctor.prober.answers(own, &doctor.local.name).await;
    if doctor.is_running {
        doctor.set_members(doctor.prober.members(own).await);
    }
    doctor.examine(address).await
}

/// Whether the node at this address has the entry in its join list. The question makes neither node join the other.
pub async fn has_seed(serf: &Serf, address: &Address, entry: &str) -> bool {
    let Some(address) = address.socket_addr() else { return false };
    let mut gossip = serf.inspect(|node, _| node.config().gossip.clone());
    gossip.keys = serf.keys().local();

    Prober { bind: serf.local_addr(), gossip }.answers(address, seed_alias(entry).as_bytes()).await
}

/// Probes one address, or the members if it is empty.
pub(crate) async fn examine(configured: &Doctor, serf: &Serf, address: &str) -> DoctorResponse {
    // Without an address every probe fails, and would blame a healthy peer.
    if serf.lost_address().is_some() {
        return DoctorResponse::default();
    }

    let (members, lost_sites) = (serf.members(), serf.lost_sites());
    let [live, failed] = [Status::Alive, Status::Failed].map(|status| {
        let members = members.iter().filter(|member| member.status == status);
        members.filter_map(|member| Node::new(member.name.as_bytes(), &member.addr)).collect()
    });
    let lost = members
        .iter()
        .filter(|it| it.tag(SITE_TAG).is_some_and(|site| lost_sites.contains(&site.to_ascii_lowercase())));
    let lost = lost.map(|member| member.name.as_bytes().to_vec()).collect();

    let mut doctor = Doctor { failed, lost, serf: Some(serf.clone()), ..configured.clone() };
    doctor.prober.bind = serf.local_addr();
    doctor.prober.gossip.keys = serf.keys().local();
    doctor.set_members(live);
    let mut report = doctor.examine(address).await;
    if !address.is_empty() {
        return report;
    }

    let own_fault = if serf.stats().gauges.awaits_state {
        // Any fault of a peer explains it better.
        (report.findings.is_empty() && !doctor.members.is_empty()).then_some(Fault::AwaitsState)
    } else {
        doctor.examine_names().await
    };
    report.findings.extend(own_fault.map(|fault| finding(&fault, &doctor.local.name, doctor.local.address)));
    report
}

fn finding(fault: &Fault, node: &[u8], address: impl ToString) -> Finding {
    Finding { node: node.into(), ..Problem::from(fault.problem().at("", address)).finding() }
}

/// Chooses at most [`PEERS_MAX`] nodes at random, so that repeated runs cover a large cluster.
fn sample<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> impl Iterator<Item = &'a Node> {
    let (mut nodes, random) = (Vec::from_iter(nodes), RandomState::new());
    nodes.sort_by_cached_key(|node| random.hash_one(node));
    nodes.into_iter().take(PEERS_MAX)
}

impl Doctor {
    pub(crate) fn new(config: &Config, retry_join: watch::Receiver<JoinList>) -> Self {
        let serfdom::Config { bind, advertise, advertise_port, .. } = config.node;
        let (ip, port) = (bind.ip(), bind.port());
        let address = (advertise.unwrap_or(ip), advertise_port.unwrap_or(port)).into();
        let prober = Prober { bind, gossip: config.node.gossip.clone() };
        let local = Node { name: prober.gossip.name.as_bytes().to_vec(), address };
        Self {
            prober,
            local,
            is_running: true,
            keyring_file: config.settings.keyring_file.clone(),
            is_invited: config.node.credential.is_some() && !config.node.trust_audit,
            own_name: is_machines_agent(config).then(|| OwnName::of(config)),
            start_join: config.settings.start_join.clone(),
            retry_join,
            members: BTreeMap::new(),
            failed: Vec::new(),
            lost: BTreeSet::new(),
            serf: None,
        }
    }

    /// Takes the live members, among them the local node with its advertised address.
    fn set_members(&mut self, live: Vec<Node>) {
        self.members = live.into_iter().map(|node| (node.name.clone(), node)).collect();
        self.local = self.members.remove(&self.local.name).unwrap_or_else(|| self.local.clone());
    }

    /// A node that has a seed of this one as its own seed too, but isn't a member. The next look at the seeds would join it.
    pub(crate) async fn unjoined_seed(&self, serf: &Serf) -> Option<SocketAddr> {
        let list = self.retry_join.borrow().clone();
        let find = async |entry: &String| {
            let address = self.resolve(entry).await.ok()?.address;
            let is_member = serf.members().iter().any(|member| member.addr.socket_addr() == Some(address));
            (!is_member && has_seed(serf, &address.into(), entry).await).then_some(address)
        };
        join_all(list.addresses().iter().take(PEERS_MAX).map(find)).await.into_iter().flatten().next()
    }

    fn member_at(&self, address: SocketAddr) -> Option<&Node> {
        self.members.values().find(|member| member.address == address)
    }

    async fn examine(&self, address: &str) -> DoctorResponse {
        let (mut peers, mut skipped) = (Vec::<Node>::new(), 0);
        let list = if address.is_empty() {
            self.retry_join.borrow().clone()
        } else {
            JoinList::new(&[address.into()])
        };
        let is_needed = !address.is_empty() || self.members.is_empty();
        let (mut addresses, mut findings) = sources::addresses(&list, is_needed).await;
        if address.is_empty() {
            let joins = [&self.start_join[..], &addresses].concat();
            addresses = if self.members.is_empty() || self.awaits_peers() { joins } else { Vec::new() };
            peers = self.sample_members();
            skipped = (self.members.len() + self.failed.len() - peers.len()) as u64;
        }
        skipped += addresses.len().saturating_sub(PEERS_MAX) as u64;
        // All nodes may have the same join addresses, their own among them.
        let is_own_join = |to| address.is_empty() && (self.is_advertised(to) || self.is_bound(to));
        for found in join_all(addresses.iter().take(PEERS_MAX).map(|text| self.resolve(text))).await {
            match found {
                Ok(peer) if is_own_join(peer.address) => {}
                Ok(peer) if peers.iter().any(|known| known.address == peer.address) => {}
                Ok(peer) => peers.push(peer),
                Err(finding) => findings.push(finding),
            }
        }
        let results = join_all(peers.iter().map(|peer| self.examine_peer(peer))).await;
        let mut lists = 0;
        for (peer, result) in peers.iter().zip(results) {
            let has_list = result.is_ok() && !self.is_bound(peer.address);
            let has_answered = result.is_ok();
            let mut faults = result.unwrap_or_else(|fault| vec![fault]);
            if has_list && lists < LISTS_MAX {
                lists += 1;
                self.examine_member_list(peer, &mut faults).await;
            }
            if has_answered && self.is_still_failed(peer) {
                faults.push(Fault::FailedButAnswers);
            }
            findings.extend(faults.iter().map(|fault| finding(fault, &peer.name, peer.address)));
        }
        findings.sort_by(|a, b| (&a.node, &a.address).cmp(&(&b.node, &b.address)));
        DoctorResponse { examined: peers.len() as u64, findings, skipped }
    }

    /// Whether programs still find the names that `serf setup -dns` has given them.
    async fn examine_names(&self) -> Option<Fault> {
        let name = self.own_name.as_ref().filter(|_| is_forwarding())?;
        let resolves = name.resolves_to(self.local.address.ip()).await;
        (!resolves).then(|| Fault::NamesUnresolved { name: name.to_string() })
    }

    /// Whether the node waits for silent members or seeds. Its members may then be only a part of the cluster, such as
    /// those that have missed a key rotation.
    fn awaits_peers(&self) -> bool {
        let status = self.serf.as_ref().map(|serf| serf.values().status());
        status.is_some_and(|status| !status.is_confirmed && !status.awaited.is_empty())
    }

    /// Chooses the live and the failed members to probe. Those of a lost site would only time out.
    fn sample_members(&self) -> Vec<Node> {
        let live = self.members.values().filter(|node| !self.lost.contains(&node.name));
        let failed = self.failed.iter().filter(|node| !self.lost.contains(&node.name));
        sample(live).chain(sample(failed)).cloned().collect()
    }

    /// Whether a member was failed at the start of the run, and has not returned during it.
    fn is_still_failed(&self, peer: &Node) -> bool {
        let member = self.serf.as_ref().and_then(|serf| serf.member(&peer.name[..]));
        self.failed.contains(peer) && member.is_some_and(|member| member.status == Status::Failed)
    }

    /// Finds the peer for the name of a member, or for `[NAME/]HOST[:PORT]`.
    async fn resolve(&self, text: &str) -> Result<Node, Finding> {
        let mut known = self.members.values().chain(&self.failed).chain([&self.local]);
        if let Some(member) = known.find(|member| member.name == text.as_bytes()) {
            return Ok(member.clone());
        }
        let (host, port) = (text.rsplit('/').next().unwrap_or_default().to_owned(), self.prober.bind.port());
        let found = spawn_blocking(move || resolve(&host, Some(port), HostNames::Resolve)).await;
        let found = found.map_or_else(|panic| Err(panic.to_string()), |it| it.map_err(|e| e.to_string()));
        let address = found.map_err(|error| finding(&Fault::InvalidAddress { error }, b"", text))?;
        Ok(self.member_at(address).cloned().unwrap_or(Node { name: Vec::new(), address }))
    }

    /// Whether the local node advertises this address, or would do so after its start.
    fn is_advertised(&self, address: SocketAddr) -> bool {
        address == self.local.address || self.local.address.ip().is_unspecified() && self.is_bound(address)
    }

    /// Whether the local node listens on this address.
    fn is_bound(&self, address: SocketAddr) -> bool {
        let (bind, ip) = (self.prober.bind, address.ip());
        address.port() == bind.port()
            && (bind.ip() == ip || bind.ip().is_unspecified() && is_own_address(address))
    }

    /// Whether a live member answers a ping from the gossip socket. A firewall may allow that, and still drop
    /// the answers to probes, which use temporary ports.
    async fn has_gossip_with(&self, node: &Node) -> bool {
        let Some(serf) = &self.serf else { return false };
        let ping = || serf.ping(Peer { addr: node.address.into(), name: Some(node.name[..].into()) });
        self.members.contains_key(&node.name) && (ping().await.is_ok() || ping().await.is_ok())
    }

    /// Returns the faults of a peer that answers over TCP, or the reason why it does not.
    async fn examine_peer(&self, peer: &Node) -> Result<Vec<Fault>, Fault> {
        let (prober, to) = (&self.prober, peer.address);
        let faults = match tokio::join!(prober.tcp_ping(to, &peer.name), prober.udp_ping(to, 0)) {
            (Err(failure), has_udp) => return Err(self.explain(peer, failure, has_udp).await),
            // Further probes would time out, and report faults of the network that do not exist.
            (Ok(time), _) if time >= SLOW => return Err(Fault::PeerSlow { time }),
            (_, has_udp) if self.is_bound(to) || !has_udp && self.has_gossip_with(peer).await => Vec::new(),
            (_, false) => vec![Fault::UdpBlocked],
            (_, true) => {
                let (size, return_path) = tokio::join!(prober.size_fault(to), self.examine_return_path(peer));
                size.into_iter().chain(return_path).collect()
            }
        };
        // All these faults follow from silence, which has another cause if the peer has stalled since.
        let is_certain = faults.is_empty() || prober.tcp_ping(to, b"").await.is_ok_and(|time| time < SLOW);
        is_certain.then_some(faults).ok_or(Fault::PeerSilent)
    }

    /// Finds the reason for a failed TCP ping.
    async fn explain(&self, peer: &Node, failure: TcpFailure, has_udp: bool) -> Fault {
        let (prober, to, ip) = (&self.prober, peer.address, self.prober.bind.ip());
        let (mut no_label, mut no_keys) = (prober.clone(), prober.clone());
        no_label.gossip.label.clear();
        no_keys.gossip.keys.clear();
        match failure {
            Closed if !peer.name.is_empty() && prober.answers(to, b"").await => {
                let is_replaced = self.failed.contains(peer) && self.member_at(to).is_some();
                if is_replaced { Fault::Replaced } else { Fault::OtherNodeAnswers }
            }
            Connect(_) | Closed if has_udp => Fault::TcpBlocked,
            Connect(error) if error.kind() == ConnectionRefused => Fault::Refused,
            Connect(_) if ip.is_loopback() && !to.ip().is_loopback() => Fault::BoundToLoopback { ip },
            Connect(_) => Fault::Unreachable,
            Closed | Silent if peer.name.is_empty() && prober.is_rpc_port(to).await => Fault::RpcPort,
            Silent => Fault::PeerSilent,
            // The label is part of the encryption, so this comes before the keys.
            _ if !prober.gossip.label.is_empty() && no_label.answers(to, b"").await => Fault::PeerHasNoLabel,
            Closed => Fault::LabelsDiffer,
            Unreadable(EncryptionNotConfigured) => Fault::LocalNodeHasNoKey,
            Unreadable(NoMatchingKey) if self.is_invited => Fault::KeyNotFetched,
            Unreadable(NoMatchingKey) if !Path::new(&self.keyring_file).exists() => Fault::KeysDiffer,
            Unreadable(NoMatchingKey) => Fault::KeyringsDiffer { file: self.keyring_file.clone() },
            Unreadable(EncryptionRequired) if no_keys.answers(to, b"").await => Fault::PeerHasNoKey,
            Unreadable(_) => Fault::OtherProgram,
        }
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
        let (source, port) = (prober.source_ip(to).await?, prober.bind.port());
        let is_behind_nat = prober.is_behind_nat(to, source);
        if advertised == (source, port).into() || advertised.ip().is_unspecified() {
            let blocked = is_member.then_some(Fault::InboundUdpBlocked { port });
            return if is_behind_nat.await { Some(Fault::BehindNat) } else { blocked };
        }
        // Behind NAT, a node often cannot reach its own outer address, although its peers can.
        let is_unreachable = is_member
            || advertised.ip().is_loopback() && !to.ip().is_loopback()
            || self.is_running && !prober.answers(advertised, &self.local.name).await && !is_behind_nat.await;
        is_unreachable.then_some(Fault::LocalAdvertisesUnreachable { advertised })
    }

    /// Compares the member list of a peer with the local one, and checks the address that the peer advertises.
    async fn examine_member_list(&self, peer: &Node, faults: &mut Vec<Fault>) {
        let (prober, theirs) = (&self.prober, self.prober.members(peer.address).await);
        let duplicates = theirs.iter().filter_map(|&Node { ref name, address: there }| {
            if *name == self.local.name {
                return (!self.is_advertised(there)).then_some(Fault::LocalNameTaken { there });
            }
            let here = self.members.get(name)?.address;
            (here != there).then(|| Fault::DuplicateName { name: logged_name(name), here, there })
        });
        faults.extend(duplicates.take(PEERS_MAX));
        let is_listed = theirs.is_empty() || theirs.iter().any(|node| node.name == self.local.name);
        // Any other fault explains it better.
        if !is_listed && faults.is_empty() && self.members.contains_key(&peer.name) {
            faults.push(Fault::NotListed);
        }
        if theirs.iter().all(|node| node.address != peer.address) {
            // The list does not say which member the peer is, but the peer answers only pings for its own name.
            let is_peer = async |node: Node| prober.answers(peer.address, &node.name).await.then_some(node);
            let found = join_all(sample(&theirs).cloned().map(is_peer)).await;
            if let Some(node) = found.iter().flatten().next()
                && !prober.answers(node.address, &node.name).await
            {
                faults.push(Fault::PeerAdvertisesUnreachable { advertised: node.address });
            }
        }
    }
}
