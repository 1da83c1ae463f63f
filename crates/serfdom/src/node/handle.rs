//! A state machine that its driver and the program share.
//!
//! The driver runs the state machine, and with it the program's callbacks, under a lock. The program only takes
//! this lock to read. Everything that changes the state is a request, which the driver runs in its next
//! iteration. So a program can send requests from callbacks, and while it holds locks of its own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, ThreadId};

use derive_more::Deref;
use serfdom_proto::swim::{self, CommandId, Input, Machine, Notice};
use tokio::sync::{mpsc, oneshot};

use crate::clock;
use crate::driver::event_loop::Driver;
use crate::mutex::Mutex;
use crate::resolve::resolve_all;
use crate::runtime::{self, Runtime};
use crate::transport::advertise;
use crate::{Address, DriverStats, JoinTargets, MembershipConfig, Name, Resolver, StartError};

/// Handles the events of a state machine. Dropped when the driver stops.
pub(crate) trait Service: Sized + Send + 'static {
    type Machine: Machine<Command: Send + 'static, Event: Send> + Send + 'static;
    /// The result of a command that succeeded.
    type Outcome: Send + 'static;
    type Error: From<Closed> + Send + 'static;

    fn on_event(&mut self, event: <Self::Machine as Machine>::Event) -> Effect<Self>;

    /// Called after every iteration of the driver loop, when all output of the machine is handled.
    fn after_turn(&mut self, _machine: &mut Self::Machine, _driver: DriverStats) {}

    /// Called when the driver stops. The machine must now emit the events that it has held back.
    fn before_end(&mut self, _machine: &mut Self::Machine) {}
}

/// What the driver does after an event.
pub(crate) enum Effect<S: Service> {
    None,
    Log(Notice),
    /// Sends the outcome of a command to its caller.
    Complete(CommandId, CommandResult<S>),
    /// Stops, because the machine has finished.
    Stop,
}

/// The node or its runtime was shut down, or the node panicked. The call was not handled, or its result is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node was shut down")]
pub struct Closed;

/// A state machine that its driver changes and all handles read.
pub(crate) struct Shared<M> {
    machine: Mutex<M>,
    /// The thread that holds the lock. A callback that reads its own node panics instead of waiting forever.
    holder: Mutex<Option<ThreadId>>,
    pub(crate) stats: Mutex<DriverStats>,
}

impl<M> Shared<M> {
    /// Runs `work` under the lock. After a panic, the driver has stopped, and the last state can still be read.
    pub(crate) fn lock<T>(&self, work: impl FnOnce(&mut M) -> T) -> T {
        self.assert_not_held();
        let mut machine = self.machine.lock();
        *self.holder.lock() = Some(thread::current().id());
        let _holder = ClearOnDrop(&self.holder);
        work(&mut machine)
    }

    /// Panics if this thread holds the lock. Call it before taking another lock that is held during a read.
    pub(crate) fn assert_not_held(&self) {
        let is_held = *self.holder.lock() == Some(thread::current().id());
        assert!(!is_held, "a policy, delegate or metrics observer read the state of its own node");
    }
}

/// Clears [`Shared::holder`], also after a panic.
struct ClearOnDrop<'a>(&'a Mutex<Option<ThreadId>>);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

/// A change of the node. It is dropped if the driver stops before it runs.
type Request<S> = Box<dyn FnOnce(&mut Driver<S>, &mut <S as Service>::Machine) + Send>;

pub(crate) type Requests<S> = mpsc::UnboundedReceiver<Request<S>>;

/// Adds a subscriber to a service.
pub(crate) type Subscription<S> = Box<dyn FnOnce(&mut S) + Send>;

type Command<S> = <<S as Service>::Machine as Machine>::Command;

pub(crate) type CommandResult<S> = Result<<S as Service>::Outcome, <S as Service>::Error>;

/// Sends requests to the driver. Does not keep the node running.
pub(crate) struct RequestSender<S: Service>(mpsc::UnboundedSender<Request<S>>);

impl<S: Service> Clone for RequestSender<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Service> RequestSender<S> {
    pub(crate) fn request(
        &self,
        request: impl FnOnce(&mut Driver<S>, &mut S::Machine) + Send + 'static,
    ) -> Result<(), Closed> {
        self.0.send(Box::new(request)).map_err(|_| Closed)
    }

    /// Runs a command that has no outcome.
    pub(crate) fn send_command(&self, command: Command<S>) -> Result<(), Closed> {
        self.request(|_, machine| machine.handle(clock::now(), Input::Command(command)))
    }

