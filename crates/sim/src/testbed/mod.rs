//! Hosts that run any [`Machine`] on a virtual network, in virtual time.
//!
//! [`Testbed`] has the event loop. It connects these parts:
//!
//! - `medium.rs` has the time and the schedule. It delays, duplicates and loses packets.
//! - `streams.rs` has the connections. It retransmits their lost packets.
//! - `host.rs` has one process, with its clock, deadline and socket buffers.
//! - `processor.rs` has the cores, if the hosts share them.

mod buffer;
mod clock;
pub(crate) mod host;
pub(crate) mod interface;
mod medium;
mod message;
mod processor;
pub(crate) mod recorder;
mod streams;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::mem;
use std::time::Duration;

use serfdom_proto::swim::{Address, CommandId, Input, Instant, Machine, Output, Rng, StreamEvent};

use crate::digest::Digest;
use crate::network::{Network, NodeIndex, Traffic};
use crate::random::random;
use crate::testbed::host::{Host, HostState, Outgoing, Stall};
use crate::testbed::interface::Firewall;
use crate::testbed::medium::Medium;
use crate::testbed::message::{EndId, Message, ResetReason, Scheduled, StreamItem};
use crate::testbed::processor::Processor;
use crate::testbed::recorder::{RawMessage, Recorder};
use crate::testbed::streams::Streams;

/// Most messages that a host reads in one turn on shared cores, like the driver in `serfdom`.
const MESSAGES_PER_TURN: usize = 64;

/// Hosts on a virtual network, each with one [`Machine`].
///
/// A testbed is the driver of all its machines. It carries their datagrams and streams, and advances the time
/// from one deadline or arrival to the next. The result depends only on the seed, the machines and the calls
/// made.
///
/// Use it for [`Membership`](serfdom_proto::swim::Membership), or for a machine of your own.
/// [`Sim`](crate::Sim) is a testbed of Serf nodes that also has their configurations and snapshot files.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use serfdom_proto::swim::{Address, Command, Config, Membership, Peer};
/// use serfdom_sim::Testbed;
///
/// let mut testbed = Testbed::new(42);
/// for (name, number) in [("a", 1), ("b", 2)] {
///     let addr = Address::new(&[10, 0, 0, number], 7946);
///     let config = Config::lan(name.into(), addr.clone());
///     let machine = Membership::new(config, [number; 32], testbed.now(), Box::new(())).unwrap();
///     testbed.add(addr, machine);
/// }
///
/// let first = Peer { addr: testbed.addr(0).clone(), name: None };
/// testbed.command(1, |id| Command::Join { id, peers: vec![first] });
///
/// let until = testbed.now() + Duration::from_secs(5);
/// while testbed.step(until) {}
/// assert_eq!(testbed.machine(0).unwrap().gossip().members().present(), 2);
/// ```
///
/// # Panics
///
/// Each method that takes a [`NodeIndex`] panics if no host has this index.
#[derive(Debug)]
#[non_exhaustive]
pub struct Testbed<M: Machine> {
    medium: Medium,
    streams: Streams,
    hosts: Vec<Host<M>>,
    /// `None` while work takes no time.
    processor: Option<Processor>,
    events: VecDeque<(NodeIndex, M::Event)>,
    /// Returns the time that the disk needs, if an event requests a write.
    write_time: fn(&M::Event) -> Option<Duration>,
    recorder: Option<Recorder>,
    digest: Digest,
    command_count: u64,
    /// The host whose machine last received an input.
    last_recipient: NodeIndex,
    /// The sender, if the last step delivered a datagram.
    last_sender: Option<NodeIndex>,
}

/// The result of one step of the event loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing was scheduled.
    Idle,
    /// The testbed has processed an entry of the schedule.
    Processed,
    /// A disk write of this host has ended. The owner of the disk reports that to the machine.
    WriteEnded(NodeIndex),
    /// The same for a write of replicated state.
    StateWriteEnded(NodeIndex),
}

