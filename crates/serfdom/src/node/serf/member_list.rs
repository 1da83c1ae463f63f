//! The member list of a Serf node in the program's types, and the watch for its changes.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use serfdom_proto::serf::{Member, Node};
use serfdom_proto::swim::{Address, Name};

use crate::driver::shared::SharedMachine;
use crate::identity::{Identity, NodeAddress};
use crate::mutex::Mutex;
use crate::node::serf::types::convert_member;
use crate::signal::Changes;

/// Converts the member list of a node once after each change. It does not keep the node running.
pub(super) struct MemberList<I, A> {
    node: Arc<SharedMachine<Node>>,
    /// Locked before the node, and held during the conversion, so that the conversion does not delay the
    /// driver and is not repeated by each caller.
    cached: Mutex<Cached<I, A>>,
    changes: Changes,
}

struct Cached<I, A> {
    /// The version of the node's list that `members` was made from.
    version: u64,
    members: Arc<[Member<I, A>]>,
}

impl<I: Identity, A: NodeAddress> MemberList<I, A> {
    pub(super) fn new(node: Arc<SharedMachine<Node>>, changes: Changes) -> Self {
        let cached = Cached { version: 0, members: Arc::new([]) };
        Self { node, cached: Mutex::new(cached), changes }
    }

    #[cfg(feature = "services")]
    pub(super) fn untyped(&self) -> MemberList<Name, Address> {
        MemberList::new(self.node.clone(), self.changes.subscribe())
    }

    /// The current list.
    pub(super) fn get(&self) -> Arc<[Member<I, A>]> {
        // A callback must panic before it waits for the list, whose holder may wait for the node.
        self.node.assert_not_held();
        let mut cached = self.cached.lock();

        let changed = self.node.read(|node| {
            let version = node.members_version();
            if version == cached.version { None } else { Some((version, node.members())) }
        });
        if let Some((version, members)) = changed {
            let members = members.iter().filter_map(convert_member).collect();
            *cached = Cached { version, members };
        }
        cached.members.clone()
    }

    pub(super) fn watch(self: &Arc<Self>) -> MemberWatch<I, A> {
        MemberWatch { changes: self.changes.subscribe(), has_begun: false, list: self.clone() }
    }
}

/// Follows the member list, also as a [`Stream`]. Returned by [`Serf::watch_members`](crate::Serf::watch_members). It
/// does not keep the node running.
///
/// ```
/// use serfdom::{Serf, Status};
///
/// async fn count_alive_members(serf: &Serf) {
///     let mut watch = serf.watch_members();
///     while let Some(members) = watch.next().await {
///         let alive = members.iter().filter(|member| member.status == Status::Alive).count();
///         println!("{alive} of {} members are alive", members.len());
///     }
/// }
/// ```
#[derive(derive_more::Debug)]
#[debug("MemberWatch")]
pub struct MemberWatch<I = Name, A = Address> {
    changes: Changes,
    list: Arc<MemberList<I, A>>,
    has_begun: bool,
}

impl<I: Identity, A: NodeAddress> MemberWatch<I, A> {
    /// The current member list at once, and from then on the same as [`Self::changed`]. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Arc<[Member<I, A>]>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// The member list after the next change. None when the node has left or shut down. Changes that follow each
    /// other quickly are returned together. This method is cancel safe.
    pub async fn changed(&mut self) -> Option<Arc<[Member<I, A>]>> {
        self.changes.next().await?;
        self.has_begun = true;
        Some(self.list.get())
    }
}

impl<I: Identity, A: NodeAddress> Stream for MemberWatch<I, A> {
    type Item = Arc<[Member<I, A>]>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if !self.has_begun {
            self.has_begun = true;
            self.changes.mark_seen();
        } else if ready!(self.changes.poll_next(cx)).is_none() {
            return Poll::Ready(None);
        }
        Poll::Ready(Some(self.list.get()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;
    use std::time::Duration;

    use super::*;
    use crate::config::Config;
    use crate::node::serf::Serf;
    use crate::stats::MetricsObserver;
    use crate::transport::Memory;

    #[test]
    fn observer_that_lists_members_panics_while_another_thread_holds_the_list() {
        let own_node = Arc::new(OnceLock::<Serf>::new());
        let observed = own_node.clone();
        let observer = MetricsObserver::new(move |_| drop(observed.get().map(Serf::members)));
        let config = Config {
            bind: "127.0.0.1:0".parse().unwrap(),
            transport: Arc::new(Memory::new()),
            metrics: Some(observer),
            ..Config::local("a")
        };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (serf, _events) = runtime.block_on(Serf::start(config)).unwrap();

        // A thread in `Serf::members` holds this lock while it waits for the lock of the node.
        let _list = serf.inner.members.cached.lock();
        own_node.set(serf.clone()).unwrap();
        // Wakes the driver, which calls the observer.
        drop(serf.subscribe());

        let deadline = Duration::from_secs(10);
        let closed = runtime.block_on(async { tokio::time::timeout(deadline, serf.closed()).await });
        assert!(closed.is_ok(), "the observer waits for the list while it holds the lock of the node");
    }
}
