//! The nodes, the messages in flight, and the event loop.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use serfdom_proto::serf::{Command, Config, ConfigError, Event, Node, NodeState, Status};
use serfdom_proto::swim::{self, Address, CommandId, Input, Instant, Machine, Name, Output, Peer, Rng};

use crate::digest::Digest;
use crate::hostile::Recorder;
use crate::network::{Link, Network, Traffic};
use crate::queue::Queue;
use crate::testbed::host::{Disk, Firewall, Host, Stall};
use crate::testbed::streams::{End, EndId, StreamItem};

/// Time that a write to the snapshot file takes.
const DISK_WRITE: Duration = Duration::from_millis(2);
/// Maximum number of deadlines of one node at the same simulated time. More are an endless loop in the node.
const SPINS: u32 = 100;

/// Index of a node in the simulation. 0 is the node that was added first.
pub type NodeIndex = usize;

/// A simulated cluster.
///
/// ```
/// let mut sim = serfdom_sim::Sim::new(42);
/// let [a, b] = [0, 1].map(|i| sim.add(serfdom_sim::Sim::lan(i)).unwrap());
/// sim.join(b, a);
/// sim.run(std::time::Duration::from_secs(5));
/// assert_eq!(sim.node(a).unwrap().member_count(), 2);
/// ```
#[derive(Debug)]
pub struct Sim {
    /// The network between the nodes. It may be changed at any time.
    pub network: Network,
    /// The network traffic so far.
    pub traffic: Traffic,
    pub(crate) now: Instant,
    pub(crate) seed: u64,
    pub(crate) rng: Rng,
    pub(crate) queue: Queue<Scheduled>,
    pub(crate) hosts: Vec<Host>,
    /// The configuration of each node, for its next start.
    pub(crate) configs: Vec<Config>,
    pub(crate) by_addr: HashMap<Address, NodeIndex, FixedState>,
    pub(crate) ends: BTreeMap<EndId, End>,
    pub(crate) next_end: EndId,
    pool: Arc<Pool>,
    pub(crate) recorder: Option<Recorder>,
    events: VecDeque<(NodeIndex, Event)>,
    /// The node that last received an input.
    pub(crate) last_recipient: NodeIndex,
    last_sender: Option<NodeIndex>,
    commands: u64,
    pub(crate) digest: Digest,
}

#[derive(Debug)]
pub(crate) enum Scheduled {
    /// A node has a queued message or a deadline.
    Wake(NodeIndex),
    Arrival(Message),
    Retransmission(EndId),
    /// The end of a stall: the node and the number of the stall.
    Resume(NodeIndex, u32),
    /// The end of a write to the snapshot file: the node, and how often it had been started.
    Written(NodeIndex, u32),
}

/// A message in flight.
#[derive(Debug)]
pub(crate) enum Message {
    Datagram { from: NodeIndex, to: NodeIndex, bytes: Vec<u8> },
    Stream { to: EndId, item: StreamItem },
}

/// The identities of the members, stored once for all nodes of a simulation.
#[derive(Debug, Default)]
struct Pool(Mutex<HashSet<Arc<swim::Identity>, FixedState>>);

impl swim::Interner for Pool {
    fn intern(&self, identity: swim::Identity) -> Arc<swim::Identity> {
        let mut identities = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        identities.get_or_insert_with(&identity, |identity| Arc::new(identity.clone())).clone()
    }
}

impl Sim {
    /// Creates a simulation without nodes. The result depends only on the seed and on the calls made.
    pub fn new(seed: u64) -> Self {
        Self {
            network: Network::default(),
            traffic: Traffic::default(),
            now: Instant::from_nanos(1),
            seed,
            rng: random(seed, 0, 0),
            queue: Queue::EMPTY,
            hosts: Vec::new(),
            configs: Vec::new(),
            by_addr: HashMap::default(),
            ends: BTreeMap::new(),
            next_end: 0,
            pool: Arc::default(),
            recorder: None,
            events: VecDeque::new(),
            last_recipient: 0,
            last_sender: None,
            commands: 0,
            digest: Digest(0x243f_6a88_85a3_08d3),
        }
    }

