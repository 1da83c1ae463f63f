//! The errors of an [`Agent`](super::Agent). Operators and scripts rely on their first line, which has the words of
//! HashiCorp's agent. A remedy is a line of its own.

use std::io;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use serfdom::text::with_causes;
use serfdom::transport::BindError;
use serfdom::trust::TrustError;
use serfdom::{ConfigError, DataDirError};
use serfdom_agent_core::core::data_dir::{CHANGE_OWNER, repeat_exclusion};
use serfdom_agent_core::core::join::as_list;
use serfdom_agent_core::core::local::error::TagsError;
use serfdom_agent_core::core::trust::INVITE_ANEW;
use serfdom_config::Diagnostic;
use serfdom_support::hints::for_bind;
use serfdom_support::listen_error::ListenError;
use serfdom_support::text::os_error;

use crate::tasks::mdns::DiscoveryError;

/// Why an agent has not started. The text is the message for the operator, with a remedy on a second line.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The missing keyring file cannot be created.
    #[error(
        "Failed to setup the Serf agent: Failed to write keyring file: open {}: {}",
        path.display(),
        os_error(source)
    )]
    #[non_exhaustive]
    Keyring {
        /// The value of `keyring_file`.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The node was drained in its last run, but the tags leave no room for the tag `drained`.
    #[error(
        "Failed to restore the drain: {source}\n    (shorten the tags, or delete {} to start in rotation)",
        path.display()
    )]
    #[non_exhaustive]
    Drain {
        /// The file that stores the drain.
        path: PathBuf,
        /// The limit that the tags exceed.
        source: TagsError,
    },
    /// The file with the registered services cannot be read, or has a newer format. The agent has not changed it.
    #[error(
        "Failed to restore the services: {reason}\n    ({})",
        file_remedy(*is_denied, &format!("restore a backup, or move {} away and register the services again", path.display()))
    )]
    #[non_exhaustive]
    Services {
        /// The file in `data_dir`.
        path: PathBuf,
        /// What is wrong with the file.
        reason: String,
        /// Whether the agent's user may not read the file.
        is_denied: bool,
    },
    /// The node cannot start, for example because its gossip port is taken.
    #[error("{}", node_message(.0))]
    Node(#[from] serfdom::StartError),
    /// A server cannot listen at its address.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Discovery by multicast DNS cannot start.
    #[error("Error starting mDNS listener: {0}")]
    Discovery(#[from] DiscoveryError),
    /// No address of `start_join` has answered.
    #[error("{}", as_list(.0))]
    Join(#[source] serfdom::Error),
    /// The file that stores an exclusion of members cannot be read. The agent has not changed it.
    #[error(
        "Failed to restore the exclusion of members: {reason}\n    ({})",
        file_remedy(*is_denied, &repeat_exclusion(path))
    )]
    #[non_exhaustive]
    Exclusion {
        /// The file beside `keyring_file`.
        path: PathBuf,
        /// What is wrong with the file.
        reason: String,
        /// Whether the agent's user may not read the file.
        is_denied: bool,
    },
}

/// Why a reload has not applied all settings that can change.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReloadError {
    /// The configuration has this error. Nothing has changed.
    #[error(transparent)]
    Invalid(Diagnostic),
    /// The tags were not updated. If they are too long, the checks stay too. All other settings are applied.
    #[error("Failed to update tags: {0}")]
    Tags(#[from] TagsError),
}

/// Why a leave is not complete. Other members may report the node as failed, or lack its shared values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// The leave has not ended within this time.
    #[error("graceful leave timed out after {0:?}")]
    TimedOut(Duration),
    /// The node has rejected the leave, or has shut down.
    #[error(transparent)]
    Node(#[from] serfdom::Error),
    /// No member that stays has confirmed the shared values of the node. It has tried to leave all the same.
    #[error("writes to the key-value store may be lost, because no other member has confirmed them")]
    NotHandedOver,
}

fn file_remedy(is_denied: bool, otherwise: &str) -> &str {
    if is_denied { CHANGE_OWNER } else { otherwise }
}

fn node_message(error: &serfdom::StartError) -> String {
    let text = match error {
        serfdom::StartError::Bind(cause) => {
            let step = "Could not set up network transport: failed to obtain an address";
            format!("Failed to create memberlist: {step}: {}", with_causes(cause))
        }
        serfdom::StartError::Advertise(cause) => {
            format!(
                "Failed to create memberlist: failed to get final advertise address: {}",
                with_causes(cause)
            )
        }
        error => with_causes(error),
    };

    let message = format!("Failed to start the Serf agent: Error creating Serf: {text}");
    match node_remedy(error) {
        Some(remedy) => format!("{message}\n    ({remedy})"),
        None => message,
    }
}

fn node_remedy(error: &serfdom::StartError) -> Option<String> {
    let remedy = match error {
        serfdom::StartError::Bind(BindError::Tcp { source, .. } | BindError::Udp { source, .. }) => {
            let is_lost = source.kind() == ErrorKind::AddrNotAvailable;
            let of_setup = if is_lost { ", or run `serf setup` again if you used it" } else { "" };
            return Some(for_bind(source, "-bind or 'bind'") + of_setup);
        }
        serfdom::StartError::Snapshot(error) => match error.error.kind() {
            ErrorKind::NotFound => "create its directory, or set another file with -snapshot",
            ErrorKind::PermissionDenied => {
                "the agent's user needs permission to read and write it, and to create files in its directory"
            }
            _ => "set another file with -snapshot",
        },
        serfdom::StartError::Config(ConfigError::Trust(TrustError::Revoked(_))) => INVITE_ANEW,
        serfdom::StartError::DataDir(DataDirError::Duplicate { .. }) => {
            "on a clone of a machine from `serf setup`, run `serf setup -reset` instead"
        }
        serfdom::StartError::Advertise(_) => {
            "set an address that other members can reach with -advertise or 'advertise'"
        }
        _ => return None,
    };
    Some(remedy.to_owned())
}
