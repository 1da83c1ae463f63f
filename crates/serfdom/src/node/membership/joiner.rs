//! The joins of a member of a gossip pool.

use std::sync::Arc;

use serfdom_proto::swim::{self, Address, Command, Outcome, SeedCommand, SeedEvent};
use tokio::sync::mpsc;

use crate::driver::Driver;
use crate::driver::requests::{Closed, RequestSender};
use crate::driver::shared::SharedMachine;
use crate::node::auto_join::joiner::{Joiner, Pending};
use crate::node::error::{Error, MembershipError};
use crate::node::join::{JoinTargets, Joined};
use crate::node::membership::handler::MembershipHandler;

/// Makes joins. It does not keep the member running.
pub(super) struct MembershipJoiner {
    requests: RequestSender<MembershipHandler>,
    machine: Arc<SharedMachine<swim::Membership>>,
}

impl MembershipJoiner {
    pub(super) fn new(driver: &Driver<MembershipHandler>) -> Self {
        Self { requests: driver.requests().clone(), machine: driver.machine().clone() }
    }

    pub(super) async fn join(&self, targets: JoinTargets) -> Result<Joined, MembershipError> {
        let peers = targets.peers();
        let outcome = self.requests.execute(|id| Command::Join { id, peers }).await?;
        let Outcome::Joined { contacted, failed } = outcome else { return Err(Closed.into()) };

        Ok(targets.finish(contacted, failed)?)
    }
}

impl Joiner for MembershipJoiner {
    fn attempt(&self, targets: JoinTargets) -> Pending<'_, Result<Joined, Error>> {
        Box::pin(async move {
            if !self.is_alive() {
                return Err(Closed.into());
            }
            match self.join(targets).await {
                Ok(joined) => Ok(joined),
                Err(Error::NotJoined(failures)) => Err(failures.into()),
                Err(_) => Err(Closed.into()),
            }
        })
    }

    fn subscribe(&self, list: u64, events: mpsc::UnboundedSender<SeedEvent>) {
        let _ = self.requests.run(move |handler, _| handler.join_lists().add(list, events));
    }

    fn send(&self, list: u64, command: SeedCommand) {
        let _ = self.requests.send(Command::Seeds(list, command));
    }

    fn end_answered(&self) {
        let _ = self.requests.send(Command::EndAnsweredJoins);
    }

    fn is_alive(&self) -> bool {
        !self.requests.is_closed() && self.machine.read(|machine| !machine.gossip().local().state.is_gone())
    }

    fn has_live_member_at(&self, address: &Address) -> bool {
        self.machine.read(|machine| {
            let mut members = machine.gossip().members().iter();
            members.any(|member| !member.state.is_gone() && member.addr.same_socket(address))
        })
    }

    fn closed(&self) -> Pending<'_, ()> {
        Box::pin(self.requests.closed())
    }
}
