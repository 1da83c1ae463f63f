//! Deploys that last: the cluster remembers which version a service should run, and each agent installs it.
//!
//! `serf deploy` first stores its [`Intent`], and then asks the members in turn to install a [`Release`]. When all that it
//! can reach have succeeded, it stores that release in the service's [`Plan`]. Both are shared values. A machine that was
//! off compares the plan with its own release before it takes traffic. Each instance announces its [`Deployment`], so any
//! member can tell what is left to do, and whether the [`rule`] allows the next server.

pub mod capacity;
mod deployment;
mod installer;
mod intent;
pub mod listing;
mod plan;
pub mod proof;
pub mod rule;
pub mod run;
mod standing;
mod surroundings;
#[cfg(test)]
mod tests;
pub mod turn;
mod work;

pub use self::deployment::{Deployment, META_KEY, Stage, exported_meta};
pub(crate) use self::installer::Installer;
pub use self::intent::{
    Intent, Intents, Kind, NoRollback, ServiceState, Terms, deploy_command, intent_key, read_intents,
    rollback_command, skip_flags,
};
pub use self::plan::{
    InvalidVersion, Plan, Plans, Release, check_version, minimum_key, read_plans, release_key,
};
pub use self::standing::Standing;
pub(crate) use self::surroundings::Surroundings;
pub use self::work::{AWAITS_BRIDGE, Failure, LEFTOVERS, Progress, Record, Request, Settings, Work};