    /// Creates a cluster in which all nodes list each other. They have the configuration `node`, except for the name
    /// and the address. Fails if the configuration is invalid.
    pub fn converged(seed: u64, nodes: usize, node: &Config, link: Link) -> Result<Self, ConfigError> {
        let mut sim = Self::new(seed);
        sim.network.link = link;
        for i in 0..nodes {
            let mut config = node.clone();
            (config.gossip.name, config.gossip.advertise) = identity(i);
            sim.add(config)?;
        }
        sim.introduce_all();
        Ok(sim)
    }

    /// The default configuration of node `i`: the LAN profile, its own address, and a name such as `n0042`.
    pub fn lan(i: NodeIndex) -> Config {
        Self::profiled(i, swim::Config::lan)
    }

    /// [`Sim::lan`] with another profile.
    pub fn profiled(i: NodeIndex, profile: Profile) -> Config {
        let (name, addr) = identity(i);
        Config::new(profile(name, addr))
    }

    /// Adds a node and starts it. Fails without adding it if the configuration is invalid.
    pub fn add(&mut self, mut config: Config) -> Result<NodeIndex, ConfigError> {
        config.gossip.interner = Some(self.pool.clone());
        self.hosts.push(Host::default());
        self.configs.push(config);
        let at = self.hosts.len() - 1;
        self.start(at).inspect_err(|_| drop((self.hosts.pop(), self.configs.pop())))?;
        Ok(at)
    }

    /// Starts a node. A running node is killed first. Only its snapshot file survives, if it has one
    /// ([`Config::snapshot`]). Fails if the configuration is invalid; then the node is down.
    pub fn start(&mut self, at: NodeIndex) -> Result<(), ConfigError> {
        self.kill(at);
        let (host, config) = (&mut self.hosts[at], &mut self.configs[at]);
        host.start_count += 1;
        if let Some(snapshot) = &mut config.snapshot {
            *snapshot = host.disk.read(snapshot.rejoin_after_leave);
        }
        let seed = random(self.seed, at as u64 + 1, host.start_count.into()).seed();
        host.node = Some(Box::new(Node::new(config.clone(), seed, host.clock.local(self.now))?));
        self.by_addr.insert(config.gossip.advertise.clone(), at);
        self.drain(at);
        Ok(())
    }

    /// [`Sim::start`] with a changed configuration, for example with other tags or another address.
    pub fn start_with(&mut self, at: NodeIndex, change: impl FnOnce(&mut Config)) -> Result<(), ConfigError> {
        self.by_addr.remove(&self.addr(at));
        change(&mut self.configs[at]);
        self.start(at)
    }

    /// Kills the process of a node. Its operating system resets the open streams and refuses new ones.
    pub fn kill(&mut self, at: NodeIndex) {
        self.stop(at, false);
    }

    /// Cuts the power of a node's host. Peers receive no reset, and unsynced data of the snapshot file may be lost.
    pub fn power_off(&mut self, at: NodeIndex) {
        self.stop(at, true);
        self.hosts[at].disk.lose_unsynced(self.now, &mut self.rng);
    }

    fn stop(&mut self, at: NodeIndex, powered_off: bool) {
        let host = &mut self.hosts[at];
        (host.node, host.due, host.stall, host.inbox, host.outbox) = Default::default();
        host.powered_off = powered_off;
        self.abort_streams(at);
    }

    /// Deletes the snapshot file of a node. The node must be down.
    pub fn wipe(&mut self, at: NodeIndex) {
        self.hosts[at].disk = Disk::default();
    }

    /// Sets the firewall of a node's host. It stays across restarts.
    pub fn set_firewall(&mut self, at: NodeIndex, firewall: Firewall) {
        self.hosts[at].firewall = firewall;
    }

    /// Whether a firewall rejects new traffic from one node to another.
    pub(crate) fn is_rejected(&self, from: NodeIndex, to: NodeIndex) -> bool {
        self.hosts[from].firewall == Firewall::RejectsAll || self.hosts[to].firewall != Firewall::Open
    }

    /// Stalls a node until [`Sim::resume`] is called.
    pub fn stall(&mut self, at: NodeIndex, how: Stall) {
        if self.is_up(at) {
            self.hosts[at].stall = Some(how);
            self.hosts[at].stalls += 1;
        }
    }

    /// Stalls a node for this time.
    pub fn stall_for(&mut self, at: NodeIndex, how: Stall, time: Duration) {
        self.stall(at, how);
        self.queue.plan(self.now + time, Scheduled::Resume(at, self.hosts[at].stalls));
    }

