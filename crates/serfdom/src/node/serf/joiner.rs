//! The joins of a Serf node.

use std::marker::PhantomData;
use std::sync::Arc;

use serfdom_proto::serf::{Command, Node, NodeState, Outcome};
use serfdom_proto::swim::{SeedCommand, SeedEvent};
use tokio::sync::mpsc;

use crate::driver::Driver;
use crate::driver::requests::{Closed, RequestSender};
use crate::driver::shared::SharedMachine;
use crate::identity::NodeAddress;
use crate::node::auto_join::joiner::{Joiner, Pending};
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
    addresses: PhantomData<fn() -> A>,
}

impl<A: NodeAddress> SerfJoiner<A> {
    pub(super) fn new(driver: &Driver<SerfHandler>, old_events: OldEvents) -> Self {
        Self {
            requests: driver.requests().clone(),
            node: driver.machine().clone(),
            old_events,
            addresses: PhantomData,
        }
    }

    pub(super) async fn join(&self, targets: JoinTargets) -> Result<Joined<A>, Error> {
        let Joined { contacted, failed } = self.attempt(targets).await?;
        let contacted = contacted.iter().filter_map(|address| A::from_address(address).ok()).collect();
        Ok(Joined { contacted, failed })
    }
}

impl<A: NodeAddress> Joiner for SerfJoiner<A> {
    fn attempt(&self, mut targets: JoinTargets) -> Pending<'_, Result<Joined, Error>> {
        self.remove_unfit(&mut targets);
        // The command holds for all lists, so any number will do.
        targets.hosts().for_each(|host| self.send(0, host));
        let peers = targets.peers();
        let ignore_old = self.ignores_old_events();

        Box::pin(async move {
            let outcome = self.requests.execute(|id| Command::Join { id, peers, ignore_old }).await?;
            let Outcome::Joined { contacted, failed } = outcome else { return Err(Closed.into()) };
            Ok(targets.finish(contacted, failed)?)
        })
    }

    fn remove_unfit(&self, targets: &mut JoinTargets) {
        targets.retain(|address| A::from_address(address).map(drop));
    }

    fn ignores_old_events(&self) -> bool {
        self.old_events == OldEvents::Ignore
    }

    fn subscribe(&self, list: u64, events: mpsc::UnboundedSender<SeedEvent>) {
        let _ = self.requests.run(move |handler, _| handler.join_lists().add(list, events));
    }

    fn send(&self, list: u64, command: SeedCommand) {
        let _ = self.requests.send(Command::Seeds(list, command));
    }

    fn is_alive(&self) -> bool {
        !self.requests.is_closed() && self.node.read(Node::state) == NodeState::Alive
    }

    fn closed(&self) -> Pending<'_, ()> {
        Box::pin(self.requests.closed())
    }
}
