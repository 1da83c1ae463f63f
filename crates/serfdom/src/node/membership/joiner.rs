//! The joins of a member of a gossip pool.

use std::sync::Arc;

use serfdom_proto::swim::{self, Command, Outcome};

use crate::driver::Driver;
use crate::driver::requests::{Closed, RequestSender};
use crate::driver::shared::SharedMachine;
use crate::node::auto_join::{Attempt, Joiner};
use crate::node::error::MembershipError;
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
    async fn attempt(&self, targets: JoinTargets) -> Attempt {
        self.join(targets).await.into()
    }

    fn has_peers(&self) -> bool {
        self.machine.read(|machine| {
            let present = machine.gossip().members().iter().filter(|member| !member.state.is_gone());
            present.count() > 1
        })
    }

    async fn closed(&self) {
        self.requests.closed().await;
    }
}