impl<M: Machine + Debug> Testbed<M> {
    /// Creates a testbed without hosts. The seed selects the latencies and losses of the network.
    pub fn new(seed: u64) -> Self {
        Self::with_disks(seed, |_| None)
    }

    /// Creates a testbed that schedules a [`Step::WriteEnded`] for each event that has a `write_time`.
    pub(crate) fn with_disks(seed: u64, write_time: fn(&M::Event) -> Option<Duration>) -> Self {
        Self {
            medium: Medium::new(random(seed, 0, 0)),
            streams: Streams::default(),
            hosts: Vec::new(),
            processor: None,
            events: VecDeque::new(),
            write_time,
            recorder: None,
            digest: Digest::new(),
            command_count: 0,
            last_recipient: 0,
            last_sender: None,
        }
    }

    /// The network between the hosts. At first all links are [`Link::lan`](crate::Link::lan).
    pub fn network(&self) -> &Network {
        &self.medium.network
    }

    /// Changes the network. A change applies to the packets that are sent afterwards.
    pub fn network_mut(&mut self) -> &mut Network {
        &mut self.medium.network
    }

    /// The network traffic so far.
    pub fn traffic(&self) -> Traffic {
        self.medium.traffic
    }

    /// Exchanges the network and the counters of its traffic for those of the caller.
    pub(crate) fn swap_network(&mut self, network: &mut Network, traffic: &mut Traffic) {
        mem::swap(&mut self.medium.network, network);
        mem::swap(&mut self.medium.traffic, traffic);
    }

    /// The random numbers of the network.
    pub(crate) fn rng(&mut self) -> &mut Rng {
        self.medium.rng()
    }

    /// Adds a host and starts this machine on it. Create the machine with the time [`Testbed::now`].
    pub fn add(&mut self, addr: Address, machine: M) -> NodeIndex {
        self.add_with_clock(addr, machine, self.now())
    }

    /// [`Testbed::add`] for a host whose clock shows this time.
    pub(crate) fn add_with_clock(&mut self, addr: Address, machine: M, clock: Instant) -> NodeIndex {
        let at = self.hosts.len();
        self.hosts.push(Host::new());
        self.set_clock(at, clock);
        self.medium.add_interface(addr);
        self.streams.add_host();

        self.start(at, machine);
        at
    }

    /// Starts a machine on a host. Create the machine with the time [`Testbed::local_time`].
    ///
    /// A running machine is killed first. If several hosts have one address, the host that was started last
    /// receives its packets.
    pub fn start(&mut self, at: NodeIndex, machine: M) {
        self.kill(at);

        self.hosts[at].start(machine);
        self.medium.add_route(at);
        self.drain(at);
    }

    /// Changes the address of a host. No new datagram or stream reaches it until [`Testbed::start`].
    pub fn set_addr(&mut self, at: NodeIndex, addr: Address) {
        self.medium.set_addr(at, addr);
    }

    /// Changes the address of a host whose machine keeps running.
    pub(crate) fn move_host(&mut self, at: NodeIndex, addr: Address) {
        self.medium.set_addr(at, addr);
        self.medium.add_route(at);
    }

    /// Kills the process of a host. Its operating system resets the open streams and refuses new ones.
    pub fn kill(&mut self, at: NodeIndex) {
        self.hosts[at].kill();
        self.streams.abort_all(&mut self.medium, at);
    }

    /// Cuts the power of a host. Its peers receive no reset and no refusal.
    pub fn power_off(&mut self, at: NodeIndex) {
        self.hosts[at].power_off();
        self.streams.discard_all(at);
    }

    /// Sets the firewall of a host. It stays across restarts.
    pub fn set_firewall(&mut self, at: NodeIndex, firewall: Firewall) {
        self.medium.set_firewall(at, firewall);
    }

    /// Stalls a machine until [`Testbed::resume`] is called.
    pub fn stall(&mut self, at: NodeIndex, how: Stall) {
        self.hosts[at].stall(how);
    }

