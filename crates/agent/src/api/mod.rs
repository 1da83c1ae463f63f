//! The servers for clients and for other agents: RPC, HTTP, Consul's API, DNS and [`peers`]. Each decodes requests, runs
//! [`operations`] or reads the catalog, and encodes the results. [`server`] accepts the connections of clients.

mod access;
mod call;
mod connection_limit;
pub(crate) mod consul;
pub(crate) mod dns;
pub(crate) mod http;
pub(crate) mod listen_error;
mod operations;
pub(crate) mod peers;
pub(crate) mod rpc;
mod server;
