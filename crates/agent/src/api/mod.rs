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

use std::time::Duration;

use crate::support::logging::log_limiter::LogLimiter;

/// Delay of the response to a wrong token, against guessing. Other clients do not wait.
const WRONG_TOKEN_DELAY: Duration = Duration::from_secs(1);

/// Rate-limited log lines about the errors of a server's clients, by kind.
#[derive(Debug)]
struct ClientErrorLogs {
    /// Requests without a valid token.
    auth: LogLimiter,
    /// Messages that violate the protocol.
    protocol: LogLimiter,
    /// Messages that were dropped for slow clients.
    slow: LogLimiter,
}
