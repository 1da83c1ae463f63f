//! Runs the [state of the local node](serfdom_discovery::local) with real checks, files and time.
//!
//! | module | job |
//! |---|---|
//! | `handle` | `LocalNode`: the calls of clients and of the agent |
//! | `task` | makes the attempts of checks, writes, and waits for deadlines |
//! | `attempts`, `ports` | the task of one check, and the listening ports that hurry it |
//! | `shared` | `Local` behind a mutex, so that clients read it without a wait |
//! | `files` | reads and writes the files |
//! | `service_files` | `services.json` and its log |
//! | `deploy_log` | the output of a `deploy` command |
//! | `deploys` | `deploys.json`, and the scripts that install versions |
//! | `bridge_checks` | asks the deploy bridge before an instance leaves the rotation |
//! | `listening` | waits for the port of an instance after its script |
//! | `loopback` | finds the services that only listen on loopback |
//! | `unused` | renames a damaged or copied file |
//! | `clone` | removes the registrations of another node whose disk was cloned |
//! | `stored` | the formats of `services.json` and its log |

mod attempts;
mod bridge_checks;
pub mod clone;
mod deploy_log;
pub(crate) mod deploy_reserve;
pub(crate) mod deploys;
pub mod error;
mod files;
pub mod handle;
pub(super) mod listening;
pub(super) mod loopback;
mod ports;
pub(crate) mod service_files;
mod shared;
mod stored;
pub mod task;
#[cfg(test)]
mod testing;
mod unused;
