//! The streams of a driver. Each connection has a task that moves bytes and does not interpret them.
//!
//! A task reads only while the bounded queue to the driver has a free place for the bytes. So all streams
//! together hold a limited number of unread bytes, and an idle stream has no buffer. A peer that sends faster
//! than the machine processes is slowed down by flow control.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use serfdom_proto::swim::{StreamAction, StreamEvent, StreamId};
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::driver::{PAUSE_MAX, PAUSE_MIN};
use crate::net::{Connecting, Connection, Dialer, Listener, Stream};
use crate::runtime::{Runtime, sleep, timeout};
use crate::{Address, error_text};

/// Capacity of the queue to the driver. With [`READ_MAX`] this limits the waiting bytes to 1 MiB.
const REPORTS_MAX: usize = 64;
/// Limit for the bytes of one read.
const READ_MAX: usize = 16 << 10;
/// Limit for accepted connections, including those that are closing. Further ones wait in the kernel. The
/// default settings never reach it: machines close connections above their own limit, and [`CLOSING_MAX`]
/// limits the rest.
const ACCEPTED_MAX: usize = 1024;
/// Limit for connections that are closing. Beyond it the oldest is aborted, so that peers that close slowly
/// do not block new connections.
const CLOSING_MAX: usize = 256;
/// How long a closed stream may take to write its pending bytes. This is the timeout of a whole stream in the
/// LAN profile.
const FLUSH_MAX: Duration = Duration::from_secs(10);
/// How long a closed stream is still read, without using the bytes, until the peer closes it too. Otherwise
/// the kernel answers late bytes with a reset, and the peer may lose the last bytes sent to it.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// All streams of a driver.
pub(crate) struct Streams {
    pub(crate) reports: mpsc::Receiver<Report>,
    reporter: mpsc::Sender<Report>,
    open: HashMap<StreamId, OpenStream>,
    /// The streams closed last. Some of their tasks may have ended.
    closing: VecDeque<TaskGuard>,
    accepting: TaskGuard,
    runtime: Arc<dyn Runtime>,
    dialer: Arc<dyn Dialer>,
    next_accepted: u64,
}

/// Stops a task when it is dropped.
type TaskGuard = oneshot::Sender<()>;

struct OpenStream {
    /// The bytes to write. Dropping it closes the stream. It needs no limit: the machine waits for
    /// [`StreamEvent::Written`] before it writes more.
    writes: mpsc::UnboundedSender<Vec<u8>>,
    task: TaskGuard,
}

/// A report from a task to the driver.
pub(crate) enum Report {
    /// A connection that has no [`StreamId`] yet.
    Accepted(Connecting, Address, OwnedSemaphorePermit),
    AcceptFailed,
    Data(StreamId, Vec<u8>),
    Event(StreamId, StreamEvent<'static>),
}

impl Streams {
    pub(crate) fn new(
        runtime: Arc<dyn Runtime>,
        listener: Box<dyn Listener>,
        dialer: Arc<dyn Dialer>,
    ) -> Self {
        let (reporter, reports) = mpsc::channel(REPORTS_MAX);
        let accept = accept(listener, reporter.clone(), runtime.clone());
        Self {
            accepting: spawn(&*runtime, &reporter, accept),
            reports,
            reporter,
            open: HashMap::new(),
            closing: VecDeque::new(),
            runtime,
            dialer,
            next_accepted: 1,
        }
    }

    /// Whether the stream was open for the machine until this event. Removes a failed stream.
    pub(crate) fn is_open(&mut self, id: StreamId, event: &StreamEvent<'_>) -> bool {
        match event {
            StreamEvent::Failed(_) | StreamEvent::Refused(_) => self.open.remove(&id).is_some(),
            _ => self.open.contains_key(&id),
        }
    }

