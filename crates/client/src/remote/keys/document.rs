//! The options of a key rotation, and the progress that the agent reports. Neither contains a key.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The options of a rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Options {
    /// The members that do not receive the new key, and are removed from the cluster. With a name here, the key
    /// never travels through gossip.
    pub excluded: BTreeSet<String>,
    /// Whether members that do not report a keyring file, such as HashiCorp's agents, count as having one.
    pub assume_keyring_files: bool,
    /// Whether to send the new key directly to each member, rather than by gossip, even if none is excluded.
    /// `serf revoke` needs this, because an invitation contains the old key even if no member has used it.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_direct: bool,
}

/// A step of a rotation. All members complete a step before the next one begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Step {
    /// Find the members that would be locked out. No key changes.
    Check,
    /// Add the new key to all keyrings.
    Install,
    /// Make the new key the primary key.
    Use,
    /// Remove all other keys.
    Remove,
    /// Remove the excluded members from all member lists. Other rotations skip this step.
    Prune,
    /// Confirm that each member has only the new key.
    Verify,
}

impl Step {
    /// What the agent does in this step, for the operator.
    pub fn description(self) -> &'static str {
        match self {
            Self::Check => "Checking all members",
            Self::Install => "Installing the new key",
            Self::Use => "Changing the primary key",
            Self::Remove => "Removing all other keys",
            Self::Prune => "Removing the excluded members",
            Self::Verify => "Verifying the keys",
        }
    }
}

/// A member that receives the new key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Recipient {
    /// The name of the member.
    pub name: String,
    /// Its gossip address, with the port.
    pub addr: String,
}

/// The state of a rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Progress {
    /// Distinguishes the rotations of one run of the agent.
    pub id: u64,
    /// The steps that have begun. If the rotation has stopped, the last one has failed.
    pub steps: Vec<Step>,
    /// The members that receive the key, sorted by name. Empty until the check has passed.
    pub recipients: Vec<Recipient>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// What went wrong, each with its remedy.
    pub errors: Vec<String>,
    /// Whether all recipients have only the new key. An error then names the members that have joined too late.
    pub is_rotated: bool,
    /// Whether the rotation has completed or stopped.
    pub has_ended: bool,
}
