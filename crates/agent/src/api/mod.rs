//! The servers for clients: RPC, HTTP and DNS.

pub(crate) mod connection_limit;
pub(crate) mod dns;
pub(crate) mod http;
pub(crate) mod rpc;
