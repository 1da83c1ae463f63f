//! The process of one machine: whether it runs, its deadline, and the messages that wait for it.

use std::fmt::Debug;
use std::time::Duration;

use serfdom_proto::swim::{Instant, StreamAction, StreamId, Transmit};

use crate::network::NodeIndex;
use crate::testbed::buffer::Buffer;
use crate::testbed::clock::Clock;
use crate::testbed::message::Message;

/// This number of deadlines of one machine at the same simulated time is an endless loop in the machine.
const SPINS: u32 = 100;

/// How a stalled node behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stall {
    /// The process is suspended. Afterwards it reads its messages before its deadlines, like the driver in
    /// `serfdom`.
    Frozen,
    /// Deadlines run, but received and sent messages wait, as if the threads that send and receive were
    /// hanging.
    Deaf,
    /// The node runs until it sends, and blocks there. Received and sent messages wait. Afterwards the node
    /// sends, and handles its deadlines before it reads: when it reads an ack, the probe has already timed
    /// out.
    Blocked,
}

/// How a host responds to the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostState {
    /// The process exists, even if it is stalled. The count tells it from earlier processes.
    Up { start_count: u32 },
    /// The process is down. The operating system refuses connections.
    Down,
    /// The host does not respond.
    PoweredOff,
}

/// An output of a machine for the network.
#[derive(Debug)]
pub(super) enum Outgoing {
    Datagram(Transmit),
    Stream { id: StreamId, action: StreamAction },
}

/// A machine and its environment.
#[derive(Debug)]
pub(super) struct Host<M> {
    /// `None` while the process is down.
    machine: Option<Box<M>>,
    /// Number of times that the process was started.
    start_count: u32,
    has_power: bool,
    clock: Clock,
    /// The machine's next deadline, by its own clock.
    deadline: Option<Instant>,
    /// Simulated time of the next wake-up in the schedule.
    planned_wake: Option<Instant>,
    /// The last time at which a deadline was handled.
    last_timeout: Instant,
    /// Number of deadlines that were handled at that time.
    spins: u32,
    stall: Option<Stall>,
    /// Number of stalls so far. With it, the end of a stall does not end a later one.
    stall_count: u32,
    /// Time that the machine needs for each received message.
    handling_time: Duration,
    /// When the machine has finished the last received message.
    busy_until: Instant,
    inbox: Buffer<Message>,
    /// Messages that a deaf or blocked machine has sent.
    outbox: Buffer<Outgoing>,
}

impl<M: Debug> Host<M> {
    /// Creates a host with power and without a process.
    pub(super) fn new() -> Self {
        Self {
            machine: None,
            start_count: 0,
            has_power: true,
            clock: Clock::default(),
            deadline: None,
            planned_wake: None,
            last_timeout: Instant::ZERO,
            spins: 0,
            stall: None,
            stall_count: 0,
            handling_time: Duration::ZERO,
            busy_until: Instant::ZERO,
            inbox: Buffer::new(),
            outbox: Buffer::new(),
        }
    }

    pub(super) fn machine(&self) -> Option<&M> {
        self.machine.as_deref()
    }

    pub(super) fn machine_mut(&mut self) -> Option<&mut M> {
        self.machine.as_deref_mut()
    }

    pub(super) fn start_count(&self) -> u32 {
        self.start_count
    }

    pub(super) fn state(&self) -> HostState {
        if self.machine.is_some() {
            HostState::Up { start_count: self.start_count }
        } else if self.has_power {
            HostState::Down
        } else {
            HostState::PoweredOff
        }
    }

    /// Starts a process. The host must be [`HostState::Down`].
    pub(super) fn start(&mut self, machine: M) {
        self.machine = Some(Box::new(machine));
        self.start_count += 1;
    }

    /// Ends the process, and drops its waiting messages. Afterwards the host has power.
    pub(super) fn kill(&mut self) {
        self.machine = None;
        self.deadline = None;
        self.stall = None;
        self.inbox = Buffer::new();
        self.outbox = Buffer::new();
        self.has_power = true;
    }

    pub(super) fn power_off(&mut self) {
        self.kill();
        self.has_power = false;
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.stall.is_some()
    }

    pub(super) fn stall_count(&self) -> u32 {
        self.stall_count
    }

    /// Stalls the process, if there is one.
    pub(super) fn stall(&mut self, how: Stall) {
        if self.machine.is_some() {
            self.stall = Some(how);
            self.stall_count += 1;
        }
    }

    /// Ends the stall and returns it.
    pub(super) fn end_stall(&mut self) -> Option<Stall> {
        self.stall.take()
    }

