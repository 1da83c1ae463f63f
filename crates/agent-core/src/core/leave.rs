//! The end of the local node: it hands its shared values over, and may then leave its cluster.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serfdom::proto::serf::Calls;
use serfdom::{Error, Failure, Member, StateError, Status};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::Core;
use crate::problems::Fault;

/// How long the last member looks for new seeds before it leaves.
const SEED_TIMEOUT: Duration = Duration::from_secs(2);

/// No member that stays has confirmed the values of this node.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum NotHandedOver {
    #[error(
        "writes to the key-value store may be lost, because no other member has confirmed them: compare \
         `serf kv export` on another member with your last writes, and repeat those that are missing"
    )]
    Lost,
    #[error(
        "writes to the key-value store may be lost, because no other member has confirmed them: keep the \
         data directory, and start the agent again to pass them on"
    )]
    OnlyOnDisk,
}

/// The cluster has moved to other machines, which this node has not joined.
#[derive(Debug, thiserror::Error)]
#[error(
    "it is the last member that has the key-value store, and its seed has moved to {0}, which it hasn't joined: run \
     `serf join {0}` first, or `serf kv export` if that is another cluster, and stop the agent with a signal"
)]
pub struct NoSuccessor(String);

/// Why a client's leave has failed.
#[derive(Debug, thiserror::Error)]
pub enum LeaveFailure {
    #[error(transparent)]
    Node(#[from] Error),
    #[error("the agent stops, but {0}")]
    Values(#[from] NotHandedOver),
    #[error(
        "the agent stops, but the other members have left too, and the new seed at {0} lacks the key-value store: keep the \
         data directory, start the agent again, and run `serf join {0}`"
    )]
    LeftTogether(String),
}

/// The one hand-over of a node. A client, a signal and the shutdown may all request it.
#[derive(Default)]
pub(super) struct ValueHandOver {
    has_begun: AtomicBool,
    result: OnceCell<Result<(), NotHandedOver>>,
}

impl Core {
    /// Rejects further writes of values, and waits up to 20 s until a peer has all values. It logs a failure once.
    pub async fn hand_over(&self) -> Result<(), NotHandedOver> {
        self.hand_over.has_begun.store(true, Relaxed);
        *self.hand_over.result.get_or_init(|| self.attempt_hand_over()).await
    }

    async fn attempt_hand_over(&self) -> Result<(), NotHandedOver> {
        // Peers refuse these values, and stop reporting them once this node has left.
        if let count @ 1.. = self.serf.values().status().retained {
            log::warn!(
                target: "agent",
                "stopping with retained values, which other members may lack; to keep them, start the agent again \
                 and run `serf trust adopt NODE` on an admin: count={count}"
            );
        }

        // A node that has shut down by itself has nothing left to try.
        let result = self.serf.hand_over().await;
        if !matches!(result, Err(Error::Failed(Failure::State(StateError::NotHandedOver)))) {
            return Ok(());
        }

        let error = if self.data_dir.is_some() { NotHandedOver::OnlyOnDisk } else { NotHandedOver::Lost };
        log::error!(target: "agent", "{error}");
        Err(error)
    }

    /// Whether a leave or a shutdown has begun.
    pub fn is_stopping(&self) -> bool {
        self.hand_over.has_begun.load(Relaxed)
    }

    /// Hands the values over, and leaves the cluster even if that fails. The agent runs on until [`Self::request_stop`].
    pub(crate) async fn hand_over_and_leave(&self) -> Result<(), LeaveFailure> {
        let handed_over = self.hand_over().await;
        let left = self.leave().await;

        // Lost values matter more than a leave that has not spread.
        handed_over?;
        self.check_successor().await.map_err(|NoSuccessor(seed)| LeaveFailure::LeftTogether(seed))?;
        Ok(left?)
    }

    /// Fails if the values would end with this node, although the name of its seed shows that the cluster goes on.
    pub(crate) async fn check_successor(&self) -> Result<(), NoSuccessor> {
        let is_successor = |member: &Member| {
            member.name != *self.name() && member.status == Status::Alive && member.answers(Calls::None)
        };
        if self.serf.values().status().keys == 0 || self.serf.members().iter().any(is_successor) {
            return Ok(());
        }

        for fault in self.reports().faults() {
            if let Fault::SeedMoved { found, .. } = fault {
                return Err(NoSuccessor(found));
            }
        }

        // The name may have moved since the last lookup.
        let doctor = self.doctor.lock().await.clone();
        match timeout(SEED_TIMEOUT, Box::pin(doctor.unjoined_seed(&self.serf))).await {
            Ok(Some(seed)) => Err(NoSuccessor(seed.to_string())),
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Makes the local node leave its cluster. Call [`Self::hand_over`] first.
    pub async fn leave(&self) -> Result<(), Error> {
        log::info!(target: "agent", "requesting graceful leave from Serf");
        self.serf.leave().await
    }
}
