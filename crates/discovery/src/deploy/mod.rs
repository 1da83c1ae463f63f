//! Deploys that last: the cluster remembers which version a service should run, and each agent installs it.
//!
//! `serf deploy` asks the members in turn to install a [`Release`]. When all that it can reach have succeeded, it stores
//! that release in the service's [`Plan`], which is a shared value. A machine that was off compares the plan with its own
//! release before it takes traffic. Nobody keeps track of a deploy that is under way: each instance announces its
//! [`Deployment`], and any member can tell from those what is left to do.

mod deployment;
mod installer;
mod plan;
#[cfg(test)]
mod tests;

pub use self::deployment::{Deployment, META_KEY, Stage};
pub use self::installer::{Failure, Progress, Record, Settings, Work};
pub(crate) use self::installer::{Installer, Surroundings};
pub use self::plan::{
    InvalidVersion, Plan, Plans, Release, check_version, minimum_key, read_plans, release_key,
};