    /// Ends the stall of a node.
    pub fn resume(&mut self, at: NodeIndex) {
        let Some(how) = self.hosts[at].stall.take() else { return };
        while let Some(output) = self.hosts[at].outbox.pop() {
            self.output(at, output);
        }
        while how == Stall::Blocked && self.expire(at) {}
        self.wake(at);
    }

    /// Sets the time that a node needs for each datagram and each stream event, while others wait. Zero by default.
    pub fn set_handling(&mut self, at: NodeIndex, time: Duration) {
        self.hosts[at].handling = time;
    }

    /// Sets how much faster than simulated time a node's clock runs, in parts per million.
    pub fn set_pace(&mut self, at: NodeIndex, ppm: i32) {
        self.hosts[at].clock.set_pace(self.now, ppm);
        self.hosts[at].planned = None;
        self.schedule_wake(at);
    }

    /// Makes all running nodes list each other, without any messages. Discards the events that the nodes reported.
    pub fn introduce_all(&mut self) {
        let members: Vec<_> = self.nodes().map(|node| node.gossip().local().clone()).collect();
        for at in 0..self.hosts.len() {
            self.with_node(at, |node, now| node.add_members(now, &members));
        }
        self.events.clear();
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// The simulated time since the start.
    pub fn elapsed(&self) -> Duration {
        self.now.since(Instant::ZERO)
    }

    /// Number of nodes, including those that are down.
    pub fn node_count(&self) -> usize {
        self.hosts.len()
    }

    /// A node. `None` while it is down.
    pub fn node(&self, at: NodeIndex) -> Option<&Node> {
        self.hosts[at].node.as_deref()
    }

    /// The nodes that are up.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.hosts.iter().filter_map(|host| host.node.as_deref())
    }

    /// Whether the process of a node exists. A stalled process does.
    pub fn is_up(&self, at: NodeIndex) -> bool {
        self.hosts[at].node.is_some()
    }

    /// Whether a node is up and not stalled.
    pub fn is_responsive(&self, at: NodeIndex) -> bool {
        self.is_up(at) && self.hosts[at].stall.is_none()
    }

    /// Whether a node is up and has not left.
    pub fn is_live(&self, at: NodeIndex) -> bool {
        self.node(at).is_some_and(|node| node.state() == NodeState::Alive)
    }

    /// Whether the snapshot file of a node named other members when the node was last started.
    pub fn remembers_others(&self, at: NodeIndex) -> bool {
        let mut known = self.configs[at].snapshot.iter().flat_map(|snapshot| &snapshot.known);
        known.any(|(name, _)| *name != self.name(at))
    }

    /// A node's name.
    pub fn name(&self, at: NodeIndex) -> Name {
        self.configs[at].gossip.name.clone()
    }

    /// A node's address.
    pub fn addr(&self, at: NodeIndex) -> Address {
        self.configs[at].gossip.advertise.clone()
    }

    /// A node as the target of a join.
    pub fn peer(&self, at: NodeIndex) -> Peer {
        Peer { addr: self.addr(at), name: Some(self.name(at)) }
    }

    /// The status of node `of` in the member list of node `at`. [`Status::None`] if `at` is down or does not list it.
    pub fn status(&self, at: NodeIndex, of: NodeIndex) -> Status {
        let name = self.configs[of].gossip.name.as_bytes();
        self.node(at).and_then(|node| node.member(name)).map_or(Status::None, |member| member.status)
    }

    /// The node `of` in the gossip layer of the node `at`, which also has its incarnation and suspicion.
    pub fn gossip_member(&self, at: NodeIndex, of: NodeIndex) -> Option<&swim::Member> {
        self.node(at)?.gossip().members().get(self.configs[of].gossip.name.as_bytes())
    }

    /// Number of connections, including half-open ones.
    pub fn connections(&self) -> usize {
        self.ends.len() / 2
    }

    /// A hash that is equal for two runs only if the same messages were delivered to the same nodes at the same times.
    pub fn digest(&self) -> u64 {
        self.digest.0 ^ (self.digest.0 >> 31)
    }

    /// Sends a command to a node and returns its ID. The node reports the result in an event with this ID. A node that
    /// is down ignores the command. A frozen node handles it: check [`Sim::is_responsive`] first.
    pub fn command(&mut self, at: NodeIndex, command: impl FnOnce(CommandId) -> Command) -> CommandId {
        self.commands += 1;
        let id = CommandId(self.commands);
        self.digest.word(self.now.as_nanos());
        self.input(at, Input::Command(command(id)));
        id
    }

