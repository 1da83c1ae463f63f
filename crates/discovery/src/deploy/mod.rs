//! Deploys that last: the cluster remembers which version a service should run, and each agent installs it.
//!
//! `serf deploy` first stores its [`Intent`], and then asks the members in turn to install a [`Release`]. When all that it
//! can reach have succeeded, it stores that release in the service's [`Plan`]. Both are shared values. A machine that was
//! off compares the plan with its own release before it takes traffic. Each instance announces its [`Deployment`], so any
//! member can tell what is left to do.

pub mod capacity;
mod deployment;
mod installer;
mod intent;
mod plan;
pub mod run;
#[cfg(test)]
mod tests;

pub use self::deployment::{Deployment, META_KEY, Stage, exported_meta};
pub use self::installer::{Failure, Progress, Record, Request, Settings, Work};
pub(crate) use self::installer::{Installer, Surroundings};
pub use self::intent::{
    Intent, Intents, Kind, NoRollback, ServiceState, deploy_command, intent_key, read_intents,
};
pub use self::plan::{
    InvalidVersion, Plan, Plans, Release, check_version, minimum_key, read_plans, release_key,
};
