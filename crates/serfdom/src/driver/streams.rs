//! The streams of a driver. Each connection has a task that moves bytes and does not interpret them.
//!
//! A task reads only while the bounded queue to the driver has room. So all streams hold a limited number of unread
//! bytes, and an idle stream has no buffer. Flow control slows down a peer that is faster than the machine.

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
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::driver::event_loop::{PAUSE_MAX, PAUSE_MIN};
use crate::net::{Connecting, Connection, Dialer, Listener};
use crate::runtime::{Runtime, sleep, timeout};
use crate::{Address, Name, error_text};

/// Capacity of the queue to the driver. With [`READ_MAX`] this limits the waiting bytes to 1 MiB.
const REPORTS_MAX: usize = 64;
/// Limit for the bytes of one read.
const READ_MAX: usize = 16 << 10;
/// Limit for accepted connections, including those that are closing. Further ones wait in the kernel. The default
/// settings never reach it: machines close connections above their own limit, and [`CLOSING_MAX`] limits the rest.
const ACCEPTED_MAX: usize = 1024;
/// Limit for closing connections. Beyond it the oldest is aborted, so that slow peers do not block new connections.
const CLOSING_MAX: usize = 256;
/// How long a closed stream may take to write its pending bytes: the timeout of a whole stream in the LAN profile.
const FLUSH_MAX: Duration = Duration::from_secs(10);
/// How long a closed stream is still read, without using the bytes, until the peer closes it too. Otherwise
/// the kernel answers late bytes with a reset, and the peer may lose the last bytes sent to it.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// All streams of a driver.
pub(crate) struct Streams {
    pub(crate) reports: mpsc::Receiver<Report>,
    link: DriverLink,
    open: HashMap<StreamId, OpenStream>,
    /// The streams closed last. Some of their tasks may have ended.
    closing: VecDeque<TaskGuard>,
    accepting: TaskGuard,
    dialer: Arc<dyn Dialer>,
    next_accepted: u64,
}

/// Stops a task when it is dropped.
type TaskGuard = oneshot::Sender<()>;

struct OpenStream {
    /// Dropping it closes the stream. It needs no limit: the machine waits for [`StreamEvent::Written`] between writes.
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
        let (sender, reports) = mpsc::channel(REPORTS_MAX);
        let link = DriverLink { reports: sender, runtime };
        let accepting = link.spawn(link.clone().accept(listener));
        let (open, closing) = Default::default();
        Self { reports, link, open, closing, accepting, dialer, next_accepted: 1 }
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
        let (link, (writes, queue)) = (self.link.clone(), mpsc::unbounded_channel());
        let task = self.link.spawn(async move {
            let _slot = slot;
            match connecting.await {
                Ok(connection) => link.serve(id, connection, queue).await,
                Err(error) => link.report(id, StreamEvent::Failed(error_text::call("accept", &error))).await,
            }
        });
        self.open.insert(id, OpenStream { writes, task });
        id
    }

    fn dial(&mut self, id: StreamId, to: Address, node: Option<Name>) {
        let connecting = self.dialer.dial(to.clone(), node);
        let (link, (writes, queue)) = (self.link.clone(), mpsc::unbounded_channel());
        let task = self.link.spawn(async move {
            match connecting.await {
                Ok(connection) => {
                    link.report(id, StreamEvent::Connected).await;
                    link.serve(id, connection, queue).await;
                }
                Err(error) => {
                    let is_refused = error.kind() == ErrorKind::ConnectionRefused;
                    let event = if is_refused { StreamEvent::Refused } else { StreamEvent::Failed };
                    let cause = error_text::call("connect", &error);
                    link.report(id, event(format!("dial tcp {to}: {cause}"))).await;
                }
            }
        });
        self.open.insert(id, OpenStream { writes, task });
    }

    pub(crate) fn act(&mut self, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Dial { to, node } => self.dial(id, to, node),
            // If the task has just failed, its report is already on the way.
            StreamAction::Write(bytes) => _ = self.open.get(&id).map(|stream| stream.writes.send(bytes)),
            StreamAction::Close => {
                self.closing.extend(self.open.remove(&id).map(|stream| stream.task));
                self.closing.drain(..self.closing.len().saturating_sub(CLOSING_MAX));
            }
            StreamAction::Abort => drop(self.open.remove(&id)),
        }
    }

    /// Ends all tasks and waits until their sockets are closed.
    pub(crate) async fn stop(self) {
        let Self { open, closing, accepting, link, mut reports, .. } = self;
        drop((open, closing, accepting, link));
        // Each task holds a sender and drops it last.
        while reports.recv().await.is_some() {}
    }
}

/// Connects a task to the driver.
#[derive(Clone)]
struct DriverLink {
    /// Sending fails only if the driver has stopped.
    reports: mpsc::Sender<Report>,
    runtime: Arc<dyn Runtime>,
}

