//! The task that keeps a catalog, and from it the watches, up to date.

use std::sync::Arc;
use std::time::Duration;

use serfdom_discovery::balance::{candidates, may_differ};
use serfdom_discovery::locality::Locality;
use serfdom_proto::serf::NodeState;
use tokio::sync::{mpsc, oneshot};

use super::follower::CatalogFollower;
use super::watch::{ServiceWatch, WatchWriter};
use crate::node::serf::Serf;
use crate::runtime::{sleep, yield_now};

/// How often an incomplete view is read. It can become complete at a deadline, without a change.
const INCOMPLETE_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Finder(mpsc::UnboundedSender<Request>);

enum Request {
    Watch(Watched),
    /// It is dropped when the watches have all changes so far.
    Flush(oneshot::Sender<()>),
}

struct Watched {
    name: String,
    writer: WatchWriter,
    is_new: bool,
}

impl Finder {
    pub(super) fn start(serf: Serf, locality: Arc<Locality>) -> Self {
        let (sender, requests) = mpsc::unbounded_channel();
        serf.spawn(follow(serf.clone(), locality, requests));
        Self(sender)
    }

    pub(super) fn watch(&self, name: String) -> ServiceWatch {
        let writer = WatchWriter::default();
        let watch = writer.watch();
        // After the node has stopped, this ends the watch.
        let _ = self.0.send(Request::Watch(Watched { name, writer, is_new: true }));
        watch
    }

    pub(super) async fn flush(&self) {
        let (sender, flushed) = oneshot::channel();
        let _ = self.0.send(Request::Flush(sender));
        let _ = flushed.await;
    }
}

async fn follow(serf: Serf, locality: Arc<Locality>, mut requests: mpsc::UnboundedReceiver<Request>) {
    let (mut follower, clock) = (CatalogFollower::new(&serf, locality), serf.clock());
    let mut watches: Vec<Watched> = Vec::new();
    let mut older = follower.view.catalog();
    let mut flush = None;

    loop {
        let next_change = follower.updates.next_change();
        // A watch that begins after the leave must not get the stale view.
        if serf.state() == NodeState::Left {
            return;
        }

        let Some(catalog) = follower.step(&serf, |_, _| {}) else {
            yield_now().await;
            continue;
        };
        watches.retain(|watched| watched.writer.is_watched());
        for Watched { name, writer, is_new } in &mut watches {
            if *is_new || may_differ(&older, &catalog, name) {
                writer.publish(candidates(&catalog, name), serf.inner.endpoint.random());
            }
            *is_new = false;
        }
        older = catalog;
        drop(flush.take());

        tokio::select! {
            biased;
            Some(request) = requests.recv() => match request {
                Request::Watch(watched) => watches.push(watched),
                Request::Flush(sender) => flush = Some(sender),
            },
            change = next_change => if change.is_err() { return },
            () = sleep(clock.runtime(), INCOMPLETE_INTERVAL), if !older.knowledge().services.is_whole() => {}
        }
    }
}
