//! `-reboot`: waits until a handler has replaced the agent of its member with a new run.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use serfdom_agent::config::duration::GoDuration;
use serfdom_client::remote::queries;
use serfdom_client::remote::queries::Availability;
use serfdom_client::{Client, Text};
use tokio::time::sleep;

use super::execution::Execution;
use crate::command::Result;
use crate::rolling::recovery::Recovery;
use crate::rolling::report::{Outcome, Status};
use crate::rolling::wait::{Obstacle, POLL_INTERVAL, retry};

/// Time limit for one test of a member. A host that goes down leaves the call unanswered.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Reboot {
    /// `-reboot-timeout`.
    pub(super) limit: GoDuration,
    /// The node of the command's own agent.
    pub(super) local: Text,
}

impl Reboot {
    /// Waits for the handler of a node, and then for the new run of its agent. `agent` has sent the query.
    pub(super) async fn outcome(
        &self,
        agent: &Client,
        execution: &Execution<'_>,
        recovery: &Recovery<'_>,
        node: &Text,
    ) -> Outcome {
        let before = execution.availability_before(node);
        let was_gone = Cell::new(false);

        let restart = async {
            let mut outcome = execution.outcome(node).await;
            if outcome.status == Status::Ok || outcome.is_interrupted {
                match self.new_run(recovery, node, before, &was_gone).await {
                    Ok(()) => outcome.succeed(),
                    Err(obstacle) => outcome.fail(format!("not restarted after {}: {obstacle}", self.limit)),
                }
            }
            outcome
        };

        // Only its absence shows the restart of a member without a run ID. That can end before the outcome is known.
        let has_run_id = before.and_then(Availability::run_id).is_some();
        tokio::select! {
            outcome = restart => outcome,
            never = self.record_absence(agent, recovery, node, &was_gone), if !has_run_id => match never {},
        }
    }

    async fn record_absence(
        &self,
        agent: &Client,
        recovery: &Recovery<'_>,
        node: &Text,
        was_gone: &Cell<bool>,
    ) -> Infallible {
        while !was_gone.get() {
            sleep(POLL_INTERVAL).await;

            // An agent never lists itself as failed, but its connections end.
            let is_gone = if *node == self.local {
                agent.stats().await.is_err()
            } else {
                matches!(recovery.is_gone(node).await, Ok(true))
            };
            was_gone.set(is_gone);
        }
        pending().await
    }

    async fn new_run(
        &self,
        recovery: &Recovery<'_>,
        node: &Text,
        before: Option<&Availability>,
        was_gone: &Cell<bool>,
    ) -> Result<(), Obstacle> {
        let name = node.to_string();

        let look = async |time_left: Duration| -> Result<(), Obstacle> {
            // It is read first: an absence that begins during the request is not over.
            let has_stopped = was_gone.get();
            if recovery.is_gone(node).await? {
                return Err(Obstacle::Down);
            }
            if has_stopped {
                return Ok(());
            }
            let Some(before) = before else { return Err(Obstacle::NotStopped) };

            let agent = recovery.agent().await;
            match queries::test(&agent, &name, time_left.min(TEST_TIMEOUT)).await {
                // The IDs also differ if only one of the two versions has any.
                Ok(Ok(now)) if now.run_id() != before.run_id() => Ok(()),
                Ok(Ok(_)) => Err(Obstacle::NotStopped),
                Ok(Err(_)) | Err(_) => Err(Obstacle::Down),
            }
        };

        retry(self.limit, &format!("the restart of {name}"), look).await
    }
}
