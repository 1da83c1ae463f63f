//! A cluster of Serf nodes on a [`Testbed`], with conveniences for tests. It keeps the configuration, the
//! snapshot file and the events of each node.

use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::snapshot::{Replay, Write};
use serfdom_proto::serf::{Command, Config, Event, MemberEventKind, Node, Outcome, Status};
use serfdom_proto::swim::{Address, CommandId, Input, Instant, Machine, Name, Output, Peer, Rng};
use serfdom_proto::wire::codecs::Codecs;
use serfdom_proto::wire::serf::{self, MessageKind, PushPull};
use serfdom_proto::wire::swim::{self, PushPullHeader};
use serfdom_sim::{Latency, Link, NodeIndex, RawMessage, Stall, Testbed};

/// The one-way latency between any two nodes, unless a test sets another one.
const LATENCY: Duration = Duration::from_millis(1);
/// This number of deadlines of one node at one instant is a busy loop. The testbed tolerates more.
const BUSY_LOOP: usize = 10;

/// The index of a node in the cluster.
pub(crate) type At = NodeIndex;

/// A cluster in memory, with simulated time.
pub(crate) struct Cluster {
    testbed: Testbed<Process>,
    installations: Vec<Installation>,
    seed: u64,
}

/// What survives the restarts of a node.
struct Installation {
    config: Config,
    /// The snapshot file, if the configuration has a snapshot.
    file: Vec<u8>,
    start_count: u64,
    events: Vec<Event>,
}

impl Installation {
    /// Reads the snapshot file and creates the node `at` of the cluster with this seed.
    fn create_process(&mut self, seed: u64, at: At, now: Instant) -> Process {
        self.start_count += 1;

        if let Some(snapshot) = &mut self.config.snapshot {
            let mut replay = Replay::new(snapshot.rejoin_after_leave);
            replay.feed(&self.file);
            *snapshot = replay.finish();
        }

        let mut node_seed = [0; 32];
        node_seed[..8].copy_from_slice(&seed.to_le_bytes());
        node_seed[8..16].copy_from_slice(&(at as u64).to_le_bytes());
        node_seed[16..24].copy_from_slice(&self.start_count.to_le_bytes());

        let node = Node::new(self.config.clone(), node_seed, now).expect("the configuration is valid");
        Process { node, seed, last_timeout: Instant::ZERO, timeouts: 0 }
    }
}

/// A node that panics in a busy loop.
#[derive(Debug)]
struct Process {
    node: Node,
    /// The seed of the cluster, for the message of the panic.
    seed: u64,
    last_timeout: Instant,
    /// Number of deadlines that the node handled at `last_timeout`.
    timeouts: usize,
}

impl Machine for Process {
    type Command = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: Input<'_, Command>) {
        if let Input::Timeout = input {
            self.timeouts = if self.last_timeout == now { self.timeouts + 1 } else { 1 };
            self.last_timeout = now;

            let story_seed = self.seed / 1000;
            assert!(self.timeouts < BUSY_LOOP, "STORY_SEED={story_seed}: due for ever: {:?}", self.node);
        }

        self.node.handle(now, input);
    }

    fn poll(&mut self) -> Output<Event> {
        self.node.poll()
    }

    fn recycle(&mut self, buffer: Vec<u8>) {
        self.node.recycle(buffer);
    }
}

/// Short intervals, as in the tests of HashiCorp's Serf.
pub(crate) fn quick(name: &str, host: u8) -> Config {
    let mut gossip = serfdom_proto::swim::Config::lan(name.into(), Address::new(&[10, 0, 0, host], 7946));
    gossip.gossip_interval = Duration::from_millis(5);
    gossip.probe_interval = Duration::from_millis(50);
    gossip.probe_timeout = Duration::from_millis(25);
    gossip.stream_timeout = Duration::from_millis(100);
    gossip.suspicion_mult = 1;
    let mut config = Config::new(gossip);
    config.reap_interval = Duration::from_secs(1);
    config.reconnect_interval = Duration::from_millis(100);
    config
}

