//! The joins of a Serf node.

use std::marker::PhantomData;
use std::slice;
use std::sync::Arc;

use serfdom_proto::serf::{Command, Node, NodeState, Outcome, Status};
use serfdom_proto::swim::{Address, Peer, SeedCommand, SeedEvent};
use tokio::sync::mpsc;

use crate::driver::Driver;
use crate::driver::requests::{Closed, RequestSender};
use crate::driver::shared::SharedMachine;
use crate::identity::NodeAddress;
use crate::node::auto_join::joiner::{Joiner, Pending};
use crate::node::error::Error;
use crate::node::join::{JoinTargets, Joined};
use crate::node::serf::handler::SerfHandler;
#[cfg(feature = "trust")]
use crate::node::serf::key_exchange::KeyExchange;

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
    #[cfg(feature = "trust")]
    key_exchange: Option<KeyExchange>,
    addresses: PhantomData<fn() -> A>,
}

impl<A: NodeAddress> SerfJoiner<A> {
    pub(super) fn new(
        driver: &Driver<SerfHandler>,
        old_events: OldEvents,
        #[cfg(feature = "trust")] key_exchange: Option<KeyExchange>,
    ) -> Self {
        Self {
            requests: driver.requests().clone(),
            node: driver.machine().clone(),
            old_events,
            #[cfg(feature = "trust")]
            key_exchange,
            addresses: PhantomData,
        }
    }

    pub(super) async fn join(&self, targets: JoinTargets) -> Result<Joined<A>, Error> {
        // Whoever asks for a join may just have upgraded its peer.
        #[cfg(feature = "trust")]
        if let Some(exchange) = &self.key_exchange {
            exchange.end_pauses(&targets.peers());
        }

        let Joined { contacted, failed } = self.attempt(targets).await?;
        let contacted = contacted.iter().filter_map(|address| A::from_address(address).ok()).collect();
        Ok(Joined { contacted, failed })
    }

    /// Joins the peers. If that fails for lack of the current key, an invitation fetches the key and tries again.
    async fn contact(&self, peers: &[Peer]) -> Result<Outcome, Error> {
        let ignore_old = self.ignores_old_events();
        let join = || {
            self.requests
                .execute_or(|id| Command::Join { id, peers: peers.to_vec(), ignore_old }, Command::Abandon)
        };
        #[cfg_attr(not(feature = "trust"), expect(unused_mut, reason = "only the exchange changes it"))]
        let mut outcome = join().await?;

        #[cfg(feature = "trust")]
        if let (Some(exchange), Outcome::Joined { failed, .. }) = (&self.key_exchange, &mut outcome)
            && exchange.fetch_for_join(peers, failed).await
        {
            return join().await;
        }
        Ok(outcome)
    }
}

impl<A: NodeAddress> Joiner for SerfJoiner<A> {
    fn attempt(&self, mut targets: JoinTargets) -> Pending<'_, Result<Joined, Error>> {
        self.remove_unfit(&mut targets);
        // The command holds for all lists, so any number will do.
        targets.hosts().for_each(|host| self.send(0, host));
        let peers = targets.peers();

        Box::pin(async move {
            let outcome = self.contact(&peers).await?;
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

    fn answer_for_seeds(&self, entries: &[String]) {
        let _ = self.requests.send(Command::AnswerForSeeds(entries.to_vec()));
    }

    fn end_answered(&self) {
        let _ = self.requests.send(Command::EndAnsweredJoins);
    }

    fn is_alive(&self) -> bool {
        !self.requests.is_closed() && self.node.read(Node::state) == NodeState::Alive
    }

    fn has_live_member_at(&self, address: &Address) -> bool {
        let members = self.node.read(|node| node.members_at(slice::from_ref(address)));
        members.iter().any(|member| member.status == Status::Alive)
    }

    fn closed(&self) -> Pending<'_, ()> {
        Box::pin(self.requests.closed())
    }
}
