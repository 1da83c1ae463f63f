//! The steps of the background joins, and the log lines of the library for them. The agent has its own lines.

use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::Name;

use crate::error_text::with_causes;
use crate::node::error::Error;
use crate::node::join::{JoinFailure, JoinFailures, Joined};

/// A step of the background joins. Each `Joining` and `Rejoining` is followed by one of the five results below it.
#[derive(Debug, Clone, Copy)]
pub enum JoinProgress<'a> {
    /// An attempt begins, and no address has answered yet.
    Joining(&'a [String]),
    /// An attempt begins because no other member is alive.
    Rejoining(&'a [String]),
    /// The attempt has succeeded.
    Joined(&'a Joined),
    /// An address has answered, but no other member is alive. The next attempt follows after this time.
    StillAlone(&'a Joined, Duration),
    /// The attempt has failed. The next one follows after this time at the latest.
    Failed(&'a Error, Duration),
    /// The last attempt has failed.
    GaveUp(&'a Error),
    /// The attempt has failed because the node is leaving or has stopped.
    Interrupted(&'a Error),
    /// A join of this single address has succeeded between the attempts.
    SeedJoined(&'a str),
    /// A join of a single address has failed between the attempts.
    SeedFailed(&'a Error),
}

/// Receives each step.
pub(in crate::node) type Reporter = Arc<dyn Fn(JoinProgress<'_>) + Send + Sync>;

/// The reporter for [`JoinConfig`](crate::JoinConfig).
pub(super) fn log_progress(node: &Name, progress: JoinProgress<'_>) {
    match progress {
        JoinProgress::Joining(_) | JoinProgress::Interrupted(_) => {}
        JoinProgress::StillAlone(joined, _) => log_addresses(node, &joined.failed),
        JoinProgress::Rejoining(_) => {
            log::info!(target: "serf", node:%; "no other member is alive, joining again");
        }
        JoinProgress::Joined(joined) => {
            // Otherwise a mistyped seed would only show once the others are down.
            log_addresses(node, &joined.failed);
            log::info!(target: "serf", node:%; "joined the cluster contacted={}", joined.contacted.len());
        }
        JoinProgress::Failed(error, _) => log_failure(node, error),
        JoinProgress::GaveUp(error) => {
            log_failure(node, error);
            log::error!(target: "serf", node:%; "stopped joining the cluster after retry_max_attempts");
        }
        JoinProgress::SeedJoined(address) => {
            log::info!(target: "serf", node:%; "joined {} in the background", address.escape_debug());
        }
        JoinProgress::SeedFailed(error) => {
            log::debug!(target: "serf", node:%; "error joining: {}", with_causes(error).escape_debug());
        }
    }
}

/// Logs a warning for each address of a failed join.
pub(super) fn log_failure(node: &Name, error: &Error) {
    match error {
        Error::NotJoined(JoinFailures(failures)) => log_addresses(node, failures),
        _ => log::warn!(target: "serf", node:%; "failed to join: {error}"),
    }
}

fn log_addresses(node: &Name, failures: &[JoinFailure]) {
    for failure in failures {
        // The reason may have a text of the peer.
        log::warn!(target: "serf", node:%; "{}", with_causes(failure).escape_debug());
    }
}
