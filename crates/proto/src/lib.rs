//! The protocol of HashiCorp's Serf as state machines without I/O.
//!
//! | Module | Content |
//! |---|---|
//! | [`wire`] | encoding of everything that is sent over sockets |
//! | [`swim`] | membership and failure detection: SWIM with the Lifeguard extensions |
//! | [`serf`] | the Serf layer: tags, events, queries, keys, coordinates, snapshots |
//!
//! A module depends only on those above it. [`swim::Membership`] is a complete node for programs that need only
//! membership. [`serf::Node`] is a complete node of a Serf cluster. [`swim::machine`] describes the two calls
//! that run them.
//!
//! This crate opens no socket, reads no clock, spawns no task and takes its randomness from a seed. Programs
//! normally use the crate `serfdom`, which runs a node on tokio or smol.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod prelude;
pub mod serf;
pub mod swim;
pub mod wire;
