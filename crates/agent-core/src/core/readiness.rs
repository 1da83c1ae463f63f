//! Whether clients may trust the agent: for `/readyz` and the service manager.

use serfdom::NodeState;
use serfdom::proto::serf::Readiness;
use serfdom_support::confirmation::{WAYS_OUT, exchanges_state};

use super::Core;

/// Why the agent is not ready, with the way out. Clients without a token read it, so it names no member and no address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("the agent is stopping")]
    Stopping,
    #[error(
        "the agent has not reached its cluster: start another member, or run `serf doctor`; if all others are \
         gone, run `serf force-leave NAME` for each, or `serf kv accept`"
    )]
    NotJoined,
    #[error("the agent has just started, and its member list may be incomplete: try again in a few seconds")]
    Settling,
    #[error(
        "the agent has not received the services of its cluster yet: try again later, or run `serf doctor`"
    )]
    NoMemberStates,
    #[error(
        "the agent has not caught up with the shared values, and `serf kv status` lists what it waits for: {WAYS_OUT}"
    )]
    Unconfirmed,
    #[error(
        "the shared values of this agent belong to another cluster: run `serf kv status`, and then \
         `serf kv discard` or `serf kv merge`"
    )]
    Apart,
}

impl Core {
    /// A lag is no reason: a fault of the network would otherwise take all agents out of service at once.
    pub fn check_ready(&self) -> Result<(), NotReady> {
        if self.is_stopping() || self.serf.state() != NodeState::Alive {
            return Err(NotReady::Stopping);
        }

        let values = self.serf.values().status();
        let gauges = self.serf.stats().gauges;
        // A new machine that has found no cluster has nothing to go on with.
        let has_had_cluster = values.is_confirmed || values.is_possibly_stale || gauges.absent > 0;
        if gauges.possibly_stale && has_had_cluster && !values.is_apart {
            return Ok(());
        }

        let phase = self.serf.readiness();
        match phase {
            Readiness::Joining => return Err(NotReady::NotJoined),
            Readiness::Settling => return Err(NotReady::Settling),
            _ if !exchanges_state(&self.serf) => return Ok(()),
            _ => {}
        }

        if values.is_apart {
            Err(NotReady::Apart)
        } else if !values.is_confirmed {
            Err(NotReady::Unconfirmed)
        } else if phase < Readiness::HasState {
            Err(NotReady::NoMemberStates)
        } else {
            Ok(())
        }
    }
}
