//! What clients can ask of the agent, whichever server they reach. Each operation has its right beside its code, and runs
//! only through [`Access::run`](crate::operations::access::Access::run).

pub mod access;
mod admin;
pub mod agent;
pub mod call;
mod deploys;
pub mod entrance;
pub mod error;
pub mod events;
mod health;
pub mod local;
mod maintenance;
pub mod peers;
pub mod problems;
mod queries;
pub mod services;
pub mod templates;
pub mod values;
