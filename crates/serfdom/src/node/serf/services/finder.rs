//! The task that keeps a catalog, and from it the watches, up to date.

use std::sync::Arc;
use std::time::Duration;

use serfdom_discovery::balance::{in_rotation, may_differ};
use serfdom_discovery::locality::Locality;
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::Outage;
use serfdom_discovery::service::announcement::AnnouncedState;
use serfdom_discovery::view::View;
use serfdom_proto::serf::NodeState;
use tokio::sync::{mpsc, oneshot};

use super::watch::{ServiceWatch, WatchWriter};
use crate::condition::Condition;
use crate::node::serf::Serf;
use crate::node::serf::member_updates::MemberUpdate;
use crate::runtime::{sleep, yield_now};

/// The members of one step. The node runs between two steps.
const STEP: usize = 64;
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
        let mut view = View::new(serf.name().to_string());
        view.set_locality(locality);

        let (sender, requests) = mpsc::unbounded_channel();
        serf.spawn(follow(serf.clone(), view, requests));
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

async fn follow(serf: Serf, mut view: View, mut requests: mpsc::UnboundedReceiver<Request>) {
    let (updates, clock) = (serf.member_updates(), serf.clock());
    let mut watches: Vec<Watched> = Vec::new();
    let mut older = view.catalog();
    let mut flush = None;

    loop {
        let next_change = updates.next_change();
        // Peers stop telling a node that has left, so its view would go stale.
        if serf.state() == NodeState::Left {
            return;
        }

        // The phase is read first, so that it never promises more than the members have.
        view.set_knowledge(serf.knowledge());
        let changed = updates.take(STEP);
        let has_more = changed.len() == STEP;
        changed.into_iter().for_each(|update| apply_update(&mut view, update));
        if has_more {
            yield_now().await;
            continue;
        }

        let catalog = view.catalog();
        watches.retain(|watched| watched.writer.is_watched());
        for Watched { name, writer, is_new } in &mut watches {
            if *is_new || may_differ(&older, &catalog, name) {
                writer.publish(in_rotation(&catalog, name), serf.inner.endpoint.random());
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

/// Applies the change of one member. The agent's catalog uses it too.
pub fn apply_update(view: &mut View, update: MemberUpdate) {
    let Some(mut node) = update.member.as_ref().and_then(Node::of) else { return view.remove(&update.name) };

    if let Some(Condition { is_unreachable: true, since, cause, .. }) = update.condition
        && !update.is_silent
    {
        node.outage = Some(Box::new(Outage::new(since, cause.as_str(), cause.to_string())));
    }
    view.insert(node, AnnouncedState::new(update.state, update.role));
}
