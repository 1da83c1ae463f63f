//! A cluster of Serf nodes: a testbed, and the configuration and disks of each node.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use serfdom_proto::serf::{Command, Config, ConfigError, Event, Node, NodeState, Status};
use serfdom_proto::swim::{self, Address, CommandId, Input, Instant, Name, Peer};

use crate::disk::{self, Disk};
use crate::network::{Link, Network, NodeIndex, Traffic};
use crate::random::random;
use crate::state_disk::StateDisk;
use crate::testbed::host::Stall;
use crate::testbed::interface::Firewall;
use crate::testbed::recorder::{RawMessage, Recorder};
use crate::testbed::{Step, Testbed};

/// A simulated cluster of Serf nodes.
///
/// The result depends only on the seed and on the calls made. For other machines, use [`Testbed`].
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use serfdom_proto::serf::Status;
/// use serfdom_sim::Sim;
///
/// let mut sim = Sim::new(42);
/// let a = sim.add(Sim::lan(0)).unwrap();
/// let b = sim.add(Sim::lan(1)).unwrap();
///
/// sim.join(b, a);
/// sim.run(Duration::from_secs(5));
/// assert_eq!(sim.status(a, b), Status::Alive);
///
/// sim.power_off(b);
/// sim.run(Duration::from_secs(60));
/// assert_eq!(sim.status(a, b), Status::Failed);
/// ```
///
/// # Panics
///
/// Each method that takes the [`NodeIndex`] of a node panics if no node has this index. Each method that
/// runs the nodes panics if one of them loops: see [`Testbed::step`].
#[derive(Debug)]
pub struct Sim {
    /// The network between the nodes. It may be changed at any time.
    pub network: Network,
    /// The network traffic so far.
    pub traffic: Traffic,
    seed: u64,
    /// Each call that may send packets or run nodes must go through [`Sim::drive`].
    testbed: Testbed<Node>,
    installations: Vec<Installation>,
    pool: Arc<Pool>,
    events: VecDeque<(NodeIndex, Event)>,
}

/// What survives the process of a node.
#[derive(Debug)]
struct Installation {
    /// The configuration for the next start.
    config: Config,
    /// The snapshot file, if the configuration has one.
    disk: Disk,
    state_disk: StateDisk,
    /// Number of starts, including failed ones.
    start_count: u32,
}