impl Cluster {
    /// `STORY_SEED=n` in the environment runs each test with other random numbers.
    pub(crate) fn new(story: u64) -> Self {
        let other = std::env::var("STORY_SEED").ok().and_then(|seed| seed.parse::<u64>().ok());
        let seed = story + 1000 * other.unwrap_or(0);

        let mut testbed = Testbed::new(seed);
        testbed.network_mut().link =
            Link { latency: Latency::Fixed(LATENCY), jitter: Duration::ZERO, ..Link::lan() };

        Self { testbed, installations: Vec::new(), seed }
    }

    /// A cluster of nodes `a`, `b`, … that all know each other.
    pub(crate) fn joined(seed: u64, n: usize) -> Self {
        Self::joined_with(seed, n, |_| {})
    }

    /// Like [`Cluster::joined`], with a push/pull every 3 seconds instead of 30. For tests that wait for many of
    /// them.
    pub(crate) fn joined_with_frequent_push_pulls(seed: u64, n: usize) -> Self {
        Self::joined_with(seed, n, |config| config.gossip.push_pull_interval = Duration::from_secs(3))
    }

    fn joined_with(seed: u64, n: usize, change: fn(&mut Config)) -> Self {
        let mut cluster = Self::new(seed);
        for i in 0..n {
            let mut config = quick(&String::from(char::from(b'a' + i as u8)), i as u8 + 1);
            change(&mut config);
            cluster.add_with(config);
        }
        for i in 1..n {
            assert_eq!(cluster.join(i, 0), 1);
        }
        cluster.until("all know each other", |c| (0..n).all(|i| c.alive(i) == n));
        cluster
    }

    pub(crate) fn add(&mut self, name: &str) -> At {
        self.add_with(quick(name, self.testbed.host_count() as u8 + 1))
    }

    pub(crate) fn add_with(&mut self, config: Config) -> At {
        let addr = config.gossip.advertise.clone();
        let mut installation = Installation { config, file: Vec::new(), start_count: 0, events: Vec::new() };
        let process = installation.create_process(self.seed, self.testbed.host_count(), self.now());
        self.installations.push(installation);

        let at = self.testbed.add(addr, process);
        self.collect_events();
        at
    }

    /// Starts a node that is down. It only restores what is in its snapshot file, if it has one.
    pub(crate) fn start(&mut self, at: At) {
        let now = self.now();
        let process = self.installations[at].create_process(self.seed, at, now);

        self.testbed.start(at, process);
        self.collect_events();
    }

    /// Starts a node with a changed configuration.
    pub(crate) fn start_with(&mut self, at: At, change: impl FnOnce(&mut Config)) {
        let config = &mut self.installations[at].config;
        change(config);
        self.testbed.set_addr(at, config.gossip.advertise.clone());

        self.start(at);
    }

    /// The snapshot file of a node.
    pub(crate) fn file(&mut self, at: At) -> &mut Vec<u8> {
        &mut self.installations[at].file
    }

    /// Ends a node without a leave. Its host refuses connections.
    pub(crate) fn kill(&mut self, at: At) {
        self.testbed.kill(at);
    }

    /// Ends a node without a leave. Its host stays silent, so only a suspicion detects the failure.
    pub(crate) fn power_off(&mut self, at: At) {
        self.testbed.power_off(at);
    }

    /// Suspends a node: neither deadlines nor messages reach it.
    pub(crate) fn stop(&mut self, at: At) {
        self.testbed.stall(at, Stall::Frozen);
    }

    /// Resumes a node. Like a real driver, it delivers the held messages before the missed deadlines.
    pub(crate) fn resume(&mut self, at: At) {
        self.testbed.resume(at);
        self.collect_events();
    }

    pub(crate) fn is_up(&self, at: At) -> bool {
        self.testbed.is_up(at)
    }

