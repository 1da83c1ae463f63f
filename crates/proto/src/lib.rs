//! The protocol of HashiCorp's Serf as state machines without I/O.
//!
//! | Module | Content |
//! |---|---|
//! | [`wire`] | encoding of everything that is sent over sockets |
//! | [`swim`] | membership and failure detection: SWIM with the Lifeguard extensions |
//! | [`serf`] | the Serf layer: tags, events, queries, keys, coordinates, snapshots |
//!
//! A module depends only on the modules above it in this table. [`swim::Membership`] is a complete node for
//! programs that need only membership, and [`serf::Node`] a complete node of a Serf cluster.
//!
//! This crate opens no socket, reads no clock, resolves no name, spawns no task and takes its randomness from a seed.
//! Programs normally use the crate `serfdom`, which runs a node on tokio or smol. Every driver runs this loop:
//!
//! ```no_run
//! # use serfdom_proto::{serf::{Command, Node}, swim::{Input, Instant, Machine, Output}};
//! # fn run(mut node: Node, wait: fn(Option<Instant>) -> (Instant, Input<'static, Command>)) {
//! loop {
//!     match node.poll() {
//!         Output::Datagram(transmit) => { /* send it */ }
//!         Output::Stream { id, action } => { /* dial, write or close, and report the result as an input */ }
//!         Output::Event(event) => { /* pass it to the program */ }
//!         Output::Timeout(deadline, _) => {
//!             // Wait for a datagram, a stream event, a command or the deadline. Then read the clock.
//!             let (now, input) = wait(deadline);
//!             node.handle(now, input);
//!         }
//!     }
//! }
//! # }
//! ```
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod compat;
mod sealed;
pub mod serf;
#[cfg(feature = "serde")]
mod serialize;
pub mod swim;
#[doc(hidden)]
pub mod text;
pub mod wire;

#[doc(hidden)]
pub use compat::{trees, vec_map};
