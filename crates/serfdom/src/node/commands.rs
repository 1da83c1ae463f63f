//! How a query or a request answers through the node that has delivered it.

use std::panic::RefUnwindSafe;
use std::sync::Arc;

use serfdom_proto::serf::{Command, Node, Outcome};
use serfdom_proto::swim::CommandId;
use tokio::sync::oneshot;

use crate::driver::handler::EventHandler;
use crate::driver::requests::{Closed, RequestSender, new_command_id};
use crate::node::error::Error;

/// Sends commands to a Serf node, whatever handles its events. It does not keep the node running.
#[derive(Clone)]
pub(super) struct Commands(Arc<dyn Queue>);

trait Queue: Send + Sync + RefUnwindSafe {
    fn push(&self, id: CommandId, command: Command) -> oneshot::Receiver<Result<Outcome, Error>>;
}

impl<H: EventHandler<Machine = Node, Outcome = Outcome, Error = Error>> Queue for RequestSender<H> {
    fn push(&self, id: CommandId, command: Command) -> oneshot::Receiver<Result<Outcome, Error>> {
        self.submit(id, command)
    }
}

impl Commands {
    pub(super) fn new(
        requests: RequestSender<impl EventHandler<Machine = Node, Outcome = Outcome, Error = Error>>,
    ) -> Self {
        Self(Arc::new(requests))
    }

    pub(super) async fn execute(&self, make: impl FnOnce(CommandId) -> Command) -> Result<Outcome, Error> {
        let id = new_command_id();
        self.0.push(id, make(id)).await.map_err(|_| Closed)?
    }

    /// Queues a command, and ignores its result.
    pub(super) fn send(&self, make: impl FnOnce(CommandId) -> Command) {
        let id = new_command_id();
        drop(self.0.push(id, make(id)));
    }
}