    pub(crate) fn is_stopped(&self, at: At) -> bool {
        self.is_up(at) && !self.testbed.is_responsive(at)
    }

    /// Cuts the connection between two nodes.
    pub(crate) fn cut(&mut self, a: At, b: At) {
        self.testbed.network_mut().cuts.extend([(a, b), (b, a)]);
    }

    /// Restores the connection between two nodes.
    pub(crate) fn restore_link(&mut self, a: At, b: At) {
        let cuts = &mut self.testbed.network_mut().cuts;
        cuts.remove(&(a, b));
        cuts.remove(&(b, a));
    }

    /// Sets the share of packets that are lost, from 0 to 1.
    pub(crate) fn set_loss(&mut self, loss: f64) {
        self.testbed.network_mut().link.loss = loss;
    }

    /// Sets the delay of a packet from one node to another.
    pub(crate) fn set_latency(&mut self, latency: fn(At, At) -> Duration) {
        let pair_link = move |from, to, link| Link { latency: Latency::Fixed(latency(from, to)), ..link };
        self.testbed.network_mut().pair_link = Some(Arc::new(pair_link));
    }

    pub(crate) fn now(&self) -> Instant {
        self.testbed.now()
    }

    pub(crate) fn node(&self, at: At) -> &Node {
        &self.testbed.machine(at).expect("the node is up").node
    }

    pub(crate) fn addr(&self, at: At) -> Address {
        self.testbed.addr(at).clone()
    }

    pub(crate) fn name(&self, at: At) -> Name {
        self.installations[at].config.gossip.name.clone()
    }

    /// The status of a member, as one node sees it.
    pub(crate) fn status(&self, at: At, name: &str) -> Status {
        self.node(at).member(name.as_bytes()).map_or(Status::None, |member| member.status)
    }

    /// Number of members that a node lists as alive.
    pub(crate) fn alive(&self, at: At) -> usize {
        self.node(at).members().iter().filter(|member| member.status == Status::Alive).count()
    }

    /// Whether a node has nothing to gossip.
    pub(crate) fn is_quiet(&self, at: At) -> bool {
        let gauges = self.node(at).gauges();
        gauges.intent_queue + gauges.event_queue + gauges.query_queue + gauges.gossip_queue == 0
    }

    /// The events about a member that a node has reported since the start.
    pub(crate) fn history(&self, at: At, name: &str) -> Vec<MemberEventKind> {
        let about = |event: &Event| match event {
            Event::Member(event) if event.members[0].name.as_bytes() == name.as_bytes() => Some(event.kind),
            _ => None,
        };
        self.events(at).iter().filter_map(about).collect()
    }

    /// All events that a node has reported since the start.
    pub(crate) fn events(&self, at: At) -> &[Event] {
        &self.installations[at].events
    }

    /// The log of a node since the start.
    pub(crate) fn lines(&self, at: At) -> Vec<&str> {
        self.events(at)
            .iter()
            .filter_map(|event| match event {
                Event::Notice(notice) => Some(notice.text.as_str()),
                _ => None,
            })
            .collect()
    }

    /// Issues a command without waiting for its result.
    pub(crate) fn order(&mut self, at: At, command: impl FnOnce(CommandId) -> Command) -> CommandId {
        let id = self.testbed.command(at, command);
        self.collect_events();
        id
    }

    /// The result of a command, if it has completed.
    pub(crate) fn outcome(&self, at: At, id: CommandId) -> Option<&Outcome> {
        self.events(at).iter().find_map(|event| match event {
            Event::Done { id: done, outcome } if *done == id => Some(outcome),
            _ => None,
        })
    }

    /// Waits for the result of a command.
    pub(crate) fn wait(&mut self, at: At, id: CommandId) -> Outcome {
        self.until("the command ends", |c| c.outcome(at, id).is_some());
        self.outcome(at, id).expect("it has ended").clone()
    }

