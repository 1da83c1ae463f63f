//! The attempts of checks. `settings` reads the agent's own format, and `serfdom_config::consul` that of Consul.
//!
//! **This crate is internal, and any release may change it.** Use `serfdom-agent` instead.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "only the other crates of Serfdom use these items"
)]

mod connect;
mod curves;
pub mod dialect;
pub mod endpoint;
mod error;
pub mod grpc;
pub mod http;
mod http2;
pub mod request;
mod response;
pub mod settings;
pub mod target;
#[cfg(test)]
mod tests;
pub mod tls;
mod udp;
pub mod url;
mod verifier;

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::TryFutureExt;
pub use serfdom_client::remote::services::CheckSettings;
use serfdom_discovery::check;
use serfdom_discovery::check::{Check, Outcome};
use serfdom_discovery::service::CheckStatus;
use serfdom_support::shell;
use tokio::time::timeout;

pub use self::connect::connect_to;
use self::endpoint::Endpoint;
use self::error::AttemptError;
use self::grpc::GrpcCheck;
use self::http::HttpCheck;

/// Minimum of `every`. Shorter intervals would keep the agent busy.
pub const EVERY_MIN: Duration = Duration::from_millis(100);

/// Maximum length of the URL or address in a check that a client registers, in bytes. The agent stores it.
pub const TARGET_MAX: usize = 2048;

/// Maximum size of the headers and the body together, in bytes. The agent stores them. Servers accept 8 KiB of headers.
pub const REQUEST_MAX: usize = 32 << 10;

/// What an attempt does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Test {
    Http(Box<HttpCheck>),
    Grpc(GrpcCheck),
    /// Sends a PING frame of HTTP/2.
    Ping(Endpoint),
    /// Connects to this address.
    Tcp(String),
    /// Connects, and completes the handshake if the endpoint has TLS.
    Connection(Endpoint),
    Udp(Endpoint),
    /// Runs this command.
    Run(String),
    /// Runs this program with these arguments, without a shell. The exit status 1 is a warning.
    Program(Vec<String>),
    /// Fails with this error. Consul accepts a check whose URL or address is invalid.
    Invalid(String),
}

impl check::Test for Test {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }

    fn is_command(&self) -> bool {
        matches!(self, Self::Run(_) | Self::Program(_))
    }

    fn connects(&self) -> bool {
        !matches!(self, Self::Udp(_) | Self::Run(_) | Self::Program(_) | Self::Invalid(_))
    }

    fn without_output<'a>(&self, error: &'a str) -> &'a str {
        let before_output = match self {
            Self::Http(_) => error.split_once(&format!(": {}", response::FIRST_LINE)),
            Self::Run(_) | Self::Program(_) => error.split_once(": "),
            Self::Grpc(_) | Self::Ping(_) => error.split_once(&format!(": {}", response::SERVER_MESSAGE)),
            Self::Tcp(_) | Self::Connection(_) | Self::Udp(_) | Self::Invalid(_) => None,
        };
        before_output.map_or(error, |(reason, _)| reason)
    }
}

/// The addresses to which an attempt connects over TCP. It is empty for other kinds, and for a name that doesn't resolve.
pub async fn tcp_addresses(check: &Check) -> Vec<SocketAddr> {
    let resolve = async {
        match test_of(check) {
            Test::Http(request) => connect::resolve(&request.url().host, request.url().port).await,
            Test::Grpc(GrpcCheck { server, .. }) | Test::Ping(server) | Test::Connection(server) => {
                connect::resolve(&server.host, server.port).await
            }
            Test::Tcp(address) => connect::look_up(address).await,
            Test::Udp(_) | Test::Run(_) | Test::Program(_) | Test::Invalid(_) => Ok(Vec::new()),
        }
    };
    timeout(check.timeout, resolve).await.ok().and_then(Result::ok).unwrap_or_default()
}

fn test_of(check: &Check) -> &Test {
    <dyn Any>::downcast_ref(&*check.test).expect("the agent has only one type of test")
}

/// Tests the service once.
pub async fn attempt(check: &Check) -> Outcome {
    let limit = check.timeout;
    let result = match test_of(check) {
        // Boxed, so that the other kinds of checks do not hold the memory of a TLS handshake.
        Test::Http(request) => return Box::pin(request.attempt(limit, check.every)).await,
        Test::Grpc(call) => timeout(limit, Box::pin(call.attempt(limit))).await,
        Test::Ping(server) => timeout(limit, Box::pin(http2::ping(server))).await,
        Test::Connection(server) => timeout(limit, Box::pin(server.attempt())).await,
        Test::Udp(server) => Ok(Box::pin(udp::attempt(server, limit)).await),
        Test::Invalid(error) => return Outcome::new(CheckStatus::Failing, error),
        Test::Program(args) => return attempt_program(args, limit).await,
        Test::Tcp(address) => timeout(limit, attempt_tcp(address)).await,
        Test::Run(command) => Ok(shell::run(command, None, limit).err_into().await),
    };
    match result {
        Ok(Ok(())) => Outcome::new(CheckStatus::Passing, ""),
        Ok(Err(error)) => error.into(),
        Err(_) => AttemptError::Timeout(limit).into(),
    }
}

/// Whether the check requests a page.
pub fn is_http(check: &Check) -> bool {
    matches!(test_of(check), Test::Http(_))
}

/// Like [`attempt`], but an HTTP check follows the redirects that stay on its server. It then fails if they end in a
/// status from 500 or without a response, and has a redirect only if they lead away or never end.
pub async fn follow_redirects(check: &Check) -> Outcome {
    match test_of(check) {
        Test::Http(request) => Box::pin(request.follow_redirects(check.timeout)).await,
        _ => attempt(check).await,
    }
}

async fn attempt_program(args: &[String], limit: Duration) -> Outcome {
    match shell::run_program(args, limit).await {
        Ok(()) => Outcome::new(CheckStatus::Passing, ""),
        Err(failure) if failure.code() == Some(1) => Outcome::new(CheckStatus::Warning, failure.to_string()),
        Err(failure) => Outcome::new(CheckStatus::Failing, failure.to_string()),
    }
}

/// Opens a connection, and closes it.
async fn attempt_tcp(address: &str) -> Result<(), AttemptError> {
    let describe = |source| AttemptError::Connect { address: address.to_owned(), source };

    let mut last_error = io::Error::other("the host has no address");
    for address in connect::look_up(address).await.map_err(describe)? {
        match connect_to(address).await {
            Ok(_) => return Ok(()),
            Err(error) => last_error = error,
        }
    }
    Err(describe(last_error))
}
