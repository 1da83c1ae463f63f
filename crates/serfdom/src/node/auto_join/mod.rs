//! The joins that a node makes by itself: at its start, and in the background. The agent uses [`retry`] too.
//!
//! The protocol decides when to join, and calls the seeds. This module resolves the entries, and reports the progress.

mod entries;
mod followed;
pub(super) mod joiner;
pub(crate) mod progress;
pub(crate) mod retry;
pub(crate) mod sources;

use std::sync::Arc;
use std::time::Duration;

use crate::config::JoinConfig;
use crate::node::auto_join::joiner::{Joiner, JoiningNode};
use crate::node::auto_join::progress::{log_failure, log_progress};
use crate::node::auto_join::retry::RetryJoin;
use crate::node::endpoint::Endpoint;

/// Minimum of [`JoinConfig::retry_interval`], as in the agent.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Makes the join of a node's start. Then starts a task for the other joins, which ends with the node.
pub(super) async fn start(joiner: impl Joiner, endpoint: Endpoint, mut config: JoinConfig) {
    let name = endpoint.name().clone();
    let mut node =
        JoiningNode::new(joiner, endpoint, Arc::new(move |progress| log_progress(&name, progress)));
    node.awaits_all_seeds = false;

    let mut joined = None;
    if !config.start.is_empty() {
        match node.join(&config.start).await {
            Ok(result) => joined = Some(result),
            Err(error) => {
                log_failure(node.endpoint.name(), &error);
                config.retry.append(&mut config.start);
            }
        }
    }
    if config.is_empty() {
        return;
    }

    let interval = config.retry_interval.max(INTERVAL_MIN);
    let retry = RetryJoin::of(node.clone(), interval, config.retry_max_attempts);
    let lists = async move {
        tokio::join!(retry.clone().follow_seeds(config.start, joined), retry.follow_seeds(config.retry, None))
    };

    let runtime = node.endpoint.runtime().clone();
    runtime.spawn(Box::pin(async move {
        tokio::select! {
            biased;
            () = node.joiner.closed() => {}
            _ = lists => {}
        }
    }));
}
