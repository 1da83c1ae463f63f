//! Simulates whole Serf clusters in one thread, on a virtual network and in virtual time. The nodes are full
//! [`serfdom_proto::serf::Node`]s, the same code as in the agent. The result depends only on the seed and on the calls
//! made. It is the same to the byte on every platform: see [`Sim`].
//!
//! A simulation uses no threads, no system clock and no files. [`parallel`] runs several of them at once.
//!
//! - [`Testbed`] runs any [`Machine`](serfdom_proto::swim::Machine) on the virtual [`Network`].
//! - [`Sim`] is a testbed of Serf nodes, with their configurations and disks.
//! - A [`Scenario`] is a list of random faults and commands. [`run_scenario`] performs it and checks rules.
//! - [`measure`] reports how fast changes spread, and what a cluster sends at rest.
//!
//! The [`manual`] starts with an example, and lists the faults.
#![forbid(unsafe_code)]

mod agreement;
mod check;
mod digest;
mod disk;
mod hostile;
pub mod measure;
mod network;
mod outages;
pub mod parallel;
mod queue;
mod random;
mod runner;
mod scenario;
mod signatures;
mod sim;
mod state_disk;
mod testbed;

pub use check::Violation;
pub use hostile::{Attack, Base, Claim, Forged, Number};
pub use network::{Fault, Latency, Link, Network, NodeIndex, PairLink, Traffic};
pub use random::random;
#[doc(hidden)]
pub use runner::admins::run_admins;
#[doc(hidden)]
pub use runner::catch_panic;
#[doc(hidden)]
pub use runner::lifetime::{audit::WriteCounts, disks::run_disks};
#[doc(hidden)]
pub use runner::theft::run_theft;
pub use runner::year::run_year;
pub use runner::{Completed, TraceEvent, Tracer, run_scenario};
pub use scenario::{Action, Scenario};
#[doc(hidden)]
pub use signatures::ModelSignatures;
pub use sim::{Profile, Sim, profile};
pub use state_disk::StateDisk;
pub use testbed::Testbed;
pub use testbed::host::Stall;
pub use testbed::interface::Firewall;
pub use testbed::recorder::RawMessage;

#[cfg(doc)]
#[doc = include_str!("manual.md")]
pub mod manual {}
