//! The Serf agent as a library: the implementation of `serf agent`.
//!
//! [`run()`] reads the configuration from [`config::Sources`], runs the agent and returns its exit code.
//! [`config::load`] only reads and checks the configuration.
//! [`logging`] is the agent's log, and [`logging::console`] prints the startup messages.
//! [`catalog`], [`templates`] and [`doctor`] also serve `serf inventory`, `serf render` and `serf doctor`.
#![forbid(unsafe_code)]

mod agent;
pub mod catalog;
mod checks;
pub mod config;
mod dns;
pub mod doctor;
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
pub mod platform;
mod rpc;
mod shell;
mod tag_store;
mod telemetry;
pub mod templates;
pub mod text;

pub use agent::run;
pub use files::exposure_warning;
pub use rpc::queries::check_query_filters;
pub use rpc::session::WARNINGS_SECTION;
