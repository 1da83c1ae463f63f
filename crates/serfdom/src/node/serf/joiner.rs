//! The joins of a Serf node.

use std::sync::Arc;

use serfdom_proto::serf::{Command, Member, Node, NodeState, Outcome, Status};
use serfdom_proto::swim::{Address, Peer};
use tokio::sync::watch;

use crate::driver::Driver;
use crate::driver::requests::{Closed, RequestSender};
use crate::driver::shared::SharedMachine;
use crate::identity::{Identity, NodeAddress};
use crate::node::auto_join::joiner::{Joiner, KnownMember, MemberCounts, Pending};
use crate::node::error::Error;
use crate::node::join::{JoinTargets, Joined};
use crate::node::serf::handler::SerfHandler;
use crate::node::serf::member_list::MemberList;

/// What a node does with the user events from before its join.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldEvents {
    Ignore,
    Replay,
}

/// Makes joins to addresses of the type `A`. It does not keep the node running.
pub(super) struct SerfJoiner<I, A> {
    requests: RequestSender<SerfHandler>,
    node: Arc<SharedMachine<Node>>,
    members: Arc<MemberList<I, A>>,
    old_events: OldEvents,
}

impl<I: Identity, A: NodeAddress> SerfJoiner<I, A> {
    pub(super) fn new(
        driver: &Driver<SerfHandler>,
        members: Arc<MemberList<I, A>>,
        old_events: OldEvents,
    ) -> Self {
        Self { requests: driver.requests().clone(), node: driver.machine().clone(), members, old_events }
    }

    pub(super) async fn join(&self, targets: JoinTargets) -> Result<Joined<A>, Error> {
        let Joined { contacted, failed } = self.attempt(targets).await?;
        let contacted = contacted.iter().filter_map(|address| A::from_address(address).ok()).collect();
        Ok(Joined { contacted, failed })
    }
}

impl<I: Identity, A: NodeAddress> Joiner for SerfJoiner<I, A> {
    fn attempt(&self, mut targets: JoinTargets) -> Pending<'_, Result<Joined, Error>> {
        targets.retain(|address| A::from_address(address).map(drop));
        let peers = targets.peers();
        let ignore_old = self.old_events == OldEvents::Ignore;

        Box::pin(async move {
            let outcome = self.requests.execute(|id| Command::Join { id, peers, ignore_old }).await?;
            let Outcome::Joined { contacted, failed } = outcome else { return Err(Closed.into()) };
            Ok(targets.finish(contacted, failed)?)
        })
    }

    fn ping(&self, peer: Peer) -> Pending<'_, bool> {
        Box::pin(async move { self.requests.execute(|id| Command::Ping { id, peer }).await.is_ok() })
    }

    fn members_at(&self, addresses: &[Address]) -> Vec<KnownMember> {
        let known = |Member { name, addr, status, .. }| KnownMember { name, addr, status };
        self.node.read(|node| node.members_at(addresses)).into_iter().map(known).collect()
    }

    fn counts(&self) -> MemberCounts {
        self.node.read(|node| {
            let gauges = node.gauges();
            let (leaving, left, failed) = (gauges.leaving, gauges.left, gauges.failed);
            let local = node.local_member().map_or(Status::None, |member| member.status);
            MemberCounts { alive: gauges.members - leaving - left - failed, leaving, left, failed, local }
        })
    }

    fn members_version(&self) -> watch::Receiver<u64> {
        self.members.version()
    }

    fn is_alive(&self) -> bool {
        !self.requests.is_closed() && self.node.read(Node::state) == NodeState::Alive
    }

    fn closed(&self) -> Pending<'_, ()> {
        Box::pin(self.requests.closed())
    }
}
