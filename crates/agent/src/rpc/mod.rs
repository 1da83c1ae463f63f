//! The RPC server: accepts clients and applies their commands to the node.
//!
//! [`service`] accepts connections and executes commands. [`session`] serves one connection, with its streams
//! and queries.

pub(crate) mod connection_limit;
pub(crate) mod encoded_members;
mod keys;
pub(crate) mod listener;
pub(crate) mod member_filter;
pub(crate) mod queries;
pub(crate) mod service;
pub(crate) mod session;
