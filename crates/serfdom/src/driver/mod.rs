//! The driver: runs a state machine on real sockets and a real clock. It contains no membership logic.
//!
//! The task of the driver runs the machine, and with it the program's callbacks, under a lock. The program
//! only takes this lock to read. Everything that changes the state is a request, which the task runs in its
//! next iteration. So a program can send requests from callbacks, and while it holds locks of its own.

pub(crate) mod address_watch;
mod alarm;
mod datagrams;
pub(crate) mod diagnostics;
mod event_loop;
pub(crate) mod handler;
pub(crate) mod requests;
pub(crate) mod shared;
mod stream_task;
mod streams;
#[cfg(test)]
mod tests;

use std::sync::{Arc, mpsc};

use serfdom_proto::swim::Name;

use crate::driver::address_watch::AddressWatch;
use crate::driver::diagnostics::DriverStats;
use crate::driver::event_loop::EventLoop;
use crate::driver::handler::{EventHandler, Subscription};
use crate::driver::requests::{RequestQueue, RequestSender};
use crate::driver::shared::SharedMachine;
use crate::runtime::Runtime;
use crate::transport::Sockets;

/// A running driver. Dropping it stops the task.
pub(crate) struct Driver<H: EventHandler> {
    requests: RequestSender<H>,
    subscriptions: mpsc::Sender<Subscription<H>>,
    machine: Arc<SharedMachine<H::Machine>>,
    is_owner: bool,
}

impl<H: EventHandler> Driver<H> {
    /// Starts the task. The handler receives the first events of the machine before this returns. `node` is
    /// the name for the log.
    pub(crate) fn start(
        machine: H::Machine,
        handler: H,
        queue: RequestQueue<H>,
        sockets: Sockets,
        address_watch: Option<AddressWatch>,
        runtime: &Arc<dyn Runtime>,
        node: &Name,
    ) -> Self {
        let requests = queue.sender();
        let (subscriptions, added) = mpsc::channel();
        let machine = Arc::new(SharedMachine::new(machine));

        let mut event_loop = EventLoop::new(machine.clone(), handler, queue, added, sockets, runtime, node);
        event_loop.watch_address(address_watch);
        // The first subscriber gets the first events. Later subscribers must not get them.
        event_loop.handle_first_output();
        runtime.spawn(Box::pin(event_loop.run()));

        Self { requests, subscriptions, machine, is_owner: true }
    }

    /// Another handle, whose drop does not stop the task.
    #[cfg(feature = "services")]
    pub(crate) fn detached(&self) -> Self {
        Self {
            requests: self.requests.clone(),
            subscriptions: self.subscriptions.clone(),
            machine: self.machine.clone(),
            is_owner: false,
        }
    }

    /// Sends requests. A clone does not keep the driver running.
    pub(crate) fn requests(&self) -> &RequestSender<H> {
        &self.requests
    }

    /// The machine. A clone does not keep the driver running.
    pub(crate) fn machine(&self) -> &Arc<SharedMachine<H::Machine>> {
        &self.machine
    }

    /// Reads the machine; see [`SharedMachine::read`].
    pub(crate) fn read<T>(&self, read: impl FnOnce(&H::Machine) -> T) -> T {
        self.machine.read(read)
    }

    /// The counters after the latest iteration.
    pub(crate) fn stats(&self) -> DriverStats {
        self.machine.driver_stats()
    }

    /// Adds a subscriber before the next events are published. This is not a request, because the driver may
    /// publish more events before it runs one. After the driver has stopped, the subscriber is dropped.
    pub(crate) fn subscribe(&self, add: impl FnOnce(&mut H) + Send + 'static) {
        let _ = self.subscriptions.send(Box::new(add));
        // Otherwise subscriptions would pile up on an idle node.
        self.requests.wake();
    }

    /// Stops the driver after the waiting requests. Waits until its sockets are closed and its tasks have
    /// ended.
    pub(crate) async fn shutdown(&self) {
        self.requests.stop();
        self.closed().await;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    /// Waits until the driver has stopped.
    pub(crate) async fn closed(&self) {
        self.requests.closed().await;
    }
}

impl<H: EventHandler> Drop for Driver<H> {
    fn drop(&mut self) {
        if self.is_owner {
            self.requests.stop();
        }
    }
}
