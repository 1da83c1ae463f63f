//! The driver: runs a state machine on real sockets and a real clock. It contains no membership logic.
//!
//! One task follows the loop in [`serfdom_proto::swim::machine`]: wait, feed, drain. It sleeps until input
//! arrives or the machine's deadline is reached. It has no interval of its own.
//!
//! Each iteration checks all sources in a fixed order, each up to a limit: requests of the program, streams, datagrams,
//! the deadline. So a flood of packets delays neither a leave nor a probe, and many requests do not keep a node from
//! receiving. The deadline comes last, because a timeout must not count an ack as missing that is already in the socket
//! buffer. A driver that is late, because the process was stopped or starved, first reads more datagrams than usual.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::task::{Context, Poll};
use std::time::Duration;

use serfdom_proto::swim::{
    CommandId, Histogram, Input, Instant, LogLimiter, Machine, Notice, Output, Reason, Severity, StreamEvent,
    StreamId, Topic, Transmit,
};
use tokio::sync::oneshot;

use crate::clock::{now, system_time};
use crate::driver::streams::{Report, Streams};
use crate::net::{Boxed, Datagrams, is_delivery_error, would_block};
use crate::node::handle::{CommandResult, Handle, Requests, Shared, Subscription};
use crate::runtime::Runtime;
use crate::transport::Sockets;
use crate::{Effect, Service, error_text};