    /// Stalls a machine for this time.
    pub fn stall_for(&mut self, at: NodeIndex, how: Stall, time: Duration) {
        self.stall(at, how);

        let stall = self.hosts[at].stall_count();
        self.medium.plan(self.now() + time, Scheduled::Resume { at, stall });
    }

    /// Ends the stall of a machine.
    ///
    /// # Panics
    ///
    /// If the machine loops: see [`Testbed::step`].
    pub fn resume(&mut self, at: NodeIndex) {
        let Some(how) = self.hosts[at].end_stall() else { return };

        while let Some(outgoing) = self.hosts[at].take_outgoing() {
            self.send(at, outgoing);
        }

        if how == Stall::Blocked {
            while self.hosts[at].is_due(self.now()) {
                self.deliver_timeout(at);
            }
        }

        self.wake(at);
    }

    /// Sets the time that a machine needs for each datagram and each stream event, while others wait. Zero by
    /// default.
    pub fn set_handling(&mut self, at: NodeIndex, time: Duration) {
        self.hosts[at].set_handling_time(time);
    }

    /// Lets all hosts take turns on this many cores.
    pub(crate) fn share_cores(&mut self, cores: f64) {
        self.processor.get_or_insert_default().set_cores(cores);
    }

    /// The time that all hosts have used of the shared cores.
    pub(crate) fn cpu_time(&self) -> Duration {
        self.processor.as_ref().map_or(Duration::ZERO, Processor::used)
    }

    /// Sets how much faster than simulated time the clock of a host runs, in parts per million. Values below
    /// -900,000 count as -900,000.
    pub fn set_pace(&mut self, at: NodeIndex, ppm: i32) {
        self.hosts[at].set_pace(self.medium.now(), ppm);
        self.plan_wake(at);
    }

    /// Sets the clock of a host whose machine is down.
    pub(crate) fn set_clock(&mut self, at: NodeIndex, clock: Instant) {
        self.hosts[at].set_clock(self.medium.now(), clock);
    }

    /// Schedules a [`Step::StateWriteEnded`] for the current process of a host.
    pub(crate) fn plan_state_write(&mut self, at: NodeIndex, time: Duration) {
        let start_count = self.hosts[at].start_count();
        self.medium.plan(self.now() + time, Scheduled::StateWriteEnd { at, start_count });
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.medium.now()
    }

    /// The time that the clock of a host shows. It differs from [`Testbed::now`] after [`Testbed::set_pace`].
    pub fn local_time(&self, at: NodeIndex) -> Instant {
        self.hosts[at].local_time(self.now())
    }

    /// Number of hosts, including those that are down.
    pub fn host_count(&self) -> usize {
        self.hosts.len()
    }

    /// The machine of a host. `None` while it is down.
    pub fn machine(&self, at: NodeIndex) -> Option<&M> {
        self.hosts[at].machine()
    }

    /// The machines that are up.
    pub fn machines(&self) -> impl Iterator<Item = &M> {
        self.hosts.iter().filter_map(Host::machine)
    }

    /// The address of a host.
    pub fn addr(&self, at: NodeIndex) -> &Address {
        self.medium.addr(at)
    }

    /// Whether the process of a host exists. A stalled process does.
    pub fn is_up(&self, at: NodeIndex) -> bool {
        self.machine(at).is_some()
    }

    /// Whether a machine is up and not stalled.
    pub fn is_responsive(&self, at: NodeIndex) -> bool {
        self.is_up(at) && !self.hosts[at].is_stalled()
    }

    /// Number of connections, including half-open ones.
    pub fn connections(&self) -> usize {
        self.streams.connections()
    }

    /// The bytes of the largest connection since the last call, both directions together, headers included.
    pub(crate) fn take_largest_connection(&mut self) -> u64 {
        self.streams.take_largest()
    }