    pub(super) fn set_handling_time(&mut self, time: Duration) {
        self.handling_time = time;
    }

    /// Changes the pace of the clock. That moves the deadline, so the wake-up must be planned again.
    pub(super) fn set_pace(&mut self, now: Instant, ppm: i32) {
        self.clock.set_pace(now, ppm);
        self.planned_wake = None;
    }

    /// Sets the clock. The process must be down.
    pub(super) fn set_clock(&mut self, now: Instant, local: Instant) {
        self.clock.set(now, local);
    }

    pub(super) fn local_time(&self, now: Instant) -> Instant {
        self.clock.local(now)
    }

    /// Whether the process can read a message: it is neither stalled nor busy with an earlier one.
    fn can_read(&self, now: Instant) -> bool {
        self.stall.is_none() && self.busy_until <= now
    }

    /// Whether a message that arrives now need not wait.
    pub(super) fn reads_at_once(&self, now: Instant) -> bool {
        self.can_read(now) && self.inbox.is_empty()
    }

    /// Lets a received message wait. Returns false if the receive buffer is full.
    pub(super) fn hold_incoming(&mut self, message: Message) -> bool {
        let datagram_len = match &message {
            Message::Datagram { bytes, .. } => Some(bytes.len()),
            Message::Stream { .. } => None,
        };
        self.inbox.push(message, datagram_len)
    }

    /// Removes the oldest waiting message, if the process can read it.
    pub(super) fn take_incoming(&mut self, now: Instant) -> Option<Message> {
        if self.can_read(now) { self.inbox.pop() } else { None }
    }

    /// Keeps the process busy for the time that it needs for one message.
    pub(super) fn begin_handling(&mut self, now: Instant) {
        self.busy_until = now + self.handling_time;
    }

    /// Whether the messages of the machine leave the host. Those of a deaf or blocked one wait.
    pub(super) fn can_send(&self) -> bool {
        !matches!(self.stall, Some(Stall::Deaf | Stall::Blocked))
    }

    /// Lets a sent message wait. Returns false if the send buffer is full.
    pub(super) fn hold_outgoing(&mut self, outgoing: Outgoing) -> bool {
        let datagram_len = match &outgoing {
            Outgoing::Datagram(datagram) => Some(datagram.bytes.len()),
            Outgoing::Stream { .. } => None,
        };
        self.outbox.push(outgoing, datagram_len)
    }

    pub(super) fn take_outgoing(&mut self) -> Option<Outgoing> {
        self.outbox.pop()
    }

    /// Sets the deadline, by the clock of the host.
    pub(super) fn set_deadline(&mut self, deadline: Option<Instant>) {
        self.deadline = deadline;
    }

    /// The deadline in simulated time. `None` also while the machine is frozen or blocks on a send.
    fn active_deadline(&self) -> Option<Instant> {
        let is_suspended = match self.stall {
            Some(Stall::Frozen) => true,
            Some(Stall::Blocked) => !self.outbox.is_empty(),
            Some(Stall::Deaf) | None => false,
        };
        if is_suspended {
            return None;
        }

        Some(self.clock.world(self.deadline?))
    }

    /// Whether the machine must handle its deadline.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.active_deadline().is_some_and(|deadline| deadline <= now)
    }

    /// Counts a deadline that the machine handles. Panics if the machine loops.
    pub(super) fn count_timeout(&mut self, at: NodeIndex, now: Instant) {
        if self.last_timeout != now {
            self.last_timeout = now;
            self.spins = 0;
        }

        self.spins += 1;
        let machine = &self.machine;
        assert!(self.spins < SPINS, "node {at} loops: its timer expires again at the same time: {machine:?}");
    }

    /// When the machine next handles a deadline or a waiting message. The time may be in the past.
    pub(super) fn next_work(&self) -> Option<Instant> {
        let deadline = self.active_deadline();
        if self.stall.is_some() || self.inbox.is_empty() {
            return deadline;
        }

        match deadline {
            Some(deadline) => Some(deadline.min(self.busy_until)),
            None => Some(self.busy_until),
        }
    }

    /// Returns the time of a wake-up to add to the schedule, unless one is planned early enough.
    pub(super) fn plan_wake(&mut self, now: Instant) -> Option<Instant> {
        let next = self.next_work()?.max(now);
        if self.planned_wake.is_some_and(|planned| planned <= next) {
            return None;
        }

        self.planned_wake = Some(next);
        Some(next)
    }

    /// Records that the wake-up for this time has left the schedule.
    pub(super) fn clear_wake(&mut self, time: Instant) {
        if self.planned_wake == Some(time) {
            self.planned_wake = None;
        }
    }
}
