//! Collects the keys that have changed, until a watch reads their current state.
//!
//! A watch holds each key at most once, so a slow reader misses nothing and takes bounded memory.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use serfdom_proto::serf::Node;
use serfdom_proto::serf::state::StateError;
use serfdom_proto::swim::Name;

use crate::driver::requests::Closed;
use crate::driver::shared::SharedMachine;
use crate::mutex::Mutex;
use crate::node::error::Error;
use crate::signal::{Changes, Signal};

/// What a watch follows.
#[derive(Debug, Clone)]
pub(crate) enum Subject {
    /// The shared values with this prefix.
    Values(String),
    /// Only the moment at which the values are those of the cluster, and not just those of the disk.
    Confirmation,
    /// Like `Confirmation`, but possibly stale values will do.
    Service,
    MemberStates,
}

impl Subject {
    fn check_caught_up(&self, node: &Node) -> Result<(), StateError> {
        match self {
            Self::Confirmation if node.awaits_values() => Err(StateError::NotCaughtUp),
            Self::Service if !node.serves_values() => Err(StateError::NotCaughtUp),
            Self::Values(_) | Self::Confirmation | Self::Service => node.check_values(),
            Self::MemberStates => node.check_member_states(),
        }
    }
}

/// What a watch has not read yet.
#[derive(Debug)]
pub(crate) enum Unread {
    Everything,
    Keys(BTreeSet<Name>),
}

impl Unread {
    fn is_empty(&self) -> bool {
        matches!(self, Self::Keys(keys) if keys.is_empty())
    }
}

/// What both sides of a watch share. `unread` is only locked under the lock of the node.
struct Shared {
    subject: Subject,
    unread: Mutex<Unread>,
}

/// The program's side of a watch. It does not keep the node running.
pub(crate) struct Watch {
    node: Arc<SharedMachine<Node>>,
    shared: Arc<Shared>,
    wake: Changes,
}

/// The node's side of a watch. Dropping it ends the watch.
pub(crate) struct Watcher {
    shared: Arc<Shared>,
    wake: Signal,
}

impl Watch {
    pub(crate) fn new(node: Arc<SharedMachine<Node>>, subject: Subject) -> (Watcher, Self) {
        let shared = Arc::new(Shared { subject, unread: Mutex::new(Unread::Everything) });
        let sender = Signal::default();
        let wake = sender.subscribe();
        (Watcher { shared: shared.clone(), wake: sender }, Self { node, shared, wake })
    }

    /// Waits until the node has caught up.
    pub(crate) async fn caught_up(mut self) -> Result<(), Error> {
        poll_fn(|cx| self.poll(cx, |_, _| Ok(()))).await
    }

    /// Waits until the node has caught up and something is unread, and passes that to `read`.
    pub(crate) fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        read: impl Fn(&Node, Unread) -> Result<T, StateError>,
    ) -> Poll<Result<T, Error>> {
        loop {
            self.wake.mark_seen();
            match self.node.read(|node| self.take(node)?.map(|unread| read(node, unread)).transpose()) {
                Ok(Some(result)) => return Poll::Ready(Ok(result)),
                Ok(None) | Err(StateError::NotCaughtUp) => ready!(self.wake.poll_next(cx)).ok_or(Closed)?,
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
    }

    fn take(&self, node: &Node) -> Result<Option<Unread>, StateError> {
        self.shared.subject.check_caught_up(node)?;
        let unread = mem::replace(&mut *self.shared.unread.lock(), Unread::Keys(BTreeSet::new()));
        Ok(if unread.is_empty() { None } else { Some(unread) })
    }
}

/// The watches of a node.
#[derive(Default)]
pub(crate) struct Watchers(Vec<Watcher>);

impl Watchers {
    pub(crate) fn add(&mut self, watcher: Watcher) {
        self.0.push(watcher);
    }

    pub(crate) fn value_changed(&self, key: &Name) {
        self.record(key, |subject| {
            matches!(subject, Subject::Values(prefix) if key.as_bytes().starts_with(prefix.as_bytes()))
        });
    }

    pub(crate) fn member_state_changed(&self, name: &Name) {
        self.record(name, |subject| matches!(subject, Subject::MemberStates));
    }

    fn record(&self, key: &Name, concerns: impl Fn(&Subject) -> bool) {
        for watcher in self.0.iter().filter(|watcher| concerns(&watcher.shared.subject)) {
            if let Unread::Keys(keys) = &mut *watcher.shared.unread.lock() {
                keys.insert(key.clone());
            }
        }
    }

    /// Wakes the watches that have something to return, and removes those that are gone.
    pub(crate) fn wake(&mut self, node: &Node) {
        self.0.retain(|watcher| watcher.wake.has_readers());

        for Watcher { shared, wake } in &self.0 {
            let has_news = !shared.unread.lock().is_empty();
            if has_news && shared.subject.check_caught_up(node) != Err(StateError::NotCaughtUp) {
                wake.notify();
            }
        }
    }
}