    /// Makes one node join another.
    pub fn join(&mut self, at: NodeIndex, to: NodeIndex) -> CommandId {
        let peers = vec![self.peer(to)];
        self.command(at, |id| Command::Join { id, peers, ignore_old: false })
    }

    /// Runs until a node reports an event, and returns it. Returns `None` if there is no event up to the time `until`.
    pub fn advance(&mut self, until: Instant) -> Option<(NodeIndex, Event)> {
        while self.events.is_empty() && self.step(until) {}
        self.take_event()
    }

    /// Removes and returns the oldest event that the nodes have reported.
    pub fn take_event(&mut self) -> Option<(NodeIndex, Event)> {
        self.events.pop_front()
    }

    /// Runs for this time and discards the events that the nodes report.
    pub fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.advance(until).is_some() {}
    }

    /// Calls [`Sim::run`] with `step` until `done` returns true. Returns false if it does not within `limit`.
    pub fn until(&mut self, limit: Duration, step: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.now + limit;
        while !done(self) && self.now < deadline {
            self.run(step);
        }
        done(self)
    }

    /// The sender and the recipient, if the last [`Sim::step`] delivered a datagram.
    pub fn last_datagram(&self) -> Option<(NodeIndex, NodeIndex)> {
        Some((self.last_sender?, self.last_recipient))
    }

    /// Processes the next scheduled event. If there is none up to `until`, advances to that time and returns false.
    pub fn step(&mut self, until: Instant) -> bool {
        let Some((time, event)) = self.queue.pop(until) else {
            self.now = self.now.max(until);
            return false;
        };
        self.now = self.now.max(time);
        self.traffic.steps += 1;
        self.last_sender = None;
        match event {
            Scheduled::Wake(at) => {
                self.hosts[at].planned.take_if(|planned| *planned == time);
                self.wake(at);
            }
            Scheduled::Arrival(message) => self.arrive(message),
            Scheduled::Retransmission(end) => self.retransmit(end),
            Scheduled::Resume(at, stall) if self.hosts[at].stalls == stall => self.resume(at),
            Scheduled::Resume(..) => {}
            Scheduled::Written(at, start_count) => {
                let host = &mut self.hosts[at];
                if host.start_count == start_count && !host.powered_off && host.disk.finish_write() {
                    self.input(at, Input::Command(Command::SnapshotWritten { done: true }));
                }
            }
        }
        true
    }

    /// Handles a message that arrives at a host. It waits if the node is stalled or busy.
    fn arrive(&mut self, message: Message) {
        let (at, datagram_len) = match &message {
            Message::Datagram { to, bytes, .. } => (Some(*to), Some(bytes.len())),
            Message::Stream { to, item } => (self.accept_item(*to, item), None),
        };
        let Some(at) = at.filter(|at| self.is_up(*at)) else { return };
        let host = &mut self.hosts[at];
        if host.stall.is_none() && host.inbox.is_empty() && host.busy <= self.now {
            self.deliver(at, message);
        } else if !host.inbox.push(message, datagram_len) {
            self.traffic.dropped += 1;
        }
        self.schedule_wake(at);
    }

    /// Passes a message to a node.
    fn deliver(&mut self, at: NodeIndex, message: Message) {
        self.hosts[at].busy = self.now + self.hosts[at].handling;
        self.digest.word(self.now.as_nanos());
        match message {
            Message::Datagram { from, mut bytes, .. } => {
                self.traffic.delivered += 1;
                self.digest.word((from as u64) << 32 | at as u64);
                self.digest.bytes(&bytes);
                self.last_sender = Some(from);
                self.sample(from, &bytes, false);
                self.input(at, Input::Datagram { from: self.addr(from), bytes: &mut bytes });
                self.hosts[at].recycle(bytes);
            }
            Message::Stream { to, item } => self.deliver_item(to, item),
        }
    }

    /// Passes one input to a node: the next queued message or, if there is none, an expired deadline.
    fn wake(&mut self, at: NodeIndex) {
        let host = &mut self.hosts[at];
        let reads = host.stall.is_none() && host.busy <= self.now;
        if reads && let Some(message) = host.inbox.pop() {
            self.deliver(at, message);
        } else if host.runs() {
            self.expire(at);
        }
        self.schedule_wake(at);
    }

    /// Passes an expired deadline to a node. Returns false if there is none.
    fn expire(&mut self, at: NodeIndex) -> bool {
        let host = &mut self.hosts[at];
        if host.due.is_none_or(|due| host.clock.world(due) > self.now) {
            return false;
        }
        let count = if host.expired.0 == self.now { host.expired.1 + 1 } else { 1 };
        assert!(count < SPINS, "node {at} loops: its timer expires again at the same time: {:?}", host.node);
        host.expired = (self.now, count);
        self.input(at, Input::Timeout);
        true
    }

    fn schedule_wake(&mut self, at: NodeIndex) {
        let host = &mut self.hosts[at];
        let due = host.due.filter(|_| host.runs()).map(|due| host.clock.world(due));
        let free = (host.stall.is_none() && !host.inbox.is_empty()).then_some(host.busy);
        let Some(next) = due.into_iter().chain(free).min().map(|next| next.max(self.now)) else { return };
        if host.planned.is_none_or(|planned| next < planned) {
            host.planned = Some(next);
            self.queue.plan(next, Scheduled::Wake(at));
        }
    }

    pub(crate) fn input(&mut self, at: NodeIndex, input: Input<'_, Command>) {
        self.with_node(at, |node, now| node.handle(now, input));
    }

    /// Calls `change` with a node and the time of its clock, unless the node is down. Then performs its outputs.
    fn with_node(&mut self, at: NodeIndex, change: impl FnOnce(&mut Node, Instant)) {
        let Host { node: Some(node), clock, .. } = &mut self.hosts[at] else { return };
        change(node, clock.local(self.now));
        self.last_recipient = at;
        self.drain(at);
    }

    /// Performs all outputs of a node.
    fn drain(&mut self, at: NodeIndex) {
        while let Some(output) = self.hosts[at].node.as_mut().map(|node| node.poll()) {
            if let Output::Timeout(due, _) = output {
                self.hosts[at].due = due;
                return self.schedule_wake(at);
            }
            self.output(at, output);
        }
    }

    /// Performs one output of a node. A deaf or blocked node does not send: its messages wait.
    fn output(&mut self, at: NodeIndex, output: Output<Event>) {
        let host = &mut self.hosts[at];
        match output {
            Output::Timeout(..) => {}
            Output::Event(Event::Snapshot(write)) => {
                host.disk.start_write(self.now, write);
                self.queue.plan(self.now + DISK_WRITE, Scheduled::Written(at, host.start_count));
            }
            Output::Event(event) => self.events.push_back((at, event)),
            _ if matches!(host.stall, Some(Stall::Deaf | Stall::Blocked)) => {
                let len = if let Output::Datagram(sent) = &output { Some(sent.bytes.len()) } else { None };
                self.traffic.dropped += u64::from(!host.outbox.push(output, len));
            }
            Output::Datagram(datagram) => self.send_datagram(at, &datagram.to, datagram.bytes),
            Output::Stream { id, action } => self.stream_action(at, id, action),
        }
    }
}

/// Creates the configuration of a node, with the timings of one profile.
pub type Profile = fn(Name, Address) -> swim::Config;

/// The profile with this name: `lan`, `wan`, `local` or `fast`.
pub fn profile(name: &str) -> Option<Profile> {
    match name {
        "lan" => Some(swim::Config::lan),
        "wan" => Some(swim::Config::wan),
        "local" => Some(swim::Config::local),
        "fast" => Some(swim::Config::fast),
        _ => None,
    }
}

/// The name and the address of node `i`.
fn identity(i: NodeIndex) -> (Name, Address) {
    let [_, a, b, c] = (i as u32 + 1).to_be_bytes();
    (format!("n{i:04}").as_str().into(), Address::new(&[10, a, b, c], 7946))
}

/// Creates a random number generator for one purpose. The same arguments give the same numbers on every platform.
pub fn random(seed: u64, purpose: u64, number: u64) -> Rng {
    let words = [seed, purpose, number, 0x7365_7266_2d73_696d].map(u64::to_le_bytes);
    let mut rng = Rng::from_seed(words.as_flattened().try_into().expect("four words are 32 bytes"));
    // The first 32 bytes of similar seeds resemble each other, so they are skipped.
    rng.seed();
    rng
}
