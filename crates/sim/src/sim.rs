//! The simulation: the nodes, the messages in flight, and one clock. It processes one event at a time. The
//! order depends only on the seed and on the calls made.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use serfdom_proto::serf::{Command, Config, ConfigError, Event, Node, NodeState, Status};
use serfdom_proto::swim::{
    Address, CommandId, Input, Instant, Machine, Name, Output, Peer, Rng, StreamEvent, Transmit,
};

use crate::digest::Digest;
use crate::host::{Disk, Host, INTERFACE_QUEUE, Message, Stall};
use crate::network::{Link, Network, NodeIndex, chance};
use crate::pool::Pool;
use crate::queue::Queue;
use crate::recorder::{Recorded, Recorder};
use crate::streams::Connection;

/// Size of the IPv4 and UDP headers of a datagram in bytes.
pub(crate) const HEADERS: usize = 28;
/// Time that a write to the snapshot file takes.
const DISK: Duration = Duration::from_millis(2);
/// Maximum number of deadlines of one node at the same simulated time. More are an endless loop in the node.
const SPINS: u32 = 100;

/// A simulated cluster. A node is identified by its index: 0 is the node that was added first.
///
/// ```
/// use std::time::Duration;
/// use serfdom_sim::Sim;
///
/// let mut sim = Sim::new(42);
/// for i in 0..3 {
///     sim.add(Sim::lan(i)).unwrap();
/// }
/// sim.join(1, 0);
/// sim.join(2, 0);
/// sim.run(Duration::from_secs(5));
/// assert_eq!(sim.node(2).unwrap().member_count(), 3);
/// ```
#[derive(Debug)]
pub struct Sim {
    pub(crate) now: Instant,
    pub(crate) seed: u64,
    pub(crate) rng: Rng,
    pub(crate) queue: Queue<Scheduled>,
    pub(crate) connections: BTreeMap<u32, Connection>,
    /// Number of connections so far.
    pub(crate) dialled: u32,
    pub(crate) hosts: Vec<Host>,
    /// The configuration of each node, for its next start.
    pub(crate) configs: Vec<Config>,
    pub(crate) by_addr: HashMap<Address, NodeIndex, foldhash::fast::FixedState>,
    /// The network between the nodes. It may be changed at any time.
    pub network: Network,
    pool: Arc<Pool>,
    pub(crate) recorder: Option<Recorder>,
    events: VecDeque<(NodeIndex, Event)>,
    last_recipient: NodeIndex,
    last_sender: Option<NodeIndex>,
    commands: u64,
    pub(crate) digest: Digest,
    pub(crate) traffic: Traffic,
}

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Scheduled {
    /// A node has a queued message or a deadline.
    Wake(NodeIndex),
    /// A message arrives at a host.
    Message(Message),
    /// A retransmission over a connection, by one of its ends.
    Retry(u32, usize),
    /// The end of a stall: the node and the number of the stall.
    Resume(NodeIndex, u32),
    /// The end of a write to the snapshot file: the node, and how often it had been started.
    Written(NodeIndex, u32),
}

/// Counters of the network traffic since the start of the simulation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    /// Datagrams sent.
    pub datagrams: u64,
    /// Bytes of these datagrams, without headers.
    pub datagram_bytes: u64,
    /// Datagrams that reached a node.
    pub delivered: u64,
    /// Datagrams lost in the network, duplicates and datagrams above the MTU included.
    pub lost: u64,
    /// Datagrams dropped because a buffer was full: at a stalled or slow node, or at
    /// a slow network interface.
    pub dropped: u64,
    /// Bytes sent over streams, headers included.
    pub stream_bytes: u64,
    /// Processed events of the simulation, such as deadlines, datagrams and stream data.
    pub steps: u64,
}

impl Traffic {
    /// Bytes of all datagrams and streams, headers included.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.datagram_bytes + self.datagrams * HEADERS as u64 + self.stream_bytes
    }
}

