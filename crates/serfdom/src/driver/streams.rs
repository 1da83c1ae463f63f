//! The table of a driver's streams. It starts and stops their tasks, and receives their reports.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll};

use serfdom_proto::swim::{Address, Name, StreamAction, StreamId};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::driver::stream_task::{Report, TaskContext, TaskGuard};
use crate::net::{Connecting, Dialer, Listener};
use crate::runtime::Runtime;

/// Capacity of the queue of reports. With `READ_MAX` of a stream's task, it limits the waiting bytes to 1 MiB.
const REPORTS_MAX: usize = 64;
/// Limit for accepted connections, including those that are closing. Further ones wait in the kernel. The
/// default settings never reach it: machines close connections above their own limit, and [`CLOSING_MAX`]
/// limits the rest.
const ACCEPTED_MAX: usize = 1024;
/// Limit for closing connections. Beyond it the oldest is aborted, so that slow peers do not block new
/// connections.
const CLOSING_MAX: usize = 256;

/// All streams of a driver.
pub(super) struct Streams {
    reports: mpsc::Receiver<Report>,
    context: TaskContext,
    open: BTreeMap<StreamId, OpenStream>,
    /// The streams closed last. Some of their tasks may have ended.
    closing: VecDeque<TaskGuard>,
    accepting: TaskGuard,
    dialer: Arc<dyn Dialer>,
    /// Accepted streams have odd IDs.
    next_accepted: u64,
}

struct OpenStream {
    /// Dropping it closes the stream. It needs no limit: the machine waits for `StreamEvent::Written` between
    /// writes.
    writes: mpsc::UnboundedSender<Vec<u8>>,
    task: TaskGuard,
}

impl Streams {
    /// Starts accepting connections. `node` is the name for the log.
    pub(super) fn new(
        runtime: Arc<dyn Runtime>,
        listener: Box<dyn Listener>,
        dialer: Arc<dyn Dialer>,
        node: Name,
    ) -> Self {
        let (sender, reports) = mpsc::channel(REPORTS_MAX);
        let context = TaskContext::new(sender, runtime);
        let accepting = context.spawn(context.clone().accept(listener, ACCEPTED_MAX, node));

        Self {
            reports,
            context,
            open: BTreeMap::new(),
            closing: VecDeque::new(),
            accepting,
            dialer,
            next_accepted: 1,
        }
    }

    /// Waits for the next report of a task.
    pub(super) fn poll_report(&mut self, cx: &mut Context<'_>) -> Poll<Option<Report>> {
        self.reports.poll_recv(cx)
    }

    /// The next report, if one is waiting.
    pub(super) fn try_report(&mut self) -> Option<Report> {
        self.reports.try_recv().ok()
    }

    /// Whether the machine expects events of this stream.
    pub(super) fn is_open(&self, id: StreamId) -> bool {
        self.open.contains_key(&id)
    }

    /// Assigns an ID to an accepted connection and starts its task.
    pub(super) fn adopt(&mut self, connecting: Connecting, slot: OwnedSemaphorePermit) -> StreamId {
        let id = StreamId(self.next_accepted);
        self.next_accepted += 2;

        let (writes, queue) = mpsc::unbounded_channel();
        let task = self.context.spawn(self.context.clone().serve_accepted(id, connecting, slot, queue));
        self.open.insert(id, OpenStream { writes, task });
        id
    }

    /// Executes an action of the machine.
    pub(super) fn apply(&mut self, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Dial { to, node } => self.dial(id, to, node),
            StreamAction::Write(bytes) => self.write(id, bytes),
            StreamAction::Close => self.close(id),
            StreamAction::Abort => self.abort(id),
        }
    }

    /// Ends the task of a stream at once.
    pub(super) fn abort(&mut self, id: StreamId) {
        self.open.remove(&id);
    }

    /// Ends all tasks and waits until their sockets are closed.
    pub(super) async fn stop(self) {
        let Self { open, closing, accepting, context, mut reports, .. } = self;
        drop(open);
        drop(closing);
        drop(accepting);
        drop(context);

        // Each task holds a sender and drops it last.
        while reports.recv().await.is_some() {}
    }

    fn dial(&mut self, id: StreamId, to: Address, node: Option<Name>) {
        let connecting = self.dialer.dial(to.clone(), node);

        let (writes, queue) = mpsc::unbounded_channel();
        let task = self.context.spawn(self.context.clone().serve_dialled(id, connecting, to, queue));
        self.open.insert(id, OpenStream { writes, task });
    }

    fn write(&self, id: StreamId, bytes: Vec<u8>) {
        if let Some(stream) = self.open.get(&id) {
            // If the task has just failed, its report is already on the way.
            let _ = stream.writes.send(bytes);
        }
    }

    /// Lets the task of a stream write its pending bytes and end.
    fn close(&mut self, id: StreamId) {
        let Some(stream) = self.open.remove(&id) else { return };

        self.closing.push_back(stream.task);
        if self.closing.len() > CLOSING_MAX {
            self.closing.pop_front();
        }
    }
}
