//! The task of a driver.
//!
//! It follows the loop in [`serfdom_proto::swim::machine`]: wait, feed, drain. It sleeps until input arrives
//! or the machine's deadline is reached. Only the watch of the host's address adds a deadline, for a node without peers.
//!
//! Each iteration checks all sources in a fixed order, each up to a limit: requests of the program, streams,
//! datagrams, the deadline. So a flood of packets delays neither a leave nor a probe, and many requests do
//! not keep a node from receiving. The deadline comes last, because a timeout must not count an ack as
//! missing that is already in the socket buffer. A driver that is late, because the process was stopped or
//! starved, first reads more datagrams than usual.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::task::{Context, Poll};
use std::time::Duration;

use serfdom_proto::swim::{CommandId, Input, Instant, Machine, Name, Output, Reason, StreamEvent, StreamId};

use crate::clock::Clock;
use crate::driver::address_watch::{AddressWatch, Reachability};
use crate::driver::alarm::Alarm;
use crate::driver::datagrams::{DatagramSocket, Received};
use crate::driver::diagnostics::Diagnostics;
use crate::driver::handler::{Effect, EventHandler, Subscription};
use crate::driver::requests::{Caller, CloseReason, Request, RequestQueue};
use crate::driver::shared::SharedMachine;
use crate::driver::stream_task::Report;
use crate::driver::streams::Streams;
use crate::runtime::{self, Runtime, yield_now, yield_to_sockets};
use crate::transport::Sockets;

/// Limit for the requests, for the stream reports and for the datagrams of one iteration. Reading several
/// datagrams saves wake-ups under load. The limit keeps an iteration to about a millisecond.
const INPUTS_PER_TURN: usize = 64;
/// After an iteration of this length, such as a step of a large merge, pings may be waiting.
const LONG_TURN: Duration = Duration::from_millis(1);
/// A driver that is this late for a deadline reads more datagrams than usual first.
const LATE: Duration = Duration::from_millis(100);
/// A driver that is this late for its alarm counts a stall. Peers wait this long for an ack by default.
const STALL: Duration = Duration::from_millis(500);
/// How many times [`INPUTS_PER_TURN`] datagrams a late driver reads. The socket buffer holds about this many
/// gossip datagrams. Reading them takes a few dozen milliseconds.
const CATCH_UP_BURSTS: usize = 64;

/// Connects a machine with its sockets, its timer, its requests and the handler of its events.
pub(super) struct EventLoop<H: EventHandler> {
    streams: Streams,
    datagrams: DatagramSocket,
    address_watch: Option<AddressWatch>,
    alarm: Alarm,
    clock: Clock,
    deadline: Option<Deadline>,
    /// The start of the latest iteration.
    woke_at: Instant,
    /// The end of the latest stall, so that no time counts twice.
    stall_ended_at: Instant,
    diagnostics: Diagnostics,
    handler: H,
    subscriptions: Receiver<Subscription<H>>,
    /// The callers that wait for the results of their commands.
    callers: BTreeMap<CommandId, Caller<H>>,
    must_stop: bool,
    machine: Arc<SharedMachine<H::Machine>>,
    /// Dropped last, which notifies the senders that the driver has stopped.
    requests: RequestQueue<H>,
}

/// When the machine must run next, and what is due then.
#[derive(Clone, Copy)]
struct Deadline {
    at: Instant,
    reason: Reason,
}

/// The input that was taken from its queue while the loop waited.
struct Pending<H: EventHandler> {
    requests: Vec<Request<H>>,
    report: Option<Report>,
}

impl<H: EventHandler> EventLoop<H> {
    pub(super) fn new(
        machine: Arc<SharedMachine<H::Machine>>,
        handler: H,
        requests: RequestQueue<H>,
        subscriptions: Receiver<Subscription<H>>,
        sockets: Sockets,
        runtime: &Arc<dyn Runtime>,
        node: &Name,
    ) -> Self {
        let clock = Clock::new(runtime);
        Self {
            streams: Streams::new(runtime.clone(), sockets.listener, sockets.dialer, node.clone()),
            datagrams: DatagramSocket::new(sockets.datagrams, clock.clone()),
            address_watch: None,
            alarm: Alarm::new(runtime.clone()),
            deadline: None,
            woke_at: clock.now(),
            stall_ended_at: clock.now(),
            clock,
            diagnostics: Diagnostics::new(node.clone()),
            handler,
            subscriptions,
            callers: BTreeMap::new(),
            must_stop: false,
            machine,
            requests,
        }
    }

    pub(super) fn watch_address(&mut self, watch: Option<AddressWatch>) {
        self.address_watch = watch;
    }

    /// Handles the output that the machine has produced at its creation.
    pub(super) fn handle_first_output(&mut self) {
        self.with_machine(|this, machine| this.finish_turn(machine, true));
    }

