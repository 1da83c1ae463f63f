//! The joins that a node makes by itself: at its start, and in the background.

use std::sync::Arc;
use std::time::Duration;

use crate::config::JoinConfig;
use crate::node::handle;
use crate::resolve::resolve_all;
use crate::runtime::{Runtime, sleep};
use crate::{Error, Handle, JoinFailures, JoinTargets, RequestSender, Resolver, Service};

/// Minimum of [`JoinConfig::retry_interval`], as in the agent.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Maximum of [`JoinConfig::retry_interval`]. It keeps the end of a pause within the range of every clock.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The result of one attempt.
pub(crate) enum Attempt {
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

/// The parts of a node that its joins need. They do not keep the node running.
pub(crate) struct AutoJoin<S: Service, J> {
    requests: RequestSender<S>,
    machine: Arc<handle::Shared<S::Machine>>,
    resolver: Arc<dyn Resolver>,
    runtime: Arc<dyn Runtime>,
    port: u16,
    join: J,
    has_peers: fn(&S::Machine) -> bool,
}

impl<S, J, F> AutoJoin<S, J>
where
    S: Service,
    J: Fn(RequestSender<S>, JoinTargets) -> F + Send + Sync + 'static,
    F: Future<Output = Attempt> + Send + 'static,
{
    pub(crate) fn new(node: &Handle<S>, join: J, has_peers: fn(&S::Machine) -> bool) -> Self {
        Self {
            requests: RequestSender::clone(node),
            machine: node.shared.clone(),
            resolver: node.resolver.clone(),
            runtime: node.runtime.clone(),
            port: node.local_addr.port(),
            join,
            has_peers,
        }
    }

    /// Makes the join of the start. Then starts a task for the others, which ends with `stopped`.
    pub(crate) async fn start(
        self,
        mut config: JoinConfig,
        stopped: impl Future<Output = ()> + Send + 'static,
    ) {
        if !config.start.is_empty()
            && let Attempt::Failed(_) = self.attempt(&config.start).await
        {
            config.retry.append(&mut config.start);
        }
        if config.retry.is_empty() {
            return;
        }

        self.runtime.clone().spawn(Box::pin(async move {
            tokio::select! {
                () = stopped => {}
                () = self.keep_joined(&config) => {}
            }
        }));
    }

    async fn keep_joined(&self, config: &JoinConfig) {
        let (mut has_joined, mut failures) = (false, 0);
        loop {
            if !has_joined || !self.machine.lock(|machine| (self.has_peers)(machine)) {
                match self.attempt(&config.retry).await {
                    Attempt::Joined => has_joined = true,
                    Attempt::Failed(_) => failures += 1,
                    Attempt::Ended => return,
                }
            }
            if !has_joined && config.retry_max_attempts > 0 && failures > config.retry_max_attempts {
                return log::error!(target: "serf", "stopped joining the cluster attempts={failures}");
            }
            sleep(&*self.runtime, config.retry_interval.clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        }
    }

    async fn attempt(&self, addresses: &[String]) -> Attempt {
        let targets = resolve_all(addresses.to_vec(), self.port, &self.resolver, &self.runtime).await;
        let attempt = (self.join)(self.requests.clone(), JoinTargets(targets)).await;
        if let Attempt::Failed(JoinFailures(failures)) = &attempt {
            for failure in failures {
                // The reason may have a text of the peer.
                log::warn!(target: "serf", "{}", failure.to_string().escape_debug());
            }
        }
        attempt
    }
}