    pub(crate) fn command(&mut self, at: At, command: impl FnOnce(CommandId) -> Command) -> Outcome {
        let id = self.order(at, command);
        self.wait(at, id)
    }

    pub(crate) fn join_command(
        &self,
        peer: At,
        ignore_old: bool,
    ) -> impl FnOnce(CommandId) -> Command + use<> {
        let peer = Peer { addr: self.addr(peer), name: Some(self.name(peer)) };
        move |id| Command::Join { id, peers: vec![peer], ignore_old }
    }

    /// Joins a node to another one. Returns how many peers were contacted.
    pub(crate) fn join(&mut self, at: At, peer: At) -> usize {
        let join = self.join_command(peer, false);
        match self.command(at, join) {
            Outcome::Joined { contacted, .. } => contacted.len(),
            outcome => panic!("{outcome:?}"),
        }
    }

    pub(crate) fn leave(&mut self, at: At) {
        assert_eq!(self.command(at, |id| Command::Leave { id }), Outcome::Ok);
    }

    pub(crate) fn force_leave(&mut self, at: At, name: &str, prune: bool) -> Outcome {
        let name = Name::from(name);
        self.command(at, |id| Command::ForceLeave { id, name, prune })
    }

    /// Delivers a datagram from an unknown address.
    pub(crate) fn inject(&mut self, at: At, bytes: Vec<u8>) {
        self.testbed.inject(at, RawMessage { from: stranger(), bytes, stream: false });
        self.collect_events();
    }

    /// A stranger connects and sends this Serf state. It lists no members, and does not read the reply.
    pub(crate) fn push_state(&mut self, at: At, state: &PushPull<'_>) {
        let mut user = Vec::new();
        serf::put(&mut user, MessageKind::PushPull, |w| state.write(w));

        let mut bytes = Vec::new();
        let header =
            PushPullHeader { nodes: 0, user_state_len: user.len() as i64, join: true, codecs: Codecs::NONE };
        swim::put(&mut bytes, swim::Kind::PushPull, |w| header.write(w));
        bytes.extend_from_slice(&user);

        self.testbed.inject(at, RawMessage { from: stranger(), bytes, stream: true });
        self.collect_events();
    }

    /// Runs the cluster for this time.
    pub(crate) fn run(&mut self, time: Duration) {
        let end = self.now() + time;
        while self.testbed.step(end) {
            self.collect_events();
        }
    }

    /// Advances the clock without running the nodes. They miss all deadlines at once.
    pub(crate) fn sleep(&mut self, time: Duration) {
        self.testbed.skip(time);
    }

    /// Runs the cluster until a condition holds. Panics after two minutes.
    pub(crate) fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let end = self.now() + Duration::from_secs(120);
        while !holds(self) {
            let is_in_time = self.testbed.step(end);
            assert!(is_in_time, "STORY_SEED={}: not within two minutes: {what}", self.seed / 1000);
            self.collect_events();
        }
    }

    /// When the next message arrives or the next deadline is due.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.testbed.next_activity()
    }

    /// Stores the events that the nodes have reported. Writes to a snapshot file succeed at once.
    fn collect_events(&mut self) {
        while let Some((at, event)) = self.testbed.take_event() {
            let installation = &mut self.installations[at];
            let Event::Snapshot(write) = event else {
                installation.events.push(event);
                continue;
            };

            match write {
                Write::Append { lines, .. } => installation.file.extend_from_slice(&lines),
                Write::Replace { content } => installation.file = content.to_vec(),
            }
            self.testbed.command(at, |_| Command::SnapshotWritten { done: true });
        }
    }
}

/// An address that no node has.
fn stranger() -> Address {
    Address::new(&[10, 9, 9, 9], 9999)
}

/// Random numbers for a test.
pub(crate) fn draws(seed: u64) -> Rng {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    Rng::from_seed(bytes)
}
