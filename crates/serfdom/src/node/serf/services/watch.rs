//! The latest instances of one service, for any number of readers.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use serfdom_discovery::balance::{Instances, ServiceInstance, balanced, candidates_of};

use crate::driver::requests::Closed;
use crate::mutex::Mutex;
use crate::signal::{Changes, Signal};

/// Follows the instances of a service that are in rotation: those that DNS returns.
///
/// It stays up to date whether you read it or not, and ends when the node has left. Call [`Self::instances`] before each request, or use it as a [`Stream`] to
/// feed a connection pool. A clone is cheap, and its stream begins with the current instances again.
#[derive(derive_more::Debug)]
#[debug("ServiceWatch")]
pub struct ServiceWatch {
    latest: Latest,
    changes: Changes,
    /// The last item of the stream.
    returned: Option<Instances>,
}

type Latest = Arc<Mutex<Option<Instances>>>;

/// The writing side of a [`ServiceWatch`], for this crate and for the client. Dropping it ends the watch.
#[derive(Debug, Default)]
pub struct WatchWriter {
    latest: Latest,
    signal: Signal,
}

impl ServiceWatch {
    /// The current instances. An empty list means that the service has none in rotation. After a start, this waits until
    /// the node knows, which can last while none of its seeds answers. This method is cancel safe.
    ///
    /// # Errors
    /// The node has left or shut down, or the client has lost its agent. [`Self::latest`] still has the last instances.
    pub async fn instances(&self) -> Result<Instances, Closed> {
        let mut changes = self.changes.subscribe();
        while !changes.has_ended() {
            if let Some(instances) = self.latest() {
                return Ok(instances);
            }
            changes.next().await;
        }
        Err(Closed)
    }

    /// The last known instances, without waiting. `None` while the node's view of its cluster is too incomplete to tell.
    pub fn latest(&self) -> Option<Instances> {
        self.latest.lock().clone()
    }

    /// Returns the current instances first, and then waits for each change. A slow reader skips to the latest state.
    /// `None` when the watch has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Instances> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for ServiceWatch {
    type Item = Instances;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Instances>> {
        loop {
            // Before the first item, a change that precedes this reader counts too.
            let has_news = self.returned.is_none() && self.latest.lock().is_some();
            if !has_news && ready!(self.changes.poll_next(cx)).is_none() {
                return Poll::Ready(None);
            }

            let latest = self.latest();
            if latest.is_some()
                && latest.as_ref().map(candidates_of) != self.returned.as_ref().map(candidates_of)
            {
                self.returned.clone_from(&latest);
                return Poll::Ready(latest);
            }
        }
    }
}

impl Clone for ServiceWatch {
    fn clone(&self) -> Self {
        Self { latest: self.latest.clone(), changes: self.changes.subscribe(), returned: None }
    }
}

impl WatchWriter {
    /// A new reader.
    pub fn watch(&self) -> ServiceWatch {
        ServiceWatch { latest: self.latest.clone(), changes: self.signal.subscribe(), returned: None }
    }

    /// Whether a reader still exists.
    pub fn is_watched(&self) -> bool {
        self.signal.has_readers()
    }

    /// Applies the outage guard, and wakes the readers if the instances have changed. `random` is where the picks begin.
    pub fn publish(&self, instances: Option<Vec<ServiceInstance>>, random: u64) {
        let before = self.latest.lock().clone();
        if before.as_ref().map(candidates_of) != instances.as_deref() {
            *self.latest.lock() = instances.map(|instances| balanced(instances, random));
            self.signal.notify();
        }
    }
}