impl Installation {
    /// Reads the disks and creates the node `at` of the simulation with this seed.
    fn create_node(&mut self, seed: u64, at: NodeIndex, now: Instant) -> Result<Node, ConfigError> {
        self.start_count += 1;

        if let Some(snapshot) = &mut self.config.snapshot {
            *snapshot = self.disk.read(snapshot.rejoin_after_leave);
        }

        if let Some(stored) = &mut self.config.stored_state {
            let rng = &mut random(seed, 0x6469_736b + at as u64, self.start_count.into());
            *stored = self.state_disk.read(rng);
        }

        let node_seed = random(seed, at as u64 + 1, self.start_count.into()).seed();
        let resumption = self.config.resumption.take();
        Node::new(Config { resumption, ..self.config.clone() }, node_seed, now)
    }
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
            seed,
            testbed: Testbed::with_disks(seed, write_time),
            installations: Vec::new(),
            pool: Arc::default(),
            events: VecDeque::new(),
        }
    }

    /// Creates a cluster in which all nodes list each other. They have the configuration `node`, except for
    /// the name and the address.
    ///
    /// # Errors
    ///
    /// If the configuration is invalid.
    pub fn converged(seed: u64, nodes: usize, node: &Config, link: Link) -> Result<Self, ConfigError> {
        let mut sim = Self::new(seed);
        sim.network.link = link;

        for i in 0..nodes {
            let mut config = node.clone();
            config.gossip.name = default_name(i);
            config.gossip.advertise = default_addr(i);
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
        Config::new(profile(default_name(i), default_addr(i)))
    }

    /// Adds a node and starts it.
    ///
    /// # Errors
    ///
    /// If the configuration is invalid. Then no node is added.
    pub fn add(&mut self, config: Config) -> Result<NodeIndex, ConfigError> {
        self.add_with_clock(config, self.now())
    }

    /// [`Sim::add`] for a node whose clock shows this time.
    pub(crate) fn add_with_clock(
        &mut self,
        mut config: Config,
        clock: Instant,
    ) -> Result<NodeIndex, ConfigError> {
        config.gossip.interner = Some(self.pool.clone());
        let addr = config.gossip.advertise.clone();

        let state_disk = StateDisk::new(config.stored_state.clone().unwrap_or_default());
        let mut installation = Installation { config, disk: Disk::default(), state_disk, start_count: 0 };
        let node = installation.create_node(self.seed, self.node_count(), clock)?;

        self.installations.push(installation);
        Ok(self.drive(|testbed| testbed.add_with_clock(addr, node, clock)))
    }

    /// Starts a node. A running node is killed first. Only its files survive, if it has any
    /// ([`Config::snapshot`], [`Config::stored_state`]).
    ///
    /// # Errors
    ///
    /// If the configuration is invalid. Then the node is down.
    pub fn start(&mut self, at: NodeIndex) -> Result<(), ConfigError> {
        self.kill(at);

        let local_time = self.testbed.local_time(at);
        let node = self.installations[at].create_node(self.seed, at, local_time)?;

        self.drive(|testbed| testbed.start(at, node));
        Ok(())
    }

    /// [`Sim::start`] with a changed configuration, for example with other tags or another address.
    ///
    /// # Errors
    ///
    /// If the changed configuration is invalid. Then the node is down, and keeps this configuration.
    pub fn start_with(&mut self, at: NodeIndex, change: impl FnOnce(&mut Config)) -> Result<(), ConfigError> {
        change(&mut self.installations[at].config);

        let addr = self.addr(at);
        self.testbed.set_addr(at, addr);

        self.start(at)
    }

    /// Gives a host another address, and tells its running node, as the driver does after a new DHCP lease.
    pub fn move_to(&mut self, at: NodeIndex, addr: Address) {
        self.installations[at].config.gossip.advertise = addr.clone();
        self.drive(|testbed| {
            testbed.move_host(at, addr.clone());
            testbed.with_machine(at, |node, now| _ = node.move_to(now, addr));
        });
    }

    /// Kills the process of a node. Its operating system resets the open streams and refuses new ones.
    pub fn kill(&mut self, at: NodeIndex) {
        self.drive(|testbed| testbed.kill(at));
    }

    /// Ends the process of a node that has announced a pause. The next [`Sim::start`] continues from its resumption.
    #[doc(hidden)]
    pub fn suspend(&mut self, at: NodeIndex) {
        self.drive(|testbed| testbed.with_machine(at, |node, _| node.finish()));
        self.installations[at].config.resumption = self.node(at).map(|node| node.resumption().into());
        self.kill(at);
    }

    /// Cuts the power of a node's host. Peers receive no reset, and unsynced data of the snapshot file may be
    /// lost.
    pub fn power_off(&mut self, at: NodeIndex) {
        self.drive(|testbed| testbed.power_off(at));

        let now = self.now();
        self.installations[at].config.resumption = None;
        self.installations[at].disk.lose_unsynced(now, self.testbed.rng());
    }

    /// Deletes the snapshot file and the replicated state of a node. The node must be down.
    pub fn wipe(&mut self, at: NodeIndex) {
        self.installations[at].disk = Disk::default();
        self.installations[at].state_disk.erase();
    }

    /// The disk for the replicated state of a node. Only a node with [`Config::stored_state`] uses it.
    pub fn state_disk(&self, at: NodeIndex) -> &StateDisk {
        &self.installations[at].state_disk
    }

    /// Makes that disk full or slow, or erases it.
    pub fn state_disk_mut(&mut self, at: NodeIndex) -> &mut StateDisk {
        &mut self.installations[at].state_disk
    }

    /// Sets the clock of a node's host for the next [`Sim::start`]. A running node is killed first, because the time
    /// of a process never jumps. The clock gives the stamps of the node's writes.
    pub fn set_clock(&mut self, at: NodeIndex, clock: Instant) {
        if self.is_up(at) {
            self.kill(at);
        }
        self.testbed.set_clock(at, clock);
    }

    /// Sets the date of a running node's host, as NTP or an operator does: it is this many nanoseconds ahead of the
    /// clock that the process has started with.
    pub fn step_clock(&mut self, at: NodeIndex, nanos: i64) {
        self.drive(|testbed| testbed.with_machine(at, |node, _| node.set_clock_step(nanos)));
    }

    /// Sets the firewall of a node's host. It stays across restarts.
    pub fn set_firewall(&mut self, at: NodeIndex, firewall: Firewall) {
        self.testbed.set_firewall(at, firewall);
    }

    /// Stalls a node until [`Sim::resume`] is called.
    pub fn stall(&mut self, at: NodeIndex, how: Stall) {
        self.testbed.stall(at, how);
    }

    /// Stalls a node for this time.
    pub fn stall_for(&mut self, at: NodeIndex, how: Stall, time: Duration) {
        self.testbed.stall_for(at, how, time);
    }

    /// Ends the stall of a node.
    pub fn resume(&mut self, at: NodeIndex) {
        self.drive(|testbed| testbed.resume(at));
    }

    /// Sets the time that a node needs for each datagram and each stream event, while others wait. Zero by
    /// default.
    pub fn set_handling(&mut self, at: NodeIndex, time: Duration) {
        self.testbed.set_handling(at, time);
    }

    /// Lets all nodes take turns on this many cores. Each message and each of its bytes then costs processor
    /// time, and deadlines wait too. By default, work takes no time.
    ///
    /// # Panics
    ///
    /// Unless `cores` is above 0.
    pub fn share_cores(&mut self, cores: f64) {
        self.testbed.share_cores(cores);
    }

    /// The processor time that all nodes have used since the first [`Sim::share_cores`].
    pub fn cpu_time(&self) -> Duration {
        self.testbed.cpu_time()
    }

    /// Sets how much faster than simulated time a node's clock runs, in parts per million. Values below
    /// -900,000 count as -900,000.
    pub fn set_pace(&mut self, at: NodeIndex, ppm: i32) {
        self.testbed.set_pace(at, ppm);
    }

    /// Makes all running nodes list each other, without any messages. Discards the events that the nodes
    /// reported.
    pub fn introduce_all(&mut self) {
        let members: Vec<_> = self.nodes().map(|node| node.gossip().local().clone()).collect();
        for at in 0..self.node_count() {
            self.drive(|testbed| testbed.with_machine(at, |node, now| node.add_members(now, &members)));
        }

        self.events.clear();
    }

    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.testbed.now()
    }

    /// The simulated time since the start.
    pub fn elapsed(&self) -> Duration {
        self.now().since(Instant::ZERO)
    }

    /// Number of nodes, including those that are down.
    pub fn node_count(&self) -> usize {
        self.testbed.host_count()
    }

    /// A node. `None` while it is down.
    pub fn node(&self, at: NodeIndex) -> Option<&Node> {
        self.testbed.machine(at)
    }

    /// The nodes that are up.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.testbed.machines()
    }

    /// Whether the process of a node exists. A stalled process does.
    pub fn is_up(&self, at: NodeIndex) -> bool {
        self.testbed.is_up(at)
    }

    /// Whether a node is up and not stalled.
    pub fn is_responsive(&self, at: NodeIndex) -> bool {
        self.testbed.is_responsive(at)
    }

    /// Whether a node is up and has not left.
    pub fn is_live(&self, at: NodeIndex) -> bool {
        self.node(at).is_some_and(|node| node.state() == NodeState::Alive)
    }

    /// Number of times that a node was started.
    pub(crate) fn start_count(&self, at: NodeIndex) -> u32 {
        self.installations[at].start_count
    }

    fn config(&self, at: NodeIndex) -> &Config {
        &self.installations[at].config
    }

    /// Whether the snapshot file of a node named other members when the node was last started.
    pub fn remembers_others(&self, at: NodeIndex) -> bool {
        let config = self.config(at);
        let Some(snapshot) = &config.snapshot else { return false };
        snapshot.known.iter().any(|(name, _)| *name != config.gossip.name)
    }

    /// A node's name.
    pub fn name(&self, at: NodeIndex) -> Name {
        self.config(at).gossip.name.clone()
    }

    /// A node's address.
    pub fn addr(&self, at: NodeIndex) -> Address {
        self.config(at).gossip.advertise.clone()
    }

    /// A node as the target of a join.
    pub fn peer(&self, at: NodeIndex) -> Peer {
        Peer { addr: self.addr(at), name: Some(self.name(at)) }
    }

    /// The status of node `of` in the member list of node `at`. [`Status::None`] if `at` is down or does not
    /// list it.
    pub fn status(&self, at: NodeIndex, of: NodeIndex) -> Status {
        let name = self.config(of).gossip.name.as_bytes();
        self.node(at).and_then(|node| node.member(name)).map_or(Status::None, |member| member.status)
    }

    /// Whether the node `at` lists the node `of` as unreachable.
    pub fn is_unreachable(&self, at: NodeIndex, of: NodeIndex) -> bool {
        let name = self.config(of).gossip.name.as_bytes();
        self.node(at).and_then(|node| node.condition(name)).is_some_and(|condition| condition.is_unreachable)
    }

    /// The node `of` in the gossip layer of the node `at`, which also has its incarnation and suspicion.
    pub fn gossip_member(&self, at: NodeIndex, of: NodeIndex) -> Option<&swim::Member> {
        self.node(at)?.gossip().members().get(self.config(of).gossip.name.as_bytes())
    }

    /// Number of connections, including half-open ones.
    pub fn connections(&self) -> usize {
        self.testbed.connections()
    }

    /// A hash that is equal for two runs only if the same messages were delivered to the same nodes at the
    /// same times.
    pub fn digest(&self) -> u64 {
        self.testbed.digest()
    }

    /// Sends a command to a node and returns its ID. The node reports the result in an event with this ID. A
    /// node that is down ignores the command. A frozen node handles it: check [`Sim::is_responsive`] first.
    pub fn command(&mut self, at: NodeIndex, command: impl FnOnce(CommandId) -> Command) -> CommandId {
        self.drive(|testbed| testbed.command(at, command))
    }

    /// See [`Node::take_changed_members`]. A node that is down has none.
    #[doc(hidden)]
    pub fn take_changed_members(&mut self, at: NodeIndex) -> Vec<Name> {
        let mut names = Vec::new();
        self.drive(|testbed| testbed.with_machine(at, |node, _| names = node.take_changed_members()));
        names
    }

    /// Makes one node join another.
    pub fn join(&mut self, at: NodeIndex, to: NodeIndex) -> CommandId {
        let peers = vec![self.peer(to)];
        self.command(at, |id| Command::Join { id, peers, ignore_old: false })
    }

    /// Runs a join to its end, but not beyond `until`. Returns the bytes of the largest connection in that time,
    /// which is a push/pull. Probes and comparisons of state use further connections.
    pub(crate) fn measure_join(&mut self, at: NodeIndex, to: NodeIndex, until: Instant) -> u64 {
        self.testbed.take_largest_connection();
        let join = self.join(at, to);

        let is_joined = |event| matches!(event, Event::Done { id, .. } if id == join);
        while self.advance(until).is_some_and(|(_, event)| !is_joined(event)) {}
        self.testbed.take_largest_connection()
    }

    /// Delivers a message to a node at once. It is lost if the node is down or stalled. A stream is reset
    /// after the last byte, so the node cannot reply.
    pub fn inject(&mut self, at: NodeIndex, message: RawMessage) {
        self.drive(|testbed| testbed.inject(at, message));
    }

    /// Records a sample of the messages that nodes receive from now on.
    pub fn record(&mut self) {
        let rng = random(self.seed, 0x7265_636f, 0);
        self.testbed.set_recorder(Recorder::new(rng));
    }

    /// The datagrams and the stream messages recorded so far.
    pub fn recorded(&self) -> [&[RawMessage]; 2] {
        match self.testbed.recorder() {
            Some(recorder) => [recorder.datagrams(), recorder.stream_messages()],
            None => [&[], &[]],
        }
    }

    /// Runs until a node reports an event, and returns it. Returns `None` if there is no event up to the time
    /// `until`.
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
        let until = self.now() + time;
        while self.advance(until).is_some() {}
    }

    /// Calls [`Sim::run`] with `step` until `done` returns true. Returns false if it does not within `limit`.
    pub fn until(&mut self, limit: Duration, step: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.now() + limit;
        while !done(self) && self.now() < deadline {
            self.run(step);
        }
        done(self)
    }

    /// The sender and the recipient, if the last [`Sim::step`] delivered a datagram.
    pub fn last_datagram(&self) -> Option<(NodeIndex, NodeIndex)> {
        self.testbed.last_datagram()
    }

    /// The node that last received an input.
    pub(crate) fn last_recipient(&self) -> NodeIndex {
        self.testbed.last_recipient()
    }

    /// Processes the next scheduled event. If there is none up to `until`, advances to that time and returns
    /// false.
    pub fn step(&mut self, until: Instant) -> bool {
        let step = self.drive(|testbed| testbed.process_next(until));

        if let Step::WriteEnded(at) = step
            && self.installations[at].disk.finish_write()
        {
            let written = Command::SnapshotWritten { done: true };
            self.drive(|testbed| testbed.input(at, Input::Command(written)));
        }

        if let Step::StateWriteEnded(at) = step
            && let Some(result) = self.installations[at].state_disk.finish_write()
        {
            self.drive(|testbed| testbed.input(at, Input::Command(Command::StateStored { result })));
        }

        step != Step::Idle
    }

    /// Makes a call to the testbed that may send packets or run nodes.
    ///
    /// The network and its traffic are public fields of this type, so the testbed has them only during the
    /// call. Afterwards the writes that the nodes requested go to their disks, and the other events to the
    /// queue.
    fn drive<T>(&mut self, call: impl FnOnce(&mut Testbed<Node>) -> T) -> T {
        self.testbed.swap_network(&mut self.network, &mut self.traffic);
        let result = call(&mut self.testbed);
        self.testbed.swap_network(&mut self.network, &mut self.traffic);

        while let Some((at, event)) = self.testbed.take_event() {
            match event {
                Event::Snapshot(write) => self.installations[at].disk.start_write(self.testbed.now(), write),
                Event::StoreState(addition) => {
                    let disk = &mut self.installations[at].state_disk;
                    disk.start_write(*addition);
                    self.testbed.plan_state_write(at, disk.write_time);
                }
                event => self.events.push_back((at, event)),
            }
        }

        result
    }
}

/// The time that the disk needs, if this event requests a write.
fn write_time(event: &Event) -> Option<Duration> {
    match event {
        Event::Snapshot(_) => Some(disk::WRITE_TIME),
        _ => None,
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

fn default_name(i: NodeIndex) -> Name {
    format!("n{i:04}").as_str().into()
}

fn default_addr(i: NodeIndex) -> Address {
    let [_, a, b, c] = (i as u32 + 1).to_be_bytes();
    Address::new(&[10, a, b, c], 7946)
}