    /// Runs until a request or the handler stops the driver.
    pub(super) async fn run(mut self) {
        loop {
            let has_run_requests = self.turn().await;
            if self.must_stop {
                break;
            }

            let now = self.clock.now();
            let awaits_input = match self.deadline.filter(|next| next.at <= now).map(|next| next.reason) {
                // The program may follow its change with another one. If that comes first, both share their datagrams.
                Some(Reason::Gossip) => has_run_requests,
                // The end of a stream may follow a full state, and shows that its sender may have given up.
                Some(Reason::PushPull) => true,
                _ => false,
            };
            // Under a flood of packets this loop never waits, and the program's tasks may share the thread.
            if now.since(self.woke_at) >= LONG_TURN || awaits_input {
                yield_to_sockets().await;
            } else {
                yield_now().await;
            }
        }

        self.with_machine(|this, machine| {
            this.handler.before_end(machine);
            this.drain(machine);
            this.handler.after_turn(machine, this.diagnostics.stats());
        });

        // Variables are dropped in reverse order, also if the runtime drops this task.
        let Self { requests, callers, handler, subscriptions, streams, datagrams, .. } = self;
        datagrams.close().await;
        streams.stop().await;
        drop(handler);
        drop(subscriptions);
        drop(callers);
        requests.close().await;
    }

    /// One iteration: waits for input and feeds it to the machine. Returns whether it included requests.
    async fn turn(&mut self) -> bool {
        let mut pending = Pending { requests: Vec::new(), report: None };
        poll_fn(|cx| self.poll_input(cx, &mut pending)).await;
        let has_requests = !pending.requests.is_empty();

        let now = self.clock.now();
        self.record_wake(now);
        self.check_address(now);
        let is_late = self.deadline.is_some_and(|deadline| deadline.at + LATE <= now);
        if is_late {
            // Until tokio has looked at a socket again, it reports that no datagram is waiting.
            yield_to_sockets().await;
        }
        let bursts = if is_late { CATCH_UP_BURSTS } else { 1 };

        for burst in 1..=bursts {
            let is_finished = self.with_machine(|this, machine| {
                this.handler.before_turn(machine);
                let received = this.feed(machine, &mut pending);
                let is_finished = received == Received::All || burst == bursts;
                if is_finished {
                    this.finish_turn(machine, has_requests);
                } else {
                    this.drain(machine);
                }
                is_finished
            });
            if is_finished || self.must_stop {
                break;
            }
            yield_now().await;
        }
        has_requests
    }

    /// Waits until one of the sources has input.
    fn poll_input(&mut self, cx: &mut Context<'_>, pending: &mut Pending<H>) -> Poll<()> {
        if self.requests.poll_take(cx, &mut pending.requests, INPUTS_PER_TURN).is_ready() {
            return Poll::Ready(());
        }
        if self.alarm.poll(cx).is_ready() {
            return Poll::Ready(());
        }
        if let Poll::Ready(report) = self.streams.poll_report(cx) {
            pending.report = report;
            return Poll::Ready(());
        }
        self.datagrams.poll_ready(cx)
    }

    /// The machine is locked only to read and to move, because the check makes system calls and writes the log.
    fn check_address(&mut self, now: Instant) {
        let Some(watch) = self.address_watch.as_mut().filter(|watch| watch.is_due(now)) else { return };
        let Some(peers) = self.machine.read(|machine| H::gossip(machine).map(Reachability::of)) else {
            return;
        };

        let machine = &self.machine;
        watch.check(now, &peers, &mut |address| machine.change(|machine| H::move_to(machine, now, address)));
    }

    fn record_wake(&mut self, now: Instant) {
        self.diagnostics.count_wake();
        self.detect_stall(now);
        self.woke_at = now;
    }

    fn detect_stall(&mut self, now: Instant) {
        // A deadline can lie in the past when the machine sets it. That is no stall.
        if let Some(due) =
            self.deadline.map(|deadline| deadline.at.max(self.woke_at).max(self.stall_ended_at))
            && due + STALL < now
        {
            self.diagnostics.record_stall(now.since(due));
            self.stall_ended_at = now;
        }
    }

    /// Runs a part of an iteration under the lock. Then publishes the counters and writes the log.
    fn with_machine<T>(&mut self, work: impl FnOnce(&mut Self, &mut H::Machine) -> T) -> T {
        let shared = self.machine.clone();
        let result = shared.change(|machine| work(self, machine));

        shared.set_driver_stats(self.diagnostics.stats());
        self.diagnostics.write_log();
        result
    }

