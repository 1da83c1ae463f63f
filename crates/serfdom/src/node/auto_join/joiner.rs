//! The view of a node that its background joins have. It hides the difference between the two kinds of handles.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serfdom_proto::serf::Status;
use serfdom_proto::swim::{Address, Name, Peer};
use tokio::sync::watch;

use crate::node::auto_join::progress::{JoinProgress, Reporter};
use crate::node::endpoint::Endpoint;
use crate::node::error::Error;
use crate::node::join::{JoinTargets, Joined};

/// The future of a [`Joiner`]'s method.
pub(in crate::node) type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The operations of a node that its joins need. An implementation must not keep the node running.
pub(in crate::node) trait Joiner: Send + Sync + 'static {
    /// Joins the targets once.
    fn attempt(&self, targets: JoinTargets) -> Pending<'_, Result<Joined, Error>>;

    /// Whether the peer answers one ping.
    fn ping(&self, peer: Peer) -> Pending<'_, bool>;

    /// The members with any status at these addresses. Copying all members of a large cluster would pause the node.
    fn members_at(&self, addresses: &[Address]) -> Vec<KnownMember>;

    /// The numbers of the members.
    fn counts(&self) -> MemberCounts;

    /// Changes with the member list. It closes when the node stops.
    fn members_version(&self) -> watch::Receiver<u64>;

    /// Whether the node has neither begun to leave nor stopped.
    fn is_alive(&self) -> bool;

    /// Waits until the node has stopped.
    fn closed(&self) -> Pending<'_, ()>;
}

/// The part of a member that joins depend on.
pub(in crate::node) struct KnownMember {
    pub(in crate::node) name: Name,
    pub(in crate::node) addr: Address,
    pub(in crate::node) status: Status,
}

/// The numbers of members by status, including the local one.
pub(in crate::node) struct MemberCounts {
    pub(in crate::node) alive: usize,
    pub(in crate::node) leaving: usize,
    pub(in crate::node) left: usize,
    pub(in crate::node) failed: usize,
    pub(in crate::node) local: Status,
}

impl MemberCounts {
    /// Each status that another member has.
    pub(super) fn statuses_of_others(&self) -> Vec<Status> {
        let counts = [
            (Status::Alive, self.alive),
            (Status::Leaving, self.leaving),
            (Status::Left, self.left),
            (Status::Failed, self.failed),
        ];
        let of_others =
            counts.into_iter().filter(|&(status, count)| count > usize::from(status == self.local));
        of_others.map(|(status, _)| status).collect()
    }
}

/// A node that joins in the background, and the receiver of its reports.
#[derive(Clone)]
pub(in crate::node) struct JoiningNode {
    pub(super) joiner: Arc<dyn Joiner>,
    pub(super) endpoint: Endpoint,
    reporter: Reporter,
}

impl JoiningNode {
    pub(in crate::node) fn new(joiner: impl Joiner, endpoint: Endpoint, reporter: Reporter) -> Self {
        Self { joiner: Arc::new(joiner), endpoint, reporter }
    }

    /// Resolves the addresses anew, and joins them once.
    pub(super) async fn join(&self, addresses: &[String]) -> Result<Joined, Error> {
        let targets = self.endpoint.resolve(addresses).await;
        self.joiner.attempt(targets).await
    }

    /// Joins a resolved address once. The program's resolver may not accept its text.
    pub(super) async fn join_peer(&self, peer: Peer) -> Result<Joined, Error> {
        self.joiner.attempt(JoinTargets::of_peer(peer)).await
    }

    pub(super) fn report(&self, progress: JoinProgress<'_>) {
        (self.reporter)(progress);
    }

    pub(super) fn now(&self) -> Instant {
        self.endpoint.runtime().now()
    }

    /// The end of a wait. A setting may exceed the range of the clock.
    pub(super) fn deadline(&self, time: Duration) -> Instant {
        const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
        self.now() + time.min(YEAR)
    }
}