    /// Assigns an ID to an accepted connection and starts its task.
    pub(crate) fn adopt(&mut self, connecting: Connecting, slot: OwnedSemaphorePermit) -> StreamId {
        let id = StreamId(self.next_accepted);
        self.next_accepted += 2;
        self.start(id, async move |driver| {
            let _slot = slot;
            match connecting.await {
                Ok(connection) => driver.serve(connection).await,
                Err(error) => driver.report(StreamEvent::Failed(error_text::call("accept", &error))).await,
            }
        });
        id
    }

    /// Performs an action of the machine.
    pub(crate) fn act(&mut self, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Dial { to, node } => {
                let connecting = self.dialer.dial(to.clone(), node);
                self.start(id, async move |driver| match connecting.await {
                    Ok(connection) => {
                        driver.report(StreamEvent::Connected).await;
                        driver.serve(connection).await;
                    }
                    Err(error) => {
                        let why = error_text::dial(&to, &error);
                        let is_refused = error.kind() == ErrorKind::ConnectionRefused;
                        let event = if is_refused { StreamEvent::Refused } else { StreamEvent::Failed };
                        driver.report(event(why)).await;
                    }
                });
            }
            // If the task has just failed, its report is already on the way.
            StreamAction::Write(bytes) => _ = self.open.get(&id).map(|stream| stream.writes.send(bytes)),
            StreamAction::Close => {
                if let Some(stream) = self.open.remove(&id) {
                    self.closing.push_back(stream.task);
                }
                self.closing.drain(..self.closing.len().saturating_sub(CLOSING_MAX));
            }
            StreamAction::Abort => drop(self.open.remove(&id)),
        }
    }

    /// Ends all tasks and waits until their sockets are closed.
    pub(crate) async fn stop(self) {
        let Self { open, closing, accepting, reporter, mut reports, .. } = self;
        drop((open, closing, accepting, reporter));
        // Each task holds a sender and drops it last.
        while reports.recv().await.is_some() {}
    }

    fn start<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        id: StreamId,
        task: impl FnOnce(DriverLink) -> F,
    ) {
        let (writes, queue) = mpsc::unbounded_channel();
        let (reports, runtime) = (self.reporter.clone(), self.runtime.clone());
        let task = task(DriverLink { id, writes: queue, reports, runtime });
        let task = spawn(&*self.runtime, &self.reporter, task);
        self.open.insert(id, OpenStream { writes, task });
    }
}

/// Runs a task until it ends or its guard is dropped.
fn spawn(
    runtime: &dyn Runtime,
    reporter: &mpsc::Sender<Report>,
    task: impl Future<Output = ()> + Send + 'static,
) -> TaskGuard {
    let (guard, dropped) = oneshot::channel();
    let reporter = reporter.clone();
    runtime.spawn(Box::pin(async move {
        tokio::select! {
            biased;
            _ = dropped => {}
            () = task => {}
        }
        // See `Streams::stop`.
        drop(reporter);
    }));
    guard
}