    /// Feeds one burst of requests, stream reports and datagrams to the machine.
    fn feed(&mut self, machine: &mut H::Machine, pending: &mut Pending<H>) -> Received {
        for request in pending.requests.drain(..) {
            self.run_request(machine, request);
        }

        let mut random = [0; 8];
        if runtime::random(self.clock.runtime(), &mut random).is_ok() {
            machine.add_entropy(random);
        }

        for _ in 0..INPUTS_PER_TURN {
            let Some(report) = pending.report.take().or_else(|| self.streams.try_report()) else { break };
            self.feed_report(machine, report);
        }

        self.datagrams.receive(INPUTS_PER_TURN, machine, &mut self.diagnostics)
    }

    fn run_request(&mut self, machine: &mut H::Machine, request: Request<H>) {
        match request {
            Request::Send(command) => machine.handle(self.clock.now(), Input::Command(command)),
            Request::Execute { id, command, caller } => {
                self.callers.insert(id, caller);
                machine.handle(self.clock.now(), Input::Command(command));
            }
            Request::Derive { id, derive, caller } => {
                let command = derive(machine);
                self.run_request(machine, Request::Execute { id, command, caller });
            }
            Request::SendAndConfirm { command, done } => {
                machine.handle(self.clock.now(), Input::Command(command));
                let _ = done.send(());
            }
            Request::Run(action) => action(&mut self.handler, machine),
            Request::Wake => {}
            Request::Stop => self.must_stop = true,
        }
    }

    fn feed_report(&mut self, machine: &mut H::Machine, report: Report) {
        match report {
            Report::Accepted { connecting, from, slot } => {
                let id = self.streams.adopt(connecting, slot);
                self.feed_stream_event(machine, id, StreamEvent::Accepted { from });
            }
            Report::AcceptFailed => self.diagnostics.count_accept_error(),
            Report::Data { id, bytes, end } => {
                for event in [StreamEvent::Data(&bytes)].into_iter().chain(end) {
                    self.feed_stream_event(machine, id, event);
                }
            }
            Report::Event { id, event } => self.feed_stream_event(machine, id, event),
        }
    }

    fn feed_stream_event(&mut self, machine: &mut H::Machine, id: StreamId, event: StreamEvent<'_>) {
        // The machine may have closed the stream while the report was queued.
        if !self.streams.is_open(id) {
            return;
        }

        if matches!(event, StreamEvent::Failed(_) | StreamEvent::Refused(_)) {
            self.streams.abort(id);
        }
        machine.handle(self.clock.now(), Input::Stream { id, event });
    }

    /// Ends an iteration: runs the machine if its deadline has passed, and handles its output.
    fn finish_turn(&mut self, machine: &mut H::Machine, has_requests: bool) {
        let began = self.clock.now();
        // A stall since the wake-up must be counted now, because handling the deadline replaces it.
        self.detect_stall(began);
        let has_passed = |deadline: &Deadline| deadline.at <= began;
        let passed = self.deadline.filter(has_passed);

        // The work of a deadline can take milliseconds, for which no ack should wait.
        self.datagrams.flush(machine, &mut self.diagnostics);
        self.drain(machine);

        // News from peers is passed on in the same iteration. Only the program's own changes wait for more.
        let forwarding = self.deadline.filter(|next| next.reason == Reason::Gossip && !has_requests);
        let passed = passed.or_else(|| forwarding.filter(has_passed));
        if passed.is_some() {
            machine.handle(began, Input::Timeout);
            self.drain(machine);
        }

        if passed.is_some_and(|deadline| deadline.reason == Reason::Gossip) {
            self.diagnostics.record_round(self.clock.now().since(began));
        }
        self.handler.after_turn(machine, self.diagnostics.stats());
    }

    /// Handles all output of the machine.
    fn drain(&mut self, machine: &mut H::Machine) {
        for subscribe in self.subscriptions.try_iter() {
            subscribe(&mut self.handler);
        }

        loop {
            match machine.poll() {
                Output::Datagram(transmit) => self.datagrams.send(transmit, machine, &mut self.diagnostics),
                Output::Stream { id, action } => self.streams.apply(id, action),
                Output::Event(event) => {
                    let effect = self.handler.on_event(event);
                    self.apply(effect);
                }
                Output::Timeout(at, reason) => {
                    self.deadline = at.map(|at| Deadline { at, reason });
                    let address_check = self.address_watch.as_ref().and_then(AddressWatch::deadline);
                    let next_wake =
                        [at, self.datagrams.paused_until(), address_check].into_iter().flatten().min();
                    self.alarm.set(next_wake);
                    return;
                }
            }
        }
    }

    fn apply(&mut self, effect: Effect<H>) {
        match effect {
            Effect::None => {}
            Effect::Log(notice) => self.diagnostics.queue_notice(notice),
            Effect::Complete(id, result) => {
                if let Some(caller) = self.callers.remove(&id) {
                    // The caller may have stopped waiting.
                    let _ = caller.send(result);
                }
            }
            Effect::Stop => {
                self.machine.set_close_reason(CloseReason::NameLost);
                self.must_stop = true;
            }
        }
    }
}
