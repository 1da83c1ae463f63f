//! The error of a server that cannot bind its address.

use std::io;

use crate::text::os_error;

/// The agent cannot listen at `rpc_addr`, `http_addr`, `consul_addr` or `dns_addr`. The second line has the remedy.
#[derive(Debug, thiserror::Error)]
#[error("Error starting {server} listener: listen {address}: bind: {}\n    ({remedy})", os_error(.source))]
#[non_exhaustive]
pub struct ListenError {
    /// `RPC`, `HTTP`, `Consul` or `DNS`.
    pub server: &'static str,
    /// The error of the system.
    pub source: io::Error,
    /// The address with its network, such as `tcp 127.0.0.1:7373`.
    address: String,
    remedy: String,
}

/// This is no method, because the type is public and only the servers create it.
pub fn listen_error(server: &'static str, address: String, source: io::Error, remedy: String) -> ListenError {
    ListenError { server, address, source, remedy }
}
