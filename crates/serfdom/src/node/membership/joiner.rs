//! The joins of a member of a gossip pool.

use std::sync::Arc;

use serfdom_proto::serf::Status;
use serfdom_proto::swim::{self, Address, Command, Outcome, Peer, State};
use tokio::sync::watch;

use crate::driver::Driver;
use crate::driver::requests::{Closed, RequestSender};
use crate::driver::shared::SharedMachine;
use crate::node::auto_join::joiner::{Joiner, KnownMember, MemberCounts, Pending};
use crate::node::error::{Error, MembershipError};
use crate::node::join::{JoinTargets, Joined};
use crate::node::membership::handler::MembershipHandler;

/// Makes joins. It does not keep the member running.
pub(super) struct MembershipJoiner {
    requests: RequestSender<MembershipHandler>,
    machine: Arc<SharedMachine<swim::Membership>>,
    members_version: watch::Receiver<u64>,
}

impl MembershipJoiner {
    pub(super) fn new(driver: &Driver<MembershipHandler>, members_version: watch::Receiver<u64>) -> Self {
        Self { requests: driver.requests().clone(), machine: driver.machine().clone(), members_version }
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

    fn ping(&self, peer: Peer) -> Pending<'_, bool> {
        Box::pin(async move { self.requests.execute(|id| Command::Ping { id, peer }).await.is_ok() })
    }

    fn members_at(&self, addresses: &[Address]) -> Vec<KnownMember> {
        let is_wanted =
            |member: &&swim::Member| addresses.iter().any(|address| member.addr.same_socket(address));
        self.machine
            .read(|machine| machine.gossip().members().iter().filter(is_wanted).map(known_member).collect())
    }

    fn counts(&self) -> MemberCounts {
        self.machine.read(|machine| {
            let members = machine.gossip().members();
            MemberCounts {
                alive: members.count(State::Alive) + members.count(State::Suspect),
                leaving: 0,
                left: members.count(State::Left),
                failed: members.count(State::Dead),
                local: known_member(machine.gossip().local()).status,
            }
        })
    }

    fn members_version(&self) -> watch::Receiver<u64> {
        self.members_version.clone()
    }

    fn is_alive(&self) -> bool {
        !self.requests.is_closed() && self.machine.read(|machine| !machine.gossip().local().state.is_gone())
    }

    fn closed(&self) -> Pending<'_, ()> {
        Box::pin(self.requests.closed())
    }
}

fn known_member(member: &swim::Member) -> KnownMember {
    let status = match member.state {
        State::Alive | State::Suspect => Status::Alive,
        State::Dead => Status::Failed,
        State::Left => Status::Left,
    };
    KnownMember { name: member.name.clone(), addr: member.addr.clone(), status }
}
