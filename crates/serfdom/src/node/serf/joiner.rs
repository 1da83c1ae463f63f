//! The joins of a Serf node.

use std::marker::PhantomData;
use std::sync::Arc;

use serfdom_proto::serf::{Command, Node, Outcome, Status};

use crate::driver::Driver;
use crate::driver::requests::{Closed, RequestSender};
use crate::driver::shared::SharedMachine;
use crate::identity::NodeAddress;
use crate::node::auto_join::{Attempt, Joiner};
use crate::node::error::Error;
use crate::node::join::{JoinTargets, Joined};
use crate::node::serf::handler::SerfHandler;

/// What a node does with the user events from before its join.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldEvents {
    Ignore,
    Replay,
}

/// Makes joins to addresses of the type `A`. It does not keep the node running.
pub(super) struct SerfJoiner<A> {
    requests: RequestSender<SerfHandler>,
    node: Arc<SharedMachine<Node>>,
    old_events: OldEvents,
    address_type: PhantomData<A>,
}

impl<A: NodeAddress> SerfJoiner<A> {
    pub(super) fn new(driver: &Driver<SerfHandler>, old_events: OldEvents) -> Self {
        Self {
            requests: driver.requests().clone(),
            node: driver.machine().clone(),
            old_events,
            address_type: PhantomData,
        }
    }

    pub(super) async fn join(&self, mut targets: JoinTargets) -> Result<Joined<A>, Error> {
        targets.retain(|address| A::from_address(address).map(drop));

        let peers = targets.peers();
        let ignore_old = self.old_events == OldEvents::Ignore;
        let outcome = self.requests.execute(|id| Command::Join { id, peers, ignore_old }).await?;
        let Outcome::Joined { contacted, failed } = outcome else { return Err(Closed.into()) };

        let Joined { contacted, failed } = targets.finish(contacted, failed)?;
        let contacted = contacted.iter().filter_map(|address| A::from_address(address).ok()).collect();
        Ok(Joined { contacted, failed })
    }
}

impl<A: NodeAddress> Joiner for SerfJoiner<A> {
    async fn attempt(&self, targets: JoinTargets) -> Attempt {
        self.join(targets).await.into()
    }

    fn has_peers(&self) -> bool {
        let members = self.node.read(Node::members);
        members.iter().filter(|member| member.status == Status::Alive).count() > 1
    }

    async fn closed(&self) {
        self.requests.closed().await;
    }
}
