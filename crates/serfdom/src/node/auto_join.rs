//! The joins that a node makes by itself: at its start, and in the background.

use std::time::Duration;

use crate::config::JoinConfig;
use crate::node::endpoint::Endpoint;
use crate::node::error::Error;
use crate::node::join::{JoinFailures, JoinTargets};
use crate::runtime::sleep;

/// Minimum of [`JoinConfig::retry_interval`], as in the agent.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Maximum of [`JoinConfig::retry_interval`]. It keeps the end of a pause within the range of every clock.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The operations of a node that its joins need. An implementation must not keep the node running.
pub(super) trait Joiner: Send + Sync + 'static {
    /// Joins the targets once.
    fn attempt(&self, targets: JoinTargets) -> impl Future<Output = Attempt> + Send;

    /// Whether the node has a live peer.
    fn has_peers(&self) -> bool;

    /// Waits until the node has stopped.
    fn closed(&self) -> impl Future<Output = ()> + Send;
}

/// The result of one attempt to join.
pub(super) enum Attempt {
    Joined,
    Failed(JoinFailures),
    /// The node has left or stopped.
    Ended,
}

impl<T, F> From<Result<T, Error<F>>> for Attempt {
    fn from(result: Result<T, Error<F>>) -> Self {
        match result {
            Ok(_) => Self::Joined,
            Err(Error::NotJoined(failures)) => Self::Failed(failures),
            Err(_) => Self::Ended,
        }
    }
}

/// Follows the [`JoinConfig`] of one node.
pub(super) struct AutoJoin<J> {
    node: J,
    endpoint: Endpoint,
    config: JoinConfig,
}

impl<J: Joiner> AutoJoin<J> {
    pub(super) fn new(node: J, endpoint: Endpoint, config: JoinConfig) -> Self {
        Self { node, endpoint, config }
    }

    /// Makes the join of the start. Then starts a task for the others, which ends with the node.
    pub(super) async fn start(mut self) {
        if !self.config.start.is_empty() {
            let attempt = self.attempt(&self.config.start).await;
            if let Attempt::Failed(_) = attempt {
                self.config.retry.append(&mut self.config.start);
            }
        }
        if self.config.retry.is_empty() {
            return;
        }

        let runtime = self.endpoint.runtime().clone();
        runtime.spawn(Box::pin(async move {
            tokio::select! {
                () = self.node.closed() => {}
                () = self.keep_joined() => {}
            }
        }));
    }

    async fn keep_joined(&self) {
        let interval = self.config.retry_interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
        let retries_max = self.config.retry_max_attempts;
        let mut has_joined = false;
        let mut failures = 0;

        loop {
            if !has_joined || !self.node.has_peers() {
                match self.attempt(&self.config.retry).await {
                    Attempt::Joined => has_joined = true,
                    Attempt::Failed(_) => failures += 1,
                    Attempt::Ended => return,
                }
            }

            if !has_joined && retries_max > 0 && failures > retries_max {
                log::error!(target: "serf", "stopped joining the cluster attempts={failures}");
                return;
            }
            sleep(&**self.endpoint.runtime(), interval).await;
        }
    }

    async fn attempt(&self, addresses: &[String]) -> Attempt {
        let targets = self.endpoint.resolve(addresses).await;
        let attempt = self.node.attempt(targets).await;

        if let Attempt::Failed(JoinFailures(failures)) = &attempt {
            for failure in failures {
                // The reason may have a text of the peer.
                log::warn!(target: "serf", "{}", failure.to_string().escape_debug());
            }
        }
        attempt
    }
}
