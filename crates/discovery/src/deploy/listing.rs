//! The instances of a service as an agent lists them. All decisions about a deploy are taken from this listing.

use std::time::Duration;

use super::deployment::Deployment;
use super::standing::Standing;

/// A member that has been down for this long no longer says anything about the version that it has.
pub const DOWN_TIME_MAX: Duration = Duration::from_secs(600);

/// An instance with a `deploy` command.
#[derive(Clone, Debug)]
pub struct Listed {
    pub member: String,
    pub presence: Presence,
    pub deployment: Deployment,
    pub standing: Standing,
    pub is_in_rotation: bool,
    /// Whether it is in rotation, or only out for a suspicion that doesn't prove it dead.
    pub may_serve: bool,
    pub is_selected: bool,
    /// Describes a failing check of the instance itself, if there is one.
    pub failing_check: Option<String>,
    /// The same for its member. Only its [`Standing`] tells whether that began after the installation.
    pub failing_node_check: Option<String>,
}

/// The state of an instance's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Up,
    Unreachable,
    Drained,
    Down,
    /// It is leaving, or has been down for [`DOWN_TIME_MAX`].
    Gone,
}

impl Presence {
    /// Of a member that has been listed as failed for this long.
    pub fn after_failure(time: Duration) -> Self {
        if time < DOWN_TIME_MAX { Self::Down } else { Self::Gone }
    }

    pub fn is_alive(self) -> bool {
        !matches!(self, Self::Down | Self::Gone)
    }
}

impl Listed {
    /// Whether a deploy can reach it, or has to wait for it.
    pub fn takes_part(&self) -> bool {
        matches!(self.presence, Presence::Up | Presence::Unreachable)
    }
}

/// `error` may be empty.
pub fn describe_failure(check: &str, error: &str) -> String {
    if error.is_empty() {
        format!("check '{check}' fails")
    } else {
        format!("check '{check}' fails: {error}")
    }
}