impl DriverLink {
    /// Runs a task until it ends or its guard is dropped.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> TaskGuard {
        let (guard, dropped) = oneshot::channel();
        let reports = self.reports.clone();
        self.runtime.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = task => {}
            }
            // See `Streams::stop`.
            drop(reports);
        }));
        guard
    }

    /// Accepts connections until the driver stops.
    async fn accept(self, mut listener: Box<dyn Listener>) {
        let slots = Arc::new(Semaphore::new(ACCEPTED_MAX));
        let mut pause = PAUSE_MIN;
        // The peer gave up while its connection was queued. The listener still works.
        let is_abandoned = |kind| matches!(kind, ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset);
        while let Ok(slot) = slots.clone().acquire_owned().await {
            match poll_fn(|cx| listener.poll_accept(cx)).await {
                Ok((connecting, from)) => {
                    pause = PAUSE_MIN;
                    let _ = self.reports.send(Report::Accepted(connecting, from, slot)).await;
                }
                Err(error) if is_abandoned(error.kind()) => _ = self.reports.send(Report::AcceptFailed).await,
                Err(error) => {
                    // These lines need no limit: the pauses limit repeated failures, and single ones are rare.
                    let cause = error_text::call("accept", &error);
                    log::error!(target: "memberlist", "Error accepting TCP connection: {cause}");
                    let _ = self.reports.send(Report::AcceptFailed).await;
                    sleep(&*self.runtime, pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    async fn report(&self, id: StreamId, event: StreamEvent<'static>) {
        let _ = self.reports.send(Report::Event(id, event)).await;
    }

    /// Moves bytes in both directions until the driver closes the stream or it fails.
    async fn serve(self, id: StreamId, mut connection: Connection, mut writes: UnboundedReceiver<Vec<u8>>) {
        if let Some(certificate) = connection.certificate.take() {
            self.report(id, StreamEvent::Certificate(certificate)).await;
        }
        let mut stream = StreamIo { connection, unsent: VecDeque::new(), is_writing: false, is_ended: false };
        loop {
            let mut reserving = pin!(self.reports.reserve());
            let next_report = poll_fn(|cx| {
                let permit = ready!(reserving.as_mut().poll(cx));
                reserving.set(self.reports.reserve());
                // If there is nothing to report, the place in the queue becomes free for other streams.
                stream.poll(id, cx).map(|result| (permit, result))
            });
            tokio::select! {
                biased;
                bytes = writes.recv() => match bytes {
                    Some(bytes) => stream.write(bytes),
                    None => return stream.close(&*self.runtime).await,
                },
                next = next_report => match next {
                    (Ok(permit), Ok(report)) => permit.send(report),
                    (Ok(permit), Err(text)) => return permit.send(Report::Event(id, StreamEvent::Failed(text))),
                    (Err(_), _) => return,
                },
            }
        }
    }
}

/// The state of an open stream.
struct StreamIo {
    connection: Connection,
    unsent: VecDeque<u8>,
    /// The machine expects [`StreamEvent::Written`].
    is_writing: bool,
    /// The peer has closed its side.
    is_ended: bool,
}

impl StreamIo {
    fn write(&mut self, bytes: Vec<u8>) {
        self.is_writing = true;
        if self.unsent.is_empty() {
            self.unsent = bytes.into();
        } else {
            self.unsent.extend(bytes);
        }
    }

    /// Writes and reads until there is something to report. Fails with the text of the error.
    fn poll(&mut self, id: StreamId, cx: &mut Context<'_>) -> Poll<Result<Report, String>> {
        let ends = self.connection.ends;
        let broken = |call| move |error| error_text::broken(call, ends, &error);
        if self.is_writing && pin!(self.flush()).poll(cx).map_err(broken("write"))?.is_ready() {
            self.is_writing = false;
            return Poll::Ready(Ok(Report::Event(id, StreamEvent::Written)));
        }
        if self.is_ended {
            return Poll::Pending;
        }
        let mut bytes = [MaybeUninit::uninit(); READ_MAX];
        let mut buffer = ReadBuf::uninit(&mut bytes);
        ready!(Pin::new(&mut self.connection.stream).poll_read(cx, &mut buffer)).map_err(broken("read"))?;
        self.is_ended = buffer.filled().is_empty();
        Poll::Ready(Ok(match buffer.filled() {
            [] => Report::Event(id, StreamEvent::Ended),
            bytes => Report::Data(id, bytes.to_vec()),
        }))
    }

    /// Hands all bytes to the network. May be cancelled and called again.
    async fn flush(&mut self) -> io::Result<()> {
        self.connection.stream.write_all_buf(&mut self.unsent).await?;
        self.connection.stream.flush().await
    }

    /// Writes the unsent bytes, closes this side, and waits for the peer to close. Errors are ignored.
    async fn close(mut self, runtime: &dyn Runtime) {
        let finish = async {
            self.flush().await?;
            self.connection.stream.shutdown().await
        };
        if !matches!(timeout(runtime, FLUSH_MAX, finish).await, Some(Ok(()))) || self.is_ended {
            return;
        }
        let mut sink = tokio::io::sink();
        let _ = timeout(runtime, LINGER_MAX, tokio::io::copy(&mut self.connection.stream, &mut sink)).await;
    }
}
