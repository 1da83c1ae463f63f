//! The tasks of the streams. One accepts connections, and each connection has one that moves bytes and does
//! not interpret them.
//!
//! A task reads only while the bounded queue to the event loop has room. So all streams hold a limited number
//! of unread bytes, and an idle stream has no buffer. Flow control slows down a peer that is faster than the
//! machine.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use serfdom_proto::swim::{Address, ExchangeError, Name, StreamEvent, StreamId};
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::error_text;
use crate::net::{Connecting, Connection, Listener, SOCKET_PAUSES};
use crate::runtime::{Runtime, sleep, timeout, yield_to_sockets};

/// Limit for the bytes of one read.
const READ_MAX: usize = 16 << 10;
/// How long a closed stream may take to write its pending bytes: the timeout of a whole stream in the LAN
/// profile.
const FLUSH_MAX: Duration = Duration::from_secs(10);
/// How long a closed stream is still read, without using the bytes, until the peer closes it too. Otherwise
/// the kernel answers late bytes with a reset, and the peer may lose the last bytes sent to it.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// Stops a task when it is dropped.
pub(super) type TaskGuard = oneshot::Sender<()>;

/// The bytes that the machine writes to a stream. The queue ends when the machine closes the stream.
type Writes = mpsc::UnboundedReceiver<Vec<u8>>;

/// A report from a task to the event loop.
pub(super) enum Report {
    /// A connection that has no [`StreamId`] yet. Its `slot` counts towards the limit of accepted
    /// connections.
    Accepted {
        connecting: Connecting,
        from: Address,
        slot: OwnedSemaphorePermit,
    },
    AcceptFailed,
    Data {
        id: StreamId,
        bytes: Vec<u8>,
        /// The end or the failure that follows these bytes. The machine must know it before it merges a state.
        end: Option<StreamEvent<'static>>,
    },
    Event {
        id: StreamId,
        event: StreamEvent<'static>,
    },
}

/// What each task has: the queue to the event loop, and the runtime.
#[derive(Clone)]
pub(super) struct TaskContext {
    /// Sending fails only if the driver has stopped.
    reports: mpsc::Sender<Report>,
    runtime: Arc<dyn Runtime>,
}

impl TaskContext {
    pub(super) fn new(reports: mpsc::Sender<Report>, runtime: Arc<dyn Runtime>) -> Self {
        Self { reports, runtime }
    }

    /// Runs a task until it ends or its guard is dropped.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> TaskGuard {
        let (guard, dropped) = oneshot::channel();
        let reports = self.reports.clone();

        self.runtime.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = task => {}
            }
            // `Streams::stop` waits for this, so it comes after the task has dropped its socket.
            drop(reports);
        }));
        guard
    }

    /// Accepts connections until the driver stops. At most `limit` of them exist at a time.
    pub(super) async fn accept(self, mut listener: Box<dyn Listener>, limit: usize, node: Name) {
        let slots = Arc::new(Semaphore::new(limit));
        let mut backoff = SOCKET_PAUSES;

        while let Ok(slot) = slots.clone().acquire_owned().await {
            match poll_fn(|cx| listener.poll_accept(cx)).await {
                Ok((connecting, from)) => {
                    backoff.reset();
                    self.report(Report::Accepted { connecting, from, slot }).await;
                }
                Err(error) if is_abandoned(&error) => self.report(Report::AcceptFailed).await,
                Err(error) => {
                    // These lines need no limit: the pauses limit repeated failures, and single ones are
                    // rare.
                    let cause = error_text::call("accept", &error);
                    log::error!(target: "memberlist", node:%; "Error accepting TCP connection: {cause}");

                    self.report(Report::AcceptFailed).await;
                    sleep(&*self.runtime, backoff.next_pause()).await;
                }
            }
        }
    }

    /// Completes the handshake of an accepted connection, and serves it. The slot is free afterwards.
    pub(super) async fn serve_accepted(
        self,
        id: StreamId,
        connecting: Connecting,
        _slot: OwnedSemaphorePermit,
        writes: Writes,
    ) {
        // Tokio only assumes that a new socket is readable, and learns of its end when it looks at the sockets.
        yield_to_sockets().await;
        match connecting.await {
            Ok(connection) => self.serve(id, connection, writes).await,
            Err(error) => {
                let event = StreamEvent::Failed(error_text::call("accept", &error));
                self.report(Report::Event { id, event }).await;
            }
        }
    }

    /// Waits for a connection to the address `to`, and serves it.
    pub(super) async fn serve_dialled(
        self,
        id: StreamId,
        connecting: Connecting,
        to: Address,
        writes: Writes,
    ) {
        match connecting.await {
            Ok(connection) => {
                self.report(Report::Event { id, event: StreamEvent::Connected }).await;
                self.serve(id, connection, writes).await;
            }
            Err(error) => {
                let text =
                    format!("{}{to}: {}", ExchangeError::DIAL_PREFIX, error_text::call("connect", &error));
                let event = match error.kind() {
                    ErrorKind::ConnectionRefused => StreamEvent::Refused(text),
                    _ => StreamEvent::Failed(text),
                };
                self.report(Report::Event { id, event }).await;
            }
        }
    }

    /// Moves bytes in both directions until the machine closes the stream or it fails.
    async fn serve(self, id: StreamId, mut connection: Connection, mut writes: Writes) {
        if let Some(certificate) = connection.certificate.take() {
            self.report(Report::Event { id, event: StreamEvent::Certificate(certificate) }).await;
        }

        let mut stream = StreamIo::new(id, connection);
        loop {
            let mut reserving = pin!(self.reports.reserve());
            let next_report = poll_fn(|cx| {
                let permit = ready!(reserving.as_mut().poll(cx));
                reserving.set(self.reports.reserve());
                // If there is nothing to report, the room in the queue becomes free for other streams.
                stream.poll(cx).map(|report| (permit, report))
            });

            tokio::select! {
                biased;
                bytes = writes.recv() => match bytes {
                    Some(bytes) => stream.write(bytes),
                    None => return stream.close(&*self.runtime).await,
                },
                (permit, report) = next_report => {
                    let Ok(permit) = permit else { return };
                    let has_failed = matches!(
                        report,
                        Report::Event { event: StreamEvent::Failed(_), .. }
                            | Report::Data { end: Some(StreamEvent::Failed(_)), .. }
                    );
                    permit.send(report);
                    if has_failed {
                        return;
                    }
                }
            }
        }
    }

    async fn report(&self, report: Report) {
        let _ = self.reports.send(report).await;
    }
}

