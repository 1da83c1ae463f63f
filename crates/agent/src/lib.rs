//! The Serf agent as a library: the implementation of `serf agent`.
//!
//! [`run()`] reads the configuration from [`config::Sources`], runs the agent and returns its exit code.
//! [`config::load`] only reads and checks the configuration.
//! [`logging`] is the agent's log, and [`logging::console`] prints the startup messages.
#![forbid(unsafe_code)]

mod agent;
pub mod config;
mod event_handlers;
pub mod events;
mod files;
mod hints;
mod http;
mod join;
pub mod json;
pub mod logging;
mod mdns;
pub mod members;
mod open_files;
mod reaper;
mod rpc;
mod systemd;
mod telemetry;
pub mod text;

pub use agent::run;
pub use files::exposure_warning;

// Tests the example program in the README.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;