impl Sim {
    /// Creates a simulation without nodes. The result depends only on the seed and on the calls made.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            now: Instant::from_nanos(1),
            seed,
            rng: random(seed, 0, 0),
            queue: Queue::default(),
            connections: BTreeMap::new(),
            dialled: 0,
            hosts: Vec::new(),
            configs: Vec::new(),
            by_addr: HashMap::with_hasher(foldhash::fast::FixedState::with_seed(seed)),
            network: Network::default(),
            pool: Arc::default(),
            recorder: None,
            events: VecDeque::new(),
            last_recipient: 0,
            last_sender: None,
            commands: 0,
            digest: Digest::default(),
            traffic: Traffic::default(),
        }
    }

    /// Creates a cluster in which all nodes know each other. They have the configuration `node`, except for the
    /// name and the address.
    ///
    /// # Errors
    /// If the configuration is invalid.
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
    #[must_use]
    pub fn lan(i: NodeIndex) -> Config {
        Self::profiled(i, serfdom_proto::swim::Config::lan)
    }

    /// [`Sim::lan`] with another profile.
    #[must_use]
    pub fn profiled(i: NodeIndex, profile: Profile) -> Config {
        let (name, addr) = identity(i);
        Config::new(profile(name, addr))
    }

    /// Adds a node and starts it.
    ///
    /// # Errors
    /// If the configuration is invalid. Then no node is added.
    pub fn add(&mut self, mut config: Config) -> Result<NodeIndex, ConfigError> {
        config.gossip.interner = Some(self.pool.clone());
        let at = self.hosts.len();
        self.hosts.push(Host::default());
        self.configs.push(config);
        if let Err(reason) = self.start(at) {
            self.hosts.pop();
            self.configs.pop();
            return Err(reason);
        }
        Ok(at)
    }

    /// Starts a node. A running node is killed first. The node knows only what its snapshot file contains, if
    /// its configuration has one ([`Config::snapshot`]).
    ///
    /// # Errors
    /// If the configuration is invalid. Then the node is down.
    pub fn start(&mut self, at: NodeIndex) -> Result<(), ConfigError> {
        self.kill(at);
        let host = &mut self.hosts[at];
        host.powered_off = false;
        host.start_count += 1;
        let mut rng = random(self.seed, at as u64 + 1, host.start_count.into());
        let mut seed = [0; 32];
        for bytes in seed.chunks_exact_mut(8) {
            bytes.copy_from_slice(&rng.next_u64().to_le_bytes());
        }
        let now = host.clock.local(self.now);
        let config = &mut self.configs[at];
        if let Some(snapshot) = &mut config.snapshot {
            *snapshot = host.disk.read(snapshot.rejoin_after_leave);
        }
        host.node = Some(Box::new(Node::new(config.clone(), seed, now)?));
        self.by_addr.insert(config.gossip.advertise.clone(), at);
        self.drain(at);
        Ok(())
    }

    /// Restarts a node with a changed configuration, for example with other tags or another address.
    ///
    /// # Errors
    /// If the configuration is invalid. Then the node is down.
    pub fn start_with(&mut self, at: NodeIndex, change: impl FnOnce(&mut Config)) -> Result<(), ConfigError> {
        self.by_addr.remove(&self.configs[at].gossip.advertise);
        change(&mut self.configs[at]);
        self.start(at)
    }

    /// Kills the process of a node. Its operating system resets the open streams and refuses new ones.
    pub fn kill(&mut self, at: NodeIndex) {
        self.stop(at, false);
    }

    /// Cuts the power of a node's host. Peers receive no reset, and unsynced data of the
    /// snapshot file may be lost.
    pub fn power_off(&mut self, at: NodeIndex) {
        self.stop(at, true);
        let Self { hosts, rng, now, .. } = self;
        hosts[at].disk.lose_unsynced(*now, rng);
    }

    /// Deletes the snapshot file of a node. The node must be down.
    pub fn wipe(&mut self, at: NodeIndex) {
        self.hosts[at].disk = Disk::default();
    }

    fn stop(&mut self, at: NodeIndex, powered_off: bool) {
        self.hosts[at].powered_off = powered_off;
        self.drop_streams(at);
        self.hosts[at].clear();
    }

    /// Stalls a node until [`Sim::resume`] is called.
    pub fn stall(&mut self, at: NodeIndex, how: Stall) {
        let host = &mut self.hosts[at];
        if host.node.is_some() {
            host.stall = Some(how);
            host.stalls += 1;
        }
    }

    /// Stalls a node for this time.
    pub fn stall_for(&mut self, at: NodeIndex, how: Stall, time: Duration) {
        self.stall(at, how);
        let number = self.hosts[at].stalls;
        self.queue.plan(self.now + time, Scheduled::Resume(at, number));
    }

    /// Ends the stall of a node.
    pub fn resume(&mut self, at: NodeIndex) {
        let Some(how) = self.hosts[at].stall.take() else { return };
        self.hosts[at].outbox_bytes = 0;
        for output in std::mem::take(&mut self.hosts[at].outbox) {
            self.output(at, output);
        }
        if how == Stall::Blocked {
            while self.is_due(at) {
                self.expire(at);
            }
        }
        self.wake(at);
    }

    fn is_due(&self, at: NodeIndex) -> bool {
        let host = &self.hosts[at];
        host.node.is_some() && host.due.is_some_and(|due| host.clock.world(due) <= self.now)
    }

    /// Passes an expired deadline to a node.
    fn expire(&mut self, at: NodeIndex) {
        let host = &mut self.hosts[at];
        host.expired = (self.now, if host.expired.0 == self.now { host.expired.1 + 1 } else { 1 });
        let (_, count) = host.expired;
        assert!(count < SPINS, "node {at} loops: its timer expires again at the same time: {:?}", host.node);
        self.input(at, Input::Timeout);
    }

    /// Sets the time that a node needs for each datagram and each stream event. Further messages
    /// wait. The default is zero.
    pub fn set_handling(&mut self, at: NodeIndex, time: Duration) {
        self.hosts[at].handling = time;
    }

    /// Sets how much faster than simulated time a node's clock runs, in parts per million.
    pub fn set_pace(&mut self, at: NodeIndex, ppm: i32) {
        let now = self.now;
        let host = &mut self.hosts[at];
        host.clock.set_pace(now, ppm);
        host.planned = None;
        self.schedule_wake(at);
    }

    /// Makes all running nodes know each other, without any messages. Use it for experiments that start with
    /// a formed cluster. Pending events of the nodes are discarded.
    pub fn introduce_all(&mut self) {
        let members: Vec<serfdom_proto::swim::Member> =
            self.hosts.iter().flat_map(|host| &host.node).map(|node| node.gossip().local().clone()).collect();
        for at in 0..self.hosts.len() {
            let now = self.hosts[at].clock.local(self.now);
            if let Some(node) = &mut self.hosts[at].node {
                node.add_members(now, &members);
                self.drain(at);
            }
        }
        self.events.clear();
    }

    /// The simulated time.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.now
    }

    /// The simulated time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.now.since(Instant::ZERO)
    }

    /// Number of nodes, including those that are down.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.hosts.len()
    }

    /// A node. `None` while it is down.
    #[must_use]
    pub fn node(&self, at: NodeIndex) -> Option<&Node> {
        self.hosts[at].node.as_deref()
    }

    /// Whether the process of a node exists. A stalled process does.
    #[must_use]
    pub fn is_up(&self, at: NodeIndex) -> bool {
        self.hosts[at].node.is_some()
    }

    /// Whether a node is up and has not left.
    #[must_use]
    pub fn is_live(&self, at: NodeIndex) -> bool {
        self.node(at).is_some_and(|node| node.state() == NodeState::Alive)
    }

    /// Whether the snapshot file of a node named other members when the node was last started.
    #[must_use]
    pub fn remembers_others(&self, at: NodeIndex) -> bool {
        let config = &self.configs[at];
        let others = |snapshot: &serfdom_proto::serf::snapshot::Snapshot| {
            snapshot.known.iter().any(|(name, _)| *name != config.gossip.name)
        };
        config.snapshot.as_ref().is_some_and(others)
    }

    /// Whether a node is stalled.
    #[must_use]
    pub fn is_stalled(&self, at: NodeIndex) -> bool {
        self.hosts[at].stall.is_some()
    }

    /// Number of times that a node was started.
    #[must_use]
    pub fn start_count(&self, at: NodeIndex) -> u32 {
        self.hosts[at].start_count
    }

    /// A node's name.
    #[must_use]
    pub fn name(&self, at: NodeIndex) -> Name {
        self.configs[at].gossip.name.clone()
    }

    /// A node's address.
    #[must_use]
    pub fn addr(&self, at: NodeIndex) -> Address {
        self.configs[at].gossip.advertise.clone()
    }

    /// The status of the node `of` in the member list of the node `at`. [`Status::None`] if `at` is
    /// down or does not list `of`.
    #[must_use]
    pub fn status(&self, at: NodeIndex, of: NodeIndex) -> Status {
        let name = self.configs[of].gossip.name.as_bytes();
        self.node(at).and_then(|node| node.member(name)).map_or(Status::None, |member| member.status)
    }

    /// The network traffic so far.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// Number of connections, including half-open ones.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.connections.len()
    }

    /// A hash over the run. It is equal for two runs only if the same messages were delivered to the same
    /// nodes at the same times.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Sends a command to a node and returns the command's ID. The node reports the result in an event with
    /// this ID. A node that is down ignores the command. A frozen node handles it: check
    /// [`Sim::is_stalled`] first.
    pub fn command(&mut self, at: NodeIndex, command: impl FnOnce(CommandId) -> Command) -> CommandId {
        self.commands += 1;
        let id = CommandId(self.commands);
        self.digest.word(self.now.as_nanos());
        self.input(at, Input::Command(command(id)));
        id
    }

    /// Makes one node join another.
    pub fn join(&mut self, at: NodeIndex, to: NodeIndex) -> CommandId {
        let peers = vec![Peer { addr: self.addr(to), name: Some(self.name(to)) }];
        self.command(at, |id| Command::Join { id, peers, ignore_old: false })
    }

    /// Delivers a forged datagram to a node at once. It is lost if the node is down or stalled.
    pub fn inject_datagram(&mut self, at: NodeIndex, from: Address, mut bytes: Vec<u8>) {
        if self.is_up(at) && !self.is_stalled(at) {
            self.digest.word(self.now.as_nanos());
            self.digest.bytes(&bytes);
            self.input(at, Input::Datagram { from, bytes: &mut bytes });
        }
    }

    /// Delivers forged data to a node at once, over a new stream. The stream is reset after the last byte, so
    /// the node cannot reply. The data is lost if the node is down or stalled.
    pub fn inject_stream(&mut self, at: NodeIndex, from: Address, bytes: &[u8]) {
        if self.is_up(at) && !self.is_stalled(at) {
            self.digest.word(self.now.as_nanos());
            self.digest.bytes(bytes);
            let id = self.hosts[at].next_accepted();
            let reset = StreamEvent::Failed("connection reset by peer".into());
            for event in [StreamEvent::Accepted { from }, StreamEvent::Data(bytes), reset] {
                self.input(at, Input::Stream { id, event });
            }
        }
    }

    /// Records a sample of the messages that nodes receive from now on.
    pub fn record(&mut self) {
        self.recorder = Some(Recorder::new(random(self.seed, 0x7265_636f, 0)));
    }

    /// The datagrams and the stream messages recorded so far.
    #[must_use]
    pub fn recorded(&self) -> [&[Recorded]; 2] {
        self.recorder.as_ref().map_or([&[], &[]], |recorder| recorder.kept.each_ref().map(Vec::as_slice))
    }

    /// Runs until a node reports an event, and returns it. Returns `None` if there is no
    /// event up to the time `until`.
    pub fn advance(&mut self, until: Instant) -> Option<(NodeIndex, Event)> {
        loop {
            if let Some(event) = self.take_event() {
                return Some(event);
            }
            if !self.step(until) {
                return None;
            }
        }
    }

    /// Removes and returns the oldest event that the nodes have reported.
    pub fn take_event(&mut self) -> Option<(NodeIndex, Event)> {
        self.events.pop_front()
    }

    /// Processes the next event that is scheduled up to the time `until`. If there is none, advances the time
    /// to `until` and returns false. Use it to inspect the nodes after each event, with [`Sim::last_recipient`].
    pub fn step(&mut self, until: Instant) -> bool {
        let next = self.queue.pop(until);
        if let Some((at, event)) = next {
            self.process(at, event);
            return true;
        }
        self.now = self.now.max(until);
        false
    }

    /// The node that last received an input.
    #[must_use]
    pub fn last_recipient(&self) -> NodeIndex {
        self.last_recipient
    }

    /// The sender of the datagram that the last step delivered. `None` if the last
    /// step delivered no datagram.
    #[must_use]
    pub fn last_sender(&self) -> Option<NodeIndex> {
        self.last_sender
    }

    /// Runs for this time and discards the events that the nodes report.
    pub fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.advance(until).is_some() {}
    }

    /// Runs until `so` returns true, and returns the time that this took. Calls `so` once per interval
    /// `every`. Returns `None` if the limit is reached. Discards the events that the nodes report.
    pub fn until(
        &mut self,
        limit: Duration,
        every: Duration,
        mut so: impl FnMut(&Self) -> bool,
    ) -> Option<Duration> {
        let began = self.now;
        while !so(self) {
            if self.now.since(began) >= limit {
                return None;
            }
            self.run(every);
        }
        Some(self.now.since(began))
    }

    fn process(&mut self, at: Instant, event: Scheduled) {
        self.now = self.now.max(at);
        self.traffic.steps += 1;
        self.last_sender = None;
        match event {
            Scheduled::Wake(number) => {
                let host = &mut self.hosts[number];
                if host.planned == Some(at) {
                    host.planned = None;
                }
                self.wake(number);
            }
            Scheduled::Message(message) => self.arrive(message),
            Scheduled::Written(number, start_count) => {
                let host = &mut self.hosts[number];
                if host.start_count == start_count && host.disk.pending.is_some() && !host.powered_off {
                    host.disk.finish_write();
                    self.input(number, Input::Command(Command::SnapshotWritten { done: true }));
                }
            }
            Scheduled::Retry(conn, from) => self.retry(conn, from),
            Scheduled::Resume(number, stall) => {
                if self.hosts[number].stalls == stall {
                    self.resume(number);
                }
            }
        }
    }

    /// Handles a message that arrives at a host. It waits if the node is stalled or busy.
    fn arrive(&mut self, message: Message) {
        let to = match &message {
            Message::Datagram { to, .. } => *to,
            Message::StreamItem { conn, to, item } => {
                let Some(host) = self.accept_item(*conn, *to, item) else { return };
                host
            }
        };
        let host = &mut self.hosts[to];
        if host.node.is_none() {
            return;
        }
        if host.stall.is_some() || !host.inbox.is_empty() || host.busy > self.now {
            if !host.enqueue(message) {
                self.traffic.dropped += 1;
            }
            return self.schedule_wake(to);
        }
        self.deliver(to, message);
        self.schedule_wake(to);
    }

    /// Passes a message to a node.
    fn deliver(&mut self, at: NodeIndex, message: Message) {
        let host = &mut self.hosts[at];
        if !host.handling.is_zero() {
            host.busy = self.now + host.handling;
        }
        self.digest.word(self.now.as_nanos());
        match message {
            Message::Datagram { from, mut bytes, .. } => {
                self.traffic.delivered += 1;
                self.digest.word((from as u64) << 32 | at as u64);
                self.digest.bytes(&bytes);
                self.last_sender = Some(from);
                let from = self.addr(from);
                if let Some(recorder) = &mut self.recorder {
                    recorder.record(false, &from, &bytes);
                }
                self.input(at, Input::Datagram { from, bytes: &mut bytes });
                self.recycle(at, bytes);
            }
            Message::StreamItem { conn, to, item } => self.deliver_item(conn, to, item),
        }
    }

    /// Passes one input to a node: the next queued message or, if there is none, an expired deadline.
    fn wake(&mut self, at: NodeIndex) {
        let host = &mut self.hosts[at];
        if !host.runs() {
            return;
        }
        if host.stall.is_none()
            && host.busy <= self.now
            && let Some(message) = host.dequeue()
        {
            self.deliver(at, message);
        } else if self.is_due(at) {
            self.expire(at);
        }
        self.schedule_wake(at);
    }

    /// Schedules the next wake-up of a node.
    fn schedule_wake(&mut self, at: NodeIndex) {
        let host = &mut self.hosts[at];
        if !host.runs() {
            return;
        }
        let due = host.due.map(|due| host.clock.world(due).max(self.now));
        let free = (host.stall.is_none() && !host.inbox.is_empty()).then(|| host.busy.max(self.now));
        let Some(next) = due.into_iter().chain(free).min() else { return };
        if host.planned.is_none_or(|planned| next < planned) {
            host.planned = Some(next);
            self.queue.plan(next, Scheduled::Wake(at));
        }
    }

    pub(crate) fn input(&mut self, at: NodeIndex, input: Input<'_, Command>) {
        let host = &mut self.hosts[at];
        if let Some(node) = &mut host.node {
            node.handle(host.clock.local(self.now), input);
            self.last_recipient = at;
            self.drain(at);
        }
    }

    /// Performs the outputs of a node. A deaf or blocked node does not send: its messages wait.
    fn drain(&mut self, at: NodeIndex) {
        loop {
            let host = &mut self.hosts[at];
            let held = host.stall.is_some_and(Stall::holds);
            let Some(node) = &mut host.node else { return };
            match node.poll() {
                Output::Timeout(due, _) => {
                    host.due = due;
                    return self.schedule_wake(at);
                }
                output @ (Output::Datagram(_) | Output::Stream { .. }) if held => {
                    self.traffic.dropped += u64::from(!host.hold(output));
                }
                output => self.output(at, output),
            }
        }
    }

    /// Performs one output of a node.
    fn output(&mut self, at: NodeIndex, output: Output<Event>) {
        match output {
            Output::Datagram(datagram) => self.send(at, datagram),
            Output::Stream { id, action } => self.stream_action(at, id, action),
            Output::Event(Event::Snapshot(write)) => {
                let host = &mut self.hosts[at];
                host.disk.start_write(self.now, write);
                self.queue.plan(self.now + DISK, Scheduled::Written(at, host.start_count));
            }
            Output::Event(event) => self.events.push_back((at, event)),
            Output::Timeout(..) => {}
        }
    }

    /// Sends a datagram over the network.
    fn send(&mut self, from: NodeIndex, datagram: Transmit) {
        let Transmit { to, bytes, .. } = datagram;
        self.traffic.datagrams += 1;
        self.traffic.datagram_bytes += bytes.len() as u64;
        let Some(&to) = self.by_addr.get(&to) else {
            self.traffic.lost += 1;
            return self.recycle(from, bytes);
        };
        let link = self.network.link(from, to);
        if link.mtu.is_some_and(|mtu| bytes.len() > mtu) {
            self.traffic.lost += 1;
            return self.recycle(from, bytes);
        }
        let out = self.hosts[from].transmit(self.now, &link, bytes.len() + HEADERS);
        if out.since(self.now) > INTERFACE_QUEUE {
            self.traffic.dropped += 1;
            return self.recycle(from, bytes);
        }
        if chance(&mut self.rng, link.duplication) {
            self.dispatch(from, to, &link, out, bytes.clone());
        }
        self.dispatch(from, to, &link, out, bytes);
    }

    /// Loses a datagram that has left the interface at the time `out`, or delivers it after the latency.
    fn dispatch(&mut self, from: NodeIndex, to: NodeIndex, link: &Link, out: Instant, bytes: Vec<u8>) {
        if chance(&mut self.rng, link.loss) {
            self.traffic.lost += 1;
            return self.recycle(from, bytes);
        }
        let mut time = link.time(&mut self.rng);
        if chance(&mut self.rng, link.reordering) {
            time += time.mul_f64(4.0 * self.rng.unit());
        }
        self.queue.plan(out + time, Scheduled::Message(Message::Datagram { from, to, bytes }));
    }

    /// Returns the memory of a datagram to a node.
    fn recycle(&mut self, at: NodeIndex, bytes: Vec<u8>) {
        if let Some(node) = &mut self.hosts[at].node {
            node.recycle(bytes);
        }
    }
}

