//! The requests through which the program changes a machine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use serfdom_proto::swim::{CommandId, Machine};
use tokio::sync::{mpsc, oneshot};

use crate::driver::handler::{CommandResult, EventHandler};

/// The node or its runtime was shut down, or the node panicked. The call was not handled, or its result is
/// lost. A watch also ends with this error when the node has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node has left its cluster or was shut down")]
pub struct Closed;

/// Why a node has stopped. Returned by [`Serf::close_reason`](crate::Serf::close_reason).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloseReason {
    /// The program has shut down the node, or its runtime.
    #[error("the program has shut down the node")]
    Shutdown,
    /// The cluster knows another node by this name; see [`Event::NameLost`](crate::Event::NameLost).
    #[error("another member has the name of this node; give each node a name of its own")]
    NameLost,
    /// The node's task has panicked, usually in one of your [callbacks](crate::Serf#callbacks).
    #[error("the node has panicked, probably in a callback; the panic's message is on standard error")]
    Panicked,
}

type Command<H> = <<H as EventHandler>::Machine as Machine>::Command;

type Action<H> = Box<dyn FnOnce(&mut H, &mut <H as EventHandler>::Machine) + Send>;

type Derivation<H> = Box<dyn FnOnce(&<H as EventHandler>::Machine) -> Command<H> + Send>;

/// Receives the result of a command.
pub(super) type Caller<H> = oneshot::Sender<CommandResult<H>>;

/// Work for the event loop. It is dropped if the driver stops before it runs.
pub(super) enum Request<H: EventHandler> {
    /// A command without a result.
    Send(Command<H>),
    /// A command whose result a caller waits for.
    Execute { id: CommandId, command: Command<H>, caller: Caller<H> },
    /// Like `Execute`, for a command that depends on the state of the machine when it runs.
    Derive { id: CommandId, derive: Derivation<H>, caller: Caller<H> },
    /// A command without a result, whose caller waits until it has run.
    SendAndConfirm { command: Command<H>, done: oneshot::Sender<()> },
    /// A function of the handler and the machine.
    Run(Action<H>),
    /// Only causes an iteration.
    Wake,
    /// Stops the driver after this iteration.
    Stop,
}

/// An ID that no other command of this process has.
pub(crate) fn new_command_id() -> CommandId {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    CommandId(NEXT.fetch_add(1, Ordering::Relaxed))
}

/// The waiting requests of a driver. It is created before the driver, so that the handler can have a sender.
/// Dropping it notifies all senders that the driver has stopped.
pub(crate) struct RequestQueue<H: EventHandler> {
    sender: RequestSender<H>,
    receiver: mpsc::UnboundedReceiver<Request<H>>,
}

impl<H: EventHandler> RequestQueue<H> {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { sender: RequestSender(sender), receiver }
    }

    pub(crate) fn sender(&self) -> RequestSender<H> {
        self.sender.clone()
    }

    /// Waits for requests, and adds at most `limit` of them to `taken`.
    pub(super) fn poll_take(
        &mut self,
        cx: &mut Context<'_>,
        taken: &mut Vec<Request<H>>,
        limit: usize,
    ) -> Poll<()> {
        self.receiver.poll_recv_many(cx, taken, limit).map(drop)
    }

    /// Drops all requests, also those that are being sent at this moment. Their callers would wait forever.
    pub(super) async fn close(mut self) {
        self.receiver.close();
        while self.receiver.recv().await.is_some() {}
    }
}

/// Sends requests to a driver, which runs them in their order. It does not keep the driver running.
pub(crate) struct RequestSender<H: EventHandler>(mpsc::UnboundedSender<Request<H>>);

impl<H: EventHandler> Clone for RequestSender<H> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<H: EventHandler> RequestSender<H> {
    /// Runs a command with a new ID, and waits for its result.
    pub(crate) async fn execute(&self, make: impl FnOnce(CommandId) -> Command<H>) -> CommandResult<H>
    where
        H::Error: From<Closed>,
    {
        let id = new_command_id();
        self.execute_with_id(id, make(id)).await
    }

    /// Like [`Self::execute`], and sends the command `abandon` if the future is dropped before the result.
    pub(crate) async fn execute_or(
        &self,
        make: impl FnOnce(CommandId) -> Command<H>,
        abandon: fn(CommandId) -> Command<H>,
    ) -> CommandResult<H>
    where
        H::Error: From<Closed>,
    {
        let id = new_command_id();
        let mut guard = SendOnDrop { requests: self, id, make: Some(abandon) };
        let result = self.execute_with_id(id, make(id)).await;
        guard.make = None;
        result
    }

    /// Runs a command that has this ID, and waits for its result.
    pub(crate) async fn execute_with_id(&self, id: CommandId, command: Command<H>) -> CommandResult<H>
    where
        H::Error: From<Closed>,
    {
        self.submit(id, command).await.map_err(|_| Closed)?
    }

    /// Queues a command that has this ID. The channel for its result closes if the driver stops.
    pub(crate) fn submit(&self, id: CommandId, command: Command<H>) -> oneshot::Receiver<CommandResult<H>> {
        let (caller, result) = oneshot::channel();
        let _ = self.push(Request::Execute { id, command, caller });
        result
    }

    /// Like [`Self::execute`], but `make` reads the machine. No other input runs between `make` and its command.
    pub(crate) async fn execute_derived(
        &self,
        make: impl FnOnce(CommandId, &H::Machine) -> Command<H> + Send + 'static,
    ) -> CommandResult<H>
    where
        H::Error: From<Closed>,
    {
        let id = new_command_id();
        let (caller, result) = oneshot::channel();
        self.push(Request::Derive { id, derive: Box::new(move |machine| make(id, machine)), caller })?;
        result.await.map_err(|_| Closed)?
    }

    /// Queues a command that has no result.
    pub(crate) fn send(&self, command: Command<H>) -> Result<(), Closed> {
        self.push(Request::Send(command))
    }

    /// Like [`Self::send`], but waits until the command has run, so that callers cannot fill the memory.
    pub(crate) async fn send_and_wait(&self, command: Command<H>) -> Result<(), Closed> {
        let (sender, done) = oneshot::channel();
        self.push(Request::SendAndConfirm { command, done: sender })?;
        done.await.map_err(|_| Closed)
    }

    /// Queues a function, which runs under the lock of the machine.
    pub(crate) fn run(
        &self,
        action: impl FnOnce(&mut H, &mut H::Machine) + Send + 'static,
    ) -> Result<(), Closed> {
        self.push(Request::Run(Box::new(action)))
    }

    /// Waits until the driver has stopped.
    pub(crate) async fn closed(&self) {
        self.0.closed().await;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    pub(super) fn wake(&self) {
        let _ = self.push(Request::Wake);
    }

    pub(crate) fn stop(&self) {
        let _ = self.push(Request::Stop);
    }

    fn push(&self, request: Request<H>) -> Result<(), Closed> {
        self.0.send(request).map_err(|_| Closed)
    }
}

struct SendOnDrop<'a, H: EventHandler> {
    requests: &'a RequestSender<H>,
    id: CommandId,
    make: Option<fn(CommandId) -> Command<H>>,
}

impl<H: EventHandler> Drop for SendOnDrop<'_, H> {
    fn drop(&mut self) {
        if let Some(make) = self.make {
            let _ = self.requests.send(make(self.id));
        }
    }
}
