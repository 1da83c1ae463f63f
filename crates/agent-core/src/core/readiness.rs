//! Whether clients may trust the agent: for `/readyz` and the service manager.

use serfdom::NodeState;
use serfdom::proto::serf::Certainty;
use serfdom_support::confirmation::WAYS_OUT;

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
        "the agent has not caught up with the key-value store, and `serf kv status` lists what it waits for: {WAYS_OUT}"
    )]
    Unconfirmed,
    #[error(
        "the key-value store of this agent belongs to another cluster: run `serf kv status`, and then \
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

        let (knowledge, gauges) = (self.serf.knowledge(), self.serf.stats().gauges);
        let is_apart = knowledge.is_apart;
        // A new machine that has found no cluster has nothing to go on with.
        let has_had_cluster =
            matches!(knowledge.values, Certainty::Confirmed | Certainty::PossiblyStale) || gauges.absent > 0;

        match (knowledge.members, knowledge.values) {
            _ if gauges.possibly_stale && has_had_cluster && !is_apart => Ok(()),
            (Certainty::Settling, _) => Err(NotReady::Settling),
            (members, _) if !members.is_whole() => Err(NotReady::NotJoined),
            (_, Certainty::NotExchanged) => Ok(()),
            _ if is_apart => Err(NotReady::Apart),
            (_, Certainty::Confirmed) if knowledge.services.is_whole() => Ok(()),
            (_, Certainty::Confirmed) => Err(NotReady::NoMemberStates),
            // Only a restart of the members that withhold the values ends this wait, so it must not hold that up.
            _ if self.serf.values().status().lacks_withheld_values => Ok(()),
            _ => Err(NotReady::Unconfirmed),
        }
    }
}
