//! The cores that all hosts share, and what each piece of work costs.
//!
//! Hosts with work take turns, in the order in which they have become ready. The costs are round figures for an
//! agent on a virtual machine, with the time in the kernel. They serve to compare runs, and predict no real time.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use serfdom_proto::swim::{Input, Instant, Output, StreamAction, StreamEvent};

use crate::NodeIndex;

/// The switch to a process, whose caches are cold.
const TURN: Duration = Duration::from_micros(30);
/// Each datagram that is sent or received, each event or action of a stream, and each deadline.
const MESSAGE: Duration = Duration::from_micros(15);
/// Each byte that is sent or received.
const BYTE: Duration = Duration::from_nanos(8);

/// The hosts that wait for their turn, and the time that has been used.
#[derive(Debug, Default)]
pub(super) struct Processor {
    cores: f64,
    queue: VecDeque<NodeIndex>,
    queued: BTreeSet<NodeIndex>,
    /// Whether a turn is in the schedule, or is running.
    is_running: bool,
    busy_until: Instant,
    used: Duration,
}

impl Processor {
    pub(super) fn set_cores(&mut self, cores: f64) {
        assert!(cores > 0.0, "hosts need more than {cores} cores");
        self.cores = cores;
    }

    pub(super) fn used(&self) -> Duration {
        self.used
    }

    /// Lets a host wait for a turn. Returns the time of a turn to add to the schedule, unless one is planned.
    pub(super) fn enqueue(&mut self, now: Instant, at: NodeIndex) -> Option<Instant> {
        if self.queued.insert(at) {
            self.queue.push_back(at);
        }
        if self.is_running { None } else { self.next_turn(now) }
    }

    /// Returns the host whose turn it is. [`Processor::next_turn`] must follow its work.
    pub(super) fn begin_turn(&mut self, now: Instant) -> Option<NodeIndex> {
        let at = self.queue.pop_front()?;
        self.queued.remove(&at);
        self.charge(now, TURN);
        Some(at)
    }

    /// Returns the time of the next turn, if a host waits.
    pub(super) fn next_turn(&mut self, now: Instant) -> Option<Instant> {
        self.is_running = !self.queue.is_empty();
        self.is_running.then(|| self.busy_until.max(now))
    }

    pub(super) fn charge_input<C>(&mut self, now: Instant, input: &Input<'_, C>) {
        let bytes = match input {
            Input::Datagram { bytes, .. } => bytes.len(),
            Input::Stream { event: StreamEvent::Data(bytes), .. } => bytes.len(),
            _ => 0,
        };
        self.charge(now, MESSAGE + BYTE * bytes as u32);
    }

    pub(super) fn charge_output<E>(&mut self, now: Instant, output: &Output<E>) {
        let bytes = match output {
            Output::Datagram(datagram) => datagram.bytes.len(),
            Output::Stream { action: StreamAction::Write(bytes), .. } => bytes.len(),
            Output::Stream { .. } => 0,
            Output::Event(_) | Output::Timeout(..) => return,
        };
        self.charge(now, MESSAGE + BYTE * bytes as u32);
    }

    fn charge(&mut self, now: Instant, cost: Duration) {
        self.used += cost;
        self.busy_until = self.busy_until.max(now) + cost.div_f64(self.cores);
    }
}