/// Limit for the requests, for the stream reports and for the datagrams of one iteration. Reading several datagrams
/// saves wake-ups under load. The limit keeps an iteration to about a millisecond.
const INPUTS_PER_TURN: usize = 64;
/// A driver that is this late for a deadline reads more datagrams than usual first.
const LATE: Duration = Duration::from_millis(100);
/// A driver that is this late for its alarm counts a stall. Peers wait this long for an ack by default.
const STALL: Duration = Duration::from_millis(500);
/// How many times [`INPUTS_PER_TURN`] datagrams a late driver reads. The socket buffer holds about this many gossip
/// datagrams. Reading them takes a few dozen milliseconds.
const CATCH_UP_BURSTS: usize = 64;
/// Size of the receive buffer. The largest possible datagram fits.
const DATAGRAM_MAX: usize = 64 << 10;
/// Limit for the datagrams that wait for the kernel. Beyond it the oldest is dropped, because gossip repeats messages.
const UNSENT_MAX: usize = 1024;
/// Pause after a failed receive or accept. It doubles with each failure, up to [`PAUSE_MAX`].
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(5);
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Lets the other tasks of the executor run once.
async fn yield_now() {
    let mut yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Counters of a driver, since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DriverStats {
    /// Number of wake-ups.
    pub wakes: u64,
    /// Wake-ups more than 500 ms after their time. The machine was overloaded, or a task blocked the thread.
    pub stalls: u64,
    /// Datagrams rejected by the kernel, for example because there is no route or they are too long.
    pub send_errors: u64,
    /// Datagrams dropped because too many were waiting for the kernel.
    pub datagrams_dropped: u64,
    /// Failed reads from the gossip socket.
    pub receive_errors: u64,
    /// Connections that could not be accepted.
    pub accept_errors: u64,
    /// Durations of the gossip rounds: processing in the machine, and handing the datagrams to the kernel.
    pub round_time: Histogram,
}

/// The task of a node, with its sockets and timers.
pub(crate) struct Driver<S: Service> {
    streams: Streams,
    datagrams: Box<dyn Datagrams>,
    receive_buffer: Box<[u8]>,
    /// Datagrams that wait until the kernel accepts more.
    unsent: VecDeque<Transmit>,
    runtime: Arc<dyn Runtime>,
    alarm: Boxed<()>,
    /// The time to which the alarm is set. None after it has fired.
    alarm_at: Option<Instant>,
    /// The machine's deadline, and what is due then.
    due: Option<Instant>,
    reason: Reason,
    /// The start of the latest iteration.
    woke_at: Instant,
    /// After a failed receive, the socket is not read until this time.
    receive_retry_at: Option<Instant>,
    receive_pause: Duration,
    log_limiter: LogLimiter,
    /// Lines for the log. They are written after the lock is released, because the logger may be the program's code.
    notices: Vec<Notice>,
    stats: DriverStats,
    pub(crate) service: S,
    subscriptions: Receiver<Subscription<S>>,
    /// The callers that wait for the outcomes of their commands.
    pub(crate) callers: HashMap<CommandId, oneshot::Sender<CommandResult<S>>>,
    pub(crate) must_stop: bool,
    shared: Arc<Shared<S::Machine>>,
    /// Dropped last, which notifies the handles that the driver has stopped.
    requests: Requests<S>,
}

impl<S: Service> Driver<S> {
    pub(crate) fn spawn(
        handle: &Handle<S>,
        service: S,
        requests: Requests<S>,
        subscriptions: Receiver<Subscription<S>>,
        sockets: Sockets,
    ) {
        let runtime = &handle.runtime;
        let mut driver = Self {
            streams: Streams::new(runtime.clone(), sockets.listener, sockets.dialer),
            datagrams: sockets.datagrams,
            receive_buffer: vec![0; DATAGRAM_MAX].into(),
            unsent: VecDeque::new(),
            runtime: runtime.clone(),
            alarm: runtime.sleep_until(std::time::Instant::now()),
            alarm_at: None,
            due: None,
            reason: Reason::Idle,
            woke_at: now(),
            receive_retry_at: None,
            receive_pause: PAUSE_MIN,
            log_limiter: LogLimiter::default(),
            notices: Vec::new(),
            stats: DriverStats::default(),
            service,
            subscriptions,
            callers: HashMap::new(),
            must_stop: false,
            shared: handle.shared.clone(),
            requests,
        };
        // The first subscriber gets the first events now. Later subscribers must not get them.
        driver.step(Self::finish_turn);
        runtime.spawn(Box::pin(driver.run()));
    }

    async fn run(mut self) {
        while self.turn().await {
            // Under a flood of packets this loop never waits, and the program's own tasks may share the thread.
            yield_now().await;
        }
        self.step(|driver, machine| {
            driver.service.before_end(machine);
            driver.drain(machine);
            driver.service.after_turn(machine, driver.stats);
        });
        // Variables are dropped in reverse order, also if the runtime drops this task.
        let Self { mut requests, callers, service, subscriptions, streams, datagrams, .. } = self;
        datagrams.close().await;
        streams.stop().await;
        drop((service, subscriptions, callers));
        // Also drop requests that are being sent right now. Their callers would wait forever.
        requests.close();
        while requests.recv().await.is_some() {}
    }

    /// Runs a part of an iteration under the lock. Returns false if the driver must stop.
    fn step(&mut self, step: impl FnOnce(&mut Self, &mut S::Machine)) -> bool {
        self.shared.clone().lock(|machine| step(self, machine));
        *self.shared.stats.lock() = self.stats;
        std::mem::take(&mut self.notices).iter().for_each(log);
        !self.must_stop
    }

    /// Waits for input and feeds it to the machine. Returns false when the driver must stop.
    async fn turn(&mut self) -> bool {
        let mut requests = Vec::new();
        let input = poll_fn(|cx| match self.requests.poll_recv_many(cx, &mut requests, INPUTS_PER_TURN) {
            Poll::Ready(_) => Poll::Ready(None),
            Poll::Pending => self.poll_input(cx),
        });
        let mut report = input.await;
        self.stats.wakes += 1;
        let now = now();
        // A deadline can lie in the past when the machine sets it. That is no stall.
        self.stats.stalls += u64::from(self.due.is_some_and(|due| due.max(self.woke_at) + STALL < now));
        self.woke_at = now;
        let mut bursts = if self.due.is_some_and(|due| due + LATE <= now) { CATCH_UP_BURSTS } else { 1 };
        loop {
            bursts -= 1;
            let keeps_running = self.step(|driver, machine| {
                requests.drain(..).for_each(|request| request(driver, machine));
                driver.reports(machine, report.take());
                if driver.receive(machine) && bursts > 0 {
                    return driver.drain(machine);
                }
                bursts = 0;
                driver.finish_turn(machine);
            });
            if !keeps_running || bursts == 0 {
                return keeps_running;
            }
            yield_now().await;
        }
    }

    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<Option<Report>> {
        // Runtimes round timers up to milliseconds, so check the clock too.
        if self.alarm_at.is_some_and(|at| at <= now() || self.alarm.as_mut().poll(cx).is_ready()) {
            self.alarm_at = None;
            return Poll::Ready(None);
        }
        if let Poll::Ready(report) = self.streams.reports.poll_recv(cx) {
            return Poll::Ready(report);
        }
        // Errors of the socket are handled when it is used.
        let is_writable = !self.unsent.is_empty() && self.datagrams.poll_writable(cx).is_ready();
        let is_readable = self.receive_retry_at.is_none() && self.datagrams.poll_readable(cx).is_ready();
        if is_writable || is_readable { Poll::Ready(None) } else { Poll::Pending }
    }

    /// Feeds the first report of a stream, and those that are waiting, to the machine.
    fn reports(&mut self, machine: &mut S::Machine, mut first: Option<Report>) {
        let mut random = [0; 8];
        if getrandom::fill(&mut random).is_ok() {
            machine.add_entropy(random);
        }
        for _ in 0..INPUTS_PER_TURN {
            let Some(report) = first.take().or_else(|| self.streams.reports.try_recv().ok()) else { return };
            match report {
                Report::Accepted(connecting, from, slot) => {
                    let id = self.streams.adopt(connecting, slot);
                    self.stream_event(machine, id, StreamEvent::Accepted { from });
                }
                Report::AcceptFailed => self.stats.accept_errors += 1,
                Report::Data(id, bytes) => self.stream_event(machine, id, StreamEvent::Data(&bytes)),
                Report::Event(id, event) => self.stream_event(machine, id, event),
            }
        }
    }

    fn stream_event(&mut self, machine: &mut S::Machine, id: StreamId, event: StreamEvent<'_>) {
        if self.streams.is_open(id, &event) {
            machine.handle(now(), Input::Stream { id, event });
        }
    }

    /// Feeds waiting datagrams to the machine. Returns true if it reached the limit, so that more may be waiting.
    fn receive(&mut self, machine: &mut S::Machine) -> bool {
        if self.receive_retry_at.is_some_and(|at| now() < at) {
            return false;
        }
        self.receive_retry_at = None;
        for _ in 0..INPUTS_PER_TURN {
            match self.datagrams.try_receive(&mut self.receive_buffer) {
                Ok((len, from)) => {
                    self.receive_pause = PAUSE_MIN;
                    let bytes = &mut self.receive_buffer[..len];
                    let input = match self.datagrams.certificate() {
                        Some(certificate) => Input::CertifiedDatagram { from, certificate, bytes },
                        None => Input::Datagram { from, bytes },
                    };
                    machine.handle(now(), input);
                }
                Err(error) if would_block(&error) => return false,
                // Some systems report here that an earlier datagram could not be delivered. The socket still works.
                Err(error) if is_delivery_error(&error) => {}
                Err(error) => {
                    self.stats.receive_errors += 1;
                    let cause = error_text::call("recvfrom", &error);
                    self.log_error(format!("Error reading UDP packet: {cause}"));
                    self.receive_retry_at = Some(now() + self.receive_pause);
                    self.receive_pause = (self.receive_pause * 2).min(PAUSE_MAX);
                    return false;
                }
            }
        }
        true
    }

    /// Ends an iteration: runs the machine if its deadline has passed, and handles its output.
    fn finish_turn(&mut self, machine: &mut S::Machine) {
        let began = now();
        let is_due = self.due.is_some_and(|due| due <= began);
        let is_round = is_due && self.reason == Reason::Gossip;
        if is_due {
            machine.handle(began, Input::Timeout);
        }
        self.send(machine);
        self.drain(machine);
        if is_round {
            self.stats.round_time.record(now().since(began));
        }
        self.service.after_turn(machine, self.stats);
    }

    /// Handles all output of the machine.
    fn drain(&mut self, machine: &mut S::Machine) {
        self.subscriptions.try_iter().for_each(|add| add(&mut self.service));
        loop {
            match machine.poll() {
                Output::Datagram(transmit) => self.transmit(machine, transmit),
                Output::Stream { id, action } => self.streams.act(id, action),
                Output::Event(event) => match self.service.on_event(event) {
                    Effect::None => {}
                    Effect::Log(notice) => self.notices.push(notice),
                    // The caller may have stopped waiting.
                    Effect::Complete(id, result) => _ = self.callers.remove(&id).map(|to| to.send(result)),
                    Effect::Stop => self.must_stop = true,
                },
                Output::Timeout(due, reason) => {
                    (self.due, self.reason) = (due, reason);
                    return self.set_alarm();
                }
            }
        }
    }

    /// Sets the alarm to the next time at which something is due.
    fn set_alarm(&mut self) {
        let next = self.due.into_iter().chain(self.receive_retry_at).min();
        // A time beyond the range of the clock is never reached.
        let at = next.and_then(system_time);
        if let Some(at) = at.filter(|_| next != self.alarm_at) {
            self.alarm = self.runtime.sleep_until(at);
        }
        self.alarm_at = at.and(next);
    }

    fn transmit(&mut self, machine: &mut S::Machine, transmit: Transmit) {
        self.unsent.push_back(transmit);
        if self.unsent.len() == 1 {
            self.send(machine);
        } else if self.unsent.len() > UNSENT_MAX {
            self.unsent.pop_front();
            self.stats.datagrams_dropped += 1;
        }
    }

    /// Hands waiting datagrams to the kernel, in their order, until it accepts no more.
    fn send(&mut self, machine: &mut S::Machine) {
        while let Some(transmit) = self.unsent.pop_front() {
            let Transmit { to, node, bytes } = &transmit;
            match self.datagrams.try_send(to, node.as_ref(), bytes) {
                Ok(()) => {}
                Err(error) if would_block(&error) => return self.unsent.push_front(transmit),
                // The machine's probes detect unreachable members.
                Err(error) => {
                    self.stats.send_errors += 1;
                    let cause = error_text::call("sendto", &error);
                    self.log_error(format!("Failed to send UDP packet to {to}: {cause}"));
                }
            }
            machine.recycle(transmit.bytes);
        }
    }

    /// Logs a failed send or receive, at most one in 10 seconds.
    fn log_error(&mut self, text: String) {
        let notice = |suppressed| Notice::new(Severity::Error, Topic::BadPacket, text, suppressed);
        self.notices.extend(self.log_limiter.admit(now(), 1).map(notice));
    }
}

fn log(notice: &Notice) {
    let level = match notice.severity {
        Severity::Debug => log::Level::Debug,
        Severity::Info => log::Level::Info,
        Severity::Warn => log::Level::Warn,
        Severity::Error => log::Level::Error,
    };
    let target = if notice.topic == Topic::Serf { "serf" } else { "memberlist" };
    log::log!(target: target, level, "{}", notice.text);
}
