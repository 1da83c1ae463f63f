//! What clients can ask of the agent, whichever server they reach. Each operation has its right beside its code, and runs
//! only through [`Access::run`](super::access::Access::run).

mod admin;
pub(super) mod agent;
pub(super) mod entrance;
pub(super) mod error;
pub(super) mod events;
mod health;
pub(super) mod local;
mod maintenance;
mod queries;
pub(super) mod services;
pub(super) mod templates;
pub(super) mod values;