/// Creates the configuration of a node, with the timings of one profile.
pub type Profile = fn(Name, Address) -> serfdom_proto::swim::Config;

/// The profile with this name: `lan`, `wan`, `local` or `fast`.
#[must_use]
pub fn profile(name: &str) -> Option<Profile> {
    use serfdom_proto::swim::Config;
    match name {
        "lan" => Some(Config::lan),
        "wan" => Some(Config::wan),
        "local" => Some(Config::local),
        "fast" => Some(Config::fast),
        _ => None,
    }
}

/// The name and the address of node `i`.
fn identity(i: NodeIndex) -> (Name, Address) {
    let [_, a, b, c] = (i as u32 + 1).to_be_bytes();
    (format!("n{i:04}").as_str().into(), Address::new(&[10, a, b, c], 7946))
}

/// Creates a random number generator for one purpose. The same arguments give the same numbers on every platform.
#[must_use]
pub fn random(seed: u64, purpose: u64, number: u64) -> Rng {
    let mut bytes = [0; 32];
    for (bytes, word) in bytes.chunks_exact_mut(8).zip([seed, purpose, number, 0x7365_7266_2d73_696d]) {
        bytes.copy_from_slice(&word.to_le_bytes());
    }
    let mut rng = Rng::from_seed(bytes);
    // The first values of similar seeds resemble each other, so they are skipped.
    (0..4).for_each(|_| {
        rng.next_u64();
    });
    rng
}
