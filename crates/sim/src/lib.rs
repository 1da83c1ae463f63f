//! Simulates whole Serf clusters in one thread, on a virtual network and in virtual time. The nodes are full
//! [`serfdom_proto::serf::Node`]s, the same code as in the agent. The result depends only on the seed and on the calls
//! made. It is the same to the byte on every platform: see [`Sim`].
//!
//! A simulation uses no threads, no system clock and no files. [`parallel`] runs several of them at once.
//!
//! - `sim.rs` has the event loop, `Sim::step`. `host.rs` has what surrounds a process: buffers, clock and disk.
//! - `network.rs` delays, duplicates and loses datagrams. `streams.rs` retransmits the lost packets of streams.
//! - `scenario.rs` draws random faults and commands, `runner.rs` performs them, and `check.rs` has the rules.
#![forbid(unsafe_code)]

mod check;
mod digest;
mod hostile;
pub mod measure;
mod network;
pub mod parallel;
mod queue;
mod runner;
mod scenario;
mod sim;
mod testbed;

pub use check::Violation;
pub use hostile::{Attack, Base, Claim, Forged, Number, RawMessage};
pub use network::{Fault, Latency, Link, Network, PairLink, Traffic};
pub use runner::{Completed, TraceEvent, Tracer, run_scenario};
pub use scenario::{Action, Scenario};
pub use sim::{NodeIndex, Profile, Sim, profile, random};
pub use testbed::host::{Firewall, Stall};

/// Compiles and runs the examples in `docs/internals/simulation.md`.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/internals/simulation.md")]
mod page {}