    /// A hash that is equal for two runs only if the same messages were delivered to the same hosts at the
    /// same times.
    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }

    /// The sender and the recipient, if the last step delivered a datagram.
    pub(crate) fn last_datagram(&self) -> Option<(NodeIndex, NodeIndex)> {
        Some((self.last_sender?, self.last_recipient))
    }

    /// The host whose machine last received an input.
    pub(crate) fn last_recipient(&self) -> NodeIndex {
        self.last_recipient
    }

    pub(crate) fn recorder(&self) -> Option<&Recorder> {
        self.recorder.as_ref()
    }

    /// Offers the messages that machines receive from now on to this recorder.
    pub(crate) fn set_recorder(&mut self, recorder: Recorder) {
        self.recorder = Some(recorder);
    }

    /// Sends a command with a new ID to a machine, and returns the ID. A machine that is down ignores the
    /// command. A frozen machine handles it: check [`Testbed::is_responsive`] first.
    pub fn command(&mut self, at: NodeIndex, command: impl FnOnce(CommandId) -> M::Command) -> CommandId {
        self.command_count += 1;
        let id = CommandId(self.command_count);

        self.digest.word(self.now().as_nanos());
        self.input(at, Input::Command(command(id)));
        id
    }

    /// Delivers a message to a machine at once. It is lost if the machine is down or stalled. A stream is
    /// reset after the last byte, so the machine cannot reply.
    pub fn inject(&mut self, at: NodeIndex, message: RawMessage) {
        if !self.is_responsive(at) {
            return;
        }

        let RawMessage { from, mut bytes, stream } = message;
        self.digest.word(self.now().as_nanos());
        self.digest.bytes(&bytes);

        if !stream {
            self.input(at, Input::Datagram { from, bytes: &mut bytes });
            return;
        }

        let id = self.streams.take_accepted_id(at);
        for event in [StreamEvent::Accepted { from }, StreamEvent::Data(&bytes)] {
            self.input(at, Input::Stream { id, event });
        }
        // A full state waits for a deadline, and would be dropped at the reset.
        if self.hosts[at].is_due(self.now()) {
            self.input(at, Input::Timeout);
        }
        self.input(at, Input::Stream { id, event: StreamEvent::Failed(ResetReason::ByPeer.to_string()) });
    }

    /// Calls `change` with a machine and the time of its clock, and then performs the outputs of the machine.
    /// Does nothing if the machine is down.
    pub fn with_machine(&mut self, at: NodeIndex, change: impl FnOnce(&mut M, Instant)) {
        let local_time = self.local_time(at);
        let Some(machine) = self.hosts[at].machine_mut() else { return };
        change(machine, local_time);

        self.last_recipient = at;
        self.drain(at);
    }

    /// Removes and returns the oldest event that the machines have reported. Events stay until they are
    /// taken.
    pub fn take_event(&mut self) -> Option<(NodeIndex, M::Event)> {
        self.events.pop_front()
    }

    /// When the next deadline expires, the next packet arrives or is sent again, or a timed stall ends.
    /// `None` if nothing happens until the next call that changes the testbed. It visits all hosts.
    pub fn next_activity(&self) -> Option<Instant> {
        let work = self.hosts.iter().filter_map(Host::next_work);
        let next = work.chain(self.medium.next_entry()).min()?;
        Some(next.max(self.now()))
    }

    /// Advances the time without running the machines, as if all hosts were suspended. The following steps
    /// process the deadlines and arrivals that were missed.
    pub fn skip(&mut self, time: Duration) {
        self.medium.advance_to(self.now() + time);
    }

    /// Processes the next deadline or arrival. If there is none up to `until`, advances to that time and
    /// returns false.
    ///
    /// # Panics
    ///
    /// If a machine loops: its deadline expires 100 times at the same simulated time.
    pub fn step(&mut self, until: Instant) -> bool {
        self.process_next(until) != Step::Idle
    }

    /// [`Testbed::step`] for a caller that has disks.
    pub(crate) fn process_next(&mut self, until: Instant) -> Step {
        let Some((time, entry)) = self.medium.pop(until) else {
            self.medium.advance_to(until);
            return Step::Idle;
        };

        self.medium.advance_to(time);
        self.medium.traffic.steps += 1;
        self.last_sender = None;

        match entry {
            Scheduled::Wake(at) => {
                self.hosts[at].clear_wake(time);
                self.wake(at);
            }
            Scheduled::Turn => self.run_turn(),
            Scheduled::Arrival(message) => self.receive(message),
            Scheduled::Retransmission(end) => self.streams.retransmit(&mut self.medium, end),
            Scheduled::Resume { at, stall } => {
                if self.hosts[at].stall_count() == stall {
                    self.resume(at);
                }
            }
            Scheduled::WriteEnd { at, start_count } => {
                // The operating system also finishes the write of a killed process.
                let host = &self.hosts[at];
                if host.start_count() == start_count && host.state() != HostState::PoweredOff {
                    return Step::WriteEnded(at);
                }
            }
            Scheduled::StateWriteEnd { at, start_count } => {
                if self.hosts[at].state() == (HostState::Up { start_count }) {
                    return Step::StateWriteEnded(at);
                }
            }
        }
        Step::Processed
    }

    /// Handles a message that arrives at a host. It waits if the machine is stalled or busy.
    fn receive(&mut self, message: Message) {
        let recipient = match &message {
            Message::Datagram { to, .. } => Some(*to),
            Message::Stream { to, item } => self.receive_stream_item(*to, item),
        };
        let Some(at) = recipient else { return };
        if !self.is_up(at) {
            return;
        }

        let host = &mut self.hosts[at];
        if self.processor.is_none() && host.reads_at_once(self.medium.now()) {
            self.deliver(at, message);
        } else if !host.hold_incoming(message) {
            self.medium.traffic.dropped += 1;
        }

        self.plan_wake(at);
    }

    /// Passes an item to the operating system of its host. Returns the host, if the item is for its process.
    fn receive_stream_item(&mut self, to: EndId, item: &StreamItem) -> Option<NodeIndex> {
        let at = self.streams.host(to)?;
        let is_for_process = self.streams.receive(&mut self.medium, to, item, self.hosts[at].state());
        if is_for_process { Some(at) } else { None }
    }

    /// Passes one input to a machine: the next waiting message or, if there is none, an expired deadline.
    /// On shared cores, the machine waits for its turn instead.
    fn wake(&mut self, at: NodeIndex) {
        let now = self.now();
        let host = &mut self.hosts[at];
        if let Some(processor) = &mut self.processor
            && host.next_work().is_some_and(|time| time <= now)
        {
            if let Some(time) = processor.enqueue(now, at) {
                self.medium.plan(time, Scheduled::Turn);
            }
            return;
        }

        if let Some(message) = host.take_incoming(now) {
            self.deliver(at, message);
        } else if host.is_due(now) {
            self.deliver_timeout(at);
        }

        self.plan_wake(at);
    }

    /// Lets the next host on the shared cores read its messages, and then handle its deadline.
    fn run_turn(&mut self) {
        let now = self.now();
        if let Some(at) = self.processor.as_mut().and_then(|processor| processor.begin_turn(now)) {
            for _ in 0..MESSAGES_PER_TURN {
                let Some(message) = self.hosts[at].take_incoming(now) else { break };
                self.deliver(at, message);
            }
            if self.hosts[at].is_due(now) {
                self.deliver_timeout(at);
            }
            self.plan_wake(at);
        }

        if let Some(time) = self.processor.as_mut().and_then(|processor| processor.next_turn(now)) {
            self.medium.plan(time, Scheduled::Turn);
        }
    }

    fn plan_wake(&mut self, at: NodeIndex) {
        if let Some(time) = self.hosts[at].plan_wake(self.medium.now()) {
            self.medium.plan(time, Scheduled::Wake(at));
        }
    }

    fn deliver_timeout(&mut self, at: NodeIndex) {
        self.hosts[at].count_timeout(at, self.medium.now());
        self.input(at, Input::Timeout);
    }

    /// Passes a message to a machine.
    fn deliver(&mut self, at: NodeIndex, message: Message) {
        let now = self.now();
        self.hosts[at].begin_handling(now);
        self.digest.word(now.as_nanos());

        match message {
            Message::Datagram { from, bytes, .. } => self.deliver_datagram(at, from, bytes),
            Message::Stream { to, item } => self.deliver_stream_item(at, to, item),
        }
    }

    fn deliver_datagram(&mut self, at: NodeIndex, sender: NodeIndex, mut bytes: Vec<u8>) {
        self.medium.traffic.delivered += 1;
        self.digest.word((sender as u64) << 32 | at as u64);
        self.digest.bytes(&bytes);
        self.last_sender = Some(sender);

        let from = self.medium.addr(sender).clone();
        if let Some(recorder) = &mut self.recorder {
            recorder.sample_datagram(&from, &bytes);
        }

        self.input(at, Input::Datagram { from, bytes: &mut bytes });
        self.recycle(at, bytes);
    }

    /// Passes an item to a machine, unless its end is closed.
    fn deliver_stream_item(&mut self, at: NodeIndex, to: EndId, item: StreamItem) {
        let Some(stream) = self.streams.open_stream(to) else { return };
        let peer = self.medium.addr(stream.peer);

        if let StreamItem::Data(bytes) = &item {
            self.digest.bytes(bytes);
            // Only the data of the machine that dialled can be replayed over a new stream.
            if to.is_accepting()
                && let Some(recorder) = &mut self.recorder
            {
                recorder.sample_stream_message(peer, bytes);
            }
        }
        self.digest.word(item.digest_code() << 56 | stream.id.0);

        if let StreamItem::Reset(_) = item {
            self.streams.discard(to);
        }

        let event = item.to_event(peer);
        self.input(at, Input::Stream { id: stream.id, event });
    }

    /// Passes an input to a machine, unless it is down.
    pub(crate) fn input(&mut self, at: NodeIndex, input: Input<'_, M::Command>) {
        if let Some(processor) = &mut self.processor {
            processor.charge_input(self.medium.now(), &input);
        }
        self.with_machine(at, |machine, now| machine.handle(now, input));
    }

    /// Performs all outputs of a machine.
    fn drain(&mut self, at: NodeIndex) {
        while let Some(machine) = self.hosts[at].machine_mut() {
            let output = machine.poll();
            if let Some(processor) = &mut self.processor {
                processor.charge_output(self.medium.now(), &output);
            }

            match output {
                Output::Datagram(datagram) => self.send(at, Outgoing::Datagram(datagram)),
                Output::Stream { id, action } => self.send(at, Outgoing::Stream { id, action }),
                Output::Event(event) => self.report(at, event),
                Output::Timeout(deadline, _) => {
                    self.hosts[at].set_deadline(deadline);
                    self.plan_wake(at);
                    return;
                }
            }
        }
    }

    fn report(&mut self, at: NodeIndex, event: M::Event) {
        if let Some(time) = (self.write_time)(&event) {
            let start_count = self.hosts[at].start_count();
            self.medium.plan(self.now() + time, Scheduled::WriteEnd { at, start_count });
        }

        self.events.push_back((at, event));
    }

    /// Passes an output of a machine to the network. It waits if the machine is deaf or blocked.
    fn send(&mut self, at: NodeIndex, outgoing: Outgoing) {
        let host = &mut self.hosts[at];
        if !host.can_send() {
            if !host.hold_outgoing(outgoing) {
                self.medium.traffic.dropped += 1;
            }
            return;
        }

        match outgoing {
            Outgoing::Datagram(datagram) => {
                if let Some(lost) = self.medium.send_datagram(at, &datagram.to, datagram.bytes) {
                    self.recycle(at, lost);
                }
            }
            Outgoing::Stream { id, action } => {
                self.streams.perform(&mut self.medium, at, host.start_count(), id, action);
            }
        }
    }

    /// Returns the memory of a datagram to a machine.
    fn recycle(&mut self, at: NodeIndex, bytes: Vec<u8>) {
        if let Some(machine) = self.hosts[at].machine_mut() {
            machine.recycle(bytes);
        }
    }
}
