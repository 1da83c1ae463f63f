//! A service as its agent lists it. All decisions about a deploy are taken from this listing.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::capacity::Server;
use super::deployment::Deployment;
use super::intent::{Intent, ServiceState};
use super::plan::Plan;
use super::standing::Standing;
use crate::instance::Fitness;

/// A member that has been down for this long no longer says anything about the version that it has.
pub const DOWN_TIME_MAX: Duration = Duration::from_secs(600);

/// What an agent knows about one service, from one version of its catalog.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Listing {
    /// In lower case.
    pub service: String,
    pub plan: Plan,
    pub intent: Option<Intent>,
    /// The instances with a `deploy` command.
    pub listed: Vec<Listed>,
    /// All instances.
    pub servers: Vec<Server>,
}

/// An instance with a `deploy` command.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Listed {
    pub member: String,
    pub presence: Presence,
    pub deployment: Deployment,
    pub standing: Standing,
    pub fitness: Fitness,
    /// Whether the deploy is meant for it. The agent sets this for every instance, and the command applies its filters.
    pub is_selected: bool,
    /// Describes a failing check of the instance itself, if there is one.
    pub failing_check: Option<String>,
    /// The same for its member. Only its [`Standing`] tells whether that began after the installation.
    pub failing_node_check: Option<String>,
}

/// The state of an instance's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Presence {
    Up,
    Unreachable,
    Drained,
    Down,
    /// It is leaving, or has been down for [`DOWN_TIME_MAX`].
    Gone,
}

impl Listing {
    pub fn versions(&self) -> ServiceState<'_> {
        let deployments = self.listed.iter().map(|it| &it.deployment).collect();
        ServiceState { plan: &self.plan, intent: self.intent.as_ref(), deployments }
    }

    /// The deployments on the members that are alive.
    pub fn live(&self) -> Vec<&Deployment> {
        self.listed.iter().filter(|it| it.presence.is_alive()).map(|it| &it.deployment).collect()
    }

    /// Whether a member can take its turn right now.
    pub fn is_up(&self, member: &str) -> bool {
        self.listed.iter().any(|it| it.member == member && it.presence == Presence::Up)
    }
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

    /// Whether it is reachable and in rotation.
    pub fn is_serving(&self) -> bool {
        self.fitness >= Fitness::Serving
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