    /// Runs a command with a new ID and waits for its outcome.
    pub(crate) async fn command(&self, make: impl FnOnce(CommandId) -> Command<S>) -> CommandResult<S> {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let id = CommandId(LAST.fetch_add(1, Ordering::Relaxed) + 1);
        let command = make(id);
        let (caller, outcome) = oneshot::channel();
        self.request(move |driver, machine| {
            driver.callers.insert(id, caller);
            machine.handle(clock::now(), Input::Command(command));
        })?;
        outcome.await.map_err(|_| Closed)?
    }
}

/// The handle that keeps a node running. Dropping it stops the node.
#[derive(Deref, derive_more::Debug)]
#[debug("{name:?} at {local_addr}")]
pub(crate) struct Handle<S: Service> {
    #[deref]
    requests: RequestSender<S>,
    subscriptions: std::sync::mpsc::Sender<Subscription<S>>,
    pub(crate) shared: Arc<Shared<S::Machine>>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) resolver: Arc<dyn Resolver>,
    pub(crate) event_queue: usize,
    pub(crate) name: Name,
    pub(crate) local_addr: SocketAddr,
    pub(crate) advertise: Address,
}

impl<S: Service> Drop for Handle<S> {
    fn drop(&mut self) {
        self.stop();
    }
}

impl<S: Service> Handle<S> {
    /// Binds the sockets and starts a driver. `create` makes the machine from the settings with the advertised address,
    /// and from a random seed. `service` makes the handler of its events.
    pub(crate) fn start(
        config: MembershipConfig,
        create: impl FnOnce(swim::Config, [u8; 32]) -> Result<S::Machine, StartError>,
        service: impl FnOnce(RequestSender<S>, &Arc<dyn Runtime>) -> S,
    ) -> Result<Arc<Self>, StartError> {
        let MembershipConfig { transport, resolver, event_queue, mut gossip, .. } = config;
        let runtime = config.runtime.map_or_else(runtime::current, Ok)?;
        let sockets = transport.bind(config.bind, &runtime)?;
        let (name, local_addr) = (gossip.name.clone(), sockets.local);
        let advertise =
            advertise::choose(config.advertise, config.advertise_port, local_addr, advertise::interfaces)?;
        (gossip.advertise, gossip.bind_port) = (advertise.clone(), local_addr.port());
        gossip.verify_names = transport.verifies_names();
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(|error| StartError::Randomness(error.into()))?;
        let machine = Mutex::new(create(gossip, seed)?);
        let shared = Arc::new(Shared { machine, holder: Mutex::default(), stats: Mutex::default() });
        let (sender, receiver) = mpsc::unbounded_channel();
        let requests = RequestSender(sender);
        let service = service(requests.clone(), &runtime);
        let (subscriptions, added) = std::sync::mpsc::channel();
        let handle = Self {
            requests,
            subscriptions,
            shared,
            runtime,
            resolver,
            event_queue,
            name,
            local_addr,
            advertise,
        };
        Driver::spawn(&handle, service, receiver, added, sockets);
        Ok(Arc::new(handle))
    }

    /// Resolves the addresses of a join. The default port is that of this node.
    pub(crate) async fn resolve(&self, addresses: impl IntoIterator<Item: AsRef<str>>) -> JoinTargets {
        let texts = addresses.into_iter().map(|address| address.as_ref().to_owned()).collect();
        JoinTargets(resolve_all(texts, self.local_addr.port(), &self.resolver, &self.runtime).await)
    }

    /// Adds a subscriber before the next events are published. This is not a request, because the driver may publish
    /// more events before it runs one. After the driver has stopped, the subscriber is dropped.
    pub(crate) fn subscribe(&self, add: impl FnOnce(&mut S) + Send + 'static) {
        let _ = self.subscriptions.send(Box::new(add));
        // Wakes the driver, so that subscriptions do not pile up on an idle node.
        let _ = self.request(|_, _| {});
    }

    /// Reads the machine, also after the node has stopped.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&S::Machine) -> T) -> T {
        self.shared.lock(|machine| read(machine))
    }

    /// Lets the driver run the waiting requests and then stop.
    fn stop(&self) {
        let _ = self.request(|driver, _| driver.must_stop = true);
    }

    /// Stops the node, and waits until its sockets are closed and its tasks have ended.
    pub(crate) async fn shutdown(&self) {
        self.stop();
        self.closed().await;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.requests.0.is_closed()
    }

    pub(crate) async fn closed(&self) {
        self.requests.0.closed().await;
    }
}