/// Accepts connections until the driver stops.
async fn accept(mut listener: Box<dyn Listener>, reports: mpsc::Sender<Report>, runtime: Arc<dyn Runtime>) {
    let slots = Arc::new(Semaphore::new(ACCEPTED_MAX));
    let mut pause = PAUSE_MIN;
    while let Ok(slot) = slots.clone().acquire_owned().await {
        match poll_fn(|cx| listener.poll_accept(cx)).await {
            Ok((connecting, from)) => {
                pause = PAUSE_MIN;
                let _ = reports.send(Report::Accepted(connecting, from, slot)).await;
            }
            // The peer gave up while its connection was queued. The listener still works.
            Err(error)
                if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset) =>
            {
                let _ = reports.send(Report::AcceptFailed).await;
            }
            Err(error) => {
                // These lines need no limit: the pauses limit repeated failures, and single ones are rare.
                log::error!(target: "memberlist", "Error accepting TCP connection: {}", error_text::call("accept", &error));
                let _ = reports.send(Report::AcceptFailed).await;
                sleep(&*runtime, pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }
}

/// Connects the task of a stream to the driver.
struct DriverLink {
    id: StreamId,
    writes: mpsc::UnboundedReceiver<Vec<u8>>,
    reports: mpsc::Sender<Report>,
    runtime: Arc<dyn Runtime>,
}

impl DriverLink {
    async fn report(&self, event: StreamEvent<'static>) {
        // This fails only if the driver has stopped.
        let _ = self.reports.send(Report::Event(self.id, event)).await;
    }

    /// Moves bytes in both directions until the driver closes the stream or it fails.
    async fn serve(mut self, connection: Connection) {
        let Connection { stream, certificate, ends } = connection;
        if let Some(certificate) = certificate {
            self.report(StreamEvent::Certificate(certificate)).await;
        }
        let mut exchange = Exchange { stream, unsent: VecDeque::new(), is_writing: false, is_ended: false };
        loop {
            let mut place = pin!(self.reports.reserve());
            tokio::select! {
                biased;
                bytes = self.writes.recv() => match bytes {
                    Some(bytes) => exchange.write(bytes),
                    None => return exchange.close(&*self.runtime).await,
                },
                (place, report) = poll_fn(|cx| {
                    let reserved = ready!(place.as_mut().poll(cx));
                    place.set(self.reports.reserve());
                    // If there is nothing to report, the place becomes free for other streams.
                    exchange.poll(self.id, cx).map(|report| (reserved, report))
                }) => {
                    let is_broken = report.is_err();
                    let report = report.unwrap_or_else(|(call, error)| {
                        Report::Event(self.id, StreamEvent::Failed(error_text::broken(call, ends, &error)))
                    });
                    if let Ok(place) = place {
                        place.send(report);
                    }
                    if is_broken {
                        return;
                    }
                }
            }
        }
    }
}

/// The state of an open stream.
struct Exchange {
    stream: Box<dyn Stream>,
    unsent: VecDeque<u8>,
    /// The machine expects [`StreamEvent::Written`].
    is_writing: bool,
    /// The peer has closed its side.
    is_ended: bool,
}

impl Exchange {
    fn write(&mut self, bytes: Vec<u8>) {
        self.is_writing = true;
        if self.unsent.is_empty() {
            self.unsent = bytes.into();
        } else {
            self.unsent.extend(bytes);
        }
    }

    /// Writes and reads until there is something to report. An error comes with the name of the failed call.
    fn poll(
        &mut self,
        id: StreamId,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Report, (&'static str, io::Error)>> {
        if self.is_writing {
            let flushed = pin!(self.flush()).poll(cx);
            if let Poll::Ready(result) = flushed {
                self.is_writing = false;
                let written = Report::Event(id, StreamEvent::Written);
                return Poll::Ready(result.map(|()| written).map_err(|error| ("write", error)));
            }
        }
        if self.is_ended {
            return Poll::Pending;
        }
        let mut bytes = [MaybeUninit::uninit(); READ_MAX];
        let mut buffer = ReadBuf::uninit(&mut bytes);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer)).map_err(|error| ("read", error))?;
        self.is_ended = buffer.filled().is_empty();
        Poll::Ready(Ok(match buffer.filled() {
            [] => Report::Event(id, StreamEvent::Ended),
            bytes => Report::Data(id, bytes.to_vec()),
        }))
    }

    /// Hands all bytes to the network. May be cancelled and called again.
    async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all_buf(&mut self.unsent).await?;
        self.stream.flush().await
    }

    /// Writes the unsent bytes, closes this side, and waits for the peer to close. Errors are ignored.
    async fn close(mut self, runtime: &dyn Runtime) {
        let finish = async {
            self.flush().await?;
            self.stream.shutdown().await
        };
        if !matches!(timeout(runtime, FLUSH_MAX, finish).await, Some(Ok(()))) || self.is_ended {
            return;
        }
        let mut nowhere = tokio::io::sink();
        let _ = timeout(runtime, LINGER_MAX, tokio::io::copy(&mut self.stream, &mut nowhere)).await;
    }
}
