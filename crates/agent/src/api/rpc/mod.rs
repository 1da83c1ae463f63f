//! The RPC server: accepts clients and applies their commands to the node. The `serfdom-client` crate implements the
//! protocol. Each connection has a task of its own, so a slow client or a panic in its task does not affect others.

pub(crate) mod encoded_members;
mod keys;
pub(crate) mod listener;
pub(crate) mod queries;
pub(crate) mod service;
pub(crate) mod session;