/// Whether the peer gave up while its connection was queued. The listener still works.
fn is_abandoned(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset)
}

/// The state of an open stream.
struct StreamIo {
    id: StreamId,
    connection: Connection,
    unsent: VecDeque<u8>,
    /// The machine expects [`StreamEvent::Written`].
    is_writing: bool,
    /// The peer has closed its side.
    is_ended: bool,
}

impl StreamIo {
    fn new(id: StreamId, connection: Connection) -> Self {
        Self { id, connection, unsent: VecDeque::new(), is_writing: false, is_ended: false }
    }

    fn write(&mut self, bytes: Vec<u8>) {
        self.is_writing = true;
        if self.unsent.is_empty() {
            self.unsent = bytes.into();
        } else {
            self.unsent.extend(bytes);
        }
    }

    /// Writes and reads until there is something to report.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Report> {
        if self.is_writing {
            let flushed = pin!(self.flush()).poll(cx);
            match flushed {
                Poll::Ready(Ok(())) => {
                    self.is_writing = false;
                    return Poll::Ready(Report::Event { id: self.id, event: StreamEvent::Written });
                }
                Poll::Ready(Err(error)) => {
                    return Poll::Ready(Report::Event { id: self.id, event: self.failure("write", &error) });
                }
                Poll::Pending => {}
            }
        }

        if self.is_ended { Poll::Pending } else { self.poll_read(cx) }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Report> {
        let mut bytes = [MaybeUninit::uninit(); READ_MAX];
        let mut buffer = ReadBuf::uninit(&mut bytes);
        let mut end = None;
        while end.is_none() && buffer.remaining() > 0 {
            let before = buffer.filled().len();
            end = match Pin::new(&mut self.connection.stream).poll_read(cx, &mut buffer) {
                Poll::Pending => break,
                Poll::Ready(Ok(())) => (buffer.filled().len() == before).then_some(StreamEvent::Ended),
                Poll::Ready(Err(error)) => Some(self.failure("read", &error)),
            };
        }

        self.is_ended = end.is_some();
        match (buffer.filled(), end) {
            ([], None) => Poll::Pending,
            ([], Some(event)) => Poll::Ready(Report::Event { id: self.id, event }),
            (bytes, end) => Poll::Ready(Report::Data { id: self.id, bytes: bytes.to_vec(), end }),
        }
    }

    /// The event for a failed system call.
    fn failure(&self, call: &str, error: &io::Error) -> StreamEvent<'static> {
        StreamEvent::Failed(error_text::broken(call, self.connection.ends, error))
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
        let is_finished = matches!(timeout(runtime, FLUSH_MAX, finish).await, Some(Ok(())));
        if !is_finished || self.is_ended {
            return;
        }

        let mut sink = tokio::io::sink();
        let _ = timeout(runtime, LINGER_MAX, tokio::io::copy(&mut self.connection.stream, &mut sink)).await;
    }
}
