//! One check and its attempts. `settings` reads the agent's own format, and `config::consul` that of Consul.

mod connect;
mod curves;
pub(crate) mod dialect;
pub(crate) mod endpoint;
pub(crate) mod grpc;
pub(crate) mod http;
mod http2;
pub(crate) mod outcome;
pub(crate) mod request;
mod response;
pub(crate) mod service;
pub(crate) mod settings;
pub(crate) mod state;
pub(crate) mod target;
#[cfg(test)]
mod tests;
pub(crate) mod tls;
mod udp;
pub(crate) mod url;
mod verifier;

use std::io;
use std::time::Duration;

pub use serfdom_client::remote::services::CheckSettings;
use serfdom_discovery::service::CheckStatus;
use tokio::net::TcpStream;
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::endpoint::Endpoint;
use self::grpc::GrpcCheck;
use self::http::HttpCheck;
use self::outcome::Outcome;
pub(crate) use self::url::without_password;
use crate::support::shell;
use crate::support::text::os_error;

/// Minimum of `every`. Shorter intervals would keep the agent busy.
pub(crate) const EVERY_MIN: Duration = Duration::from_millis(100);

/// A check with valid settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(crate) every: Duration,
    pub(crate) falls: u32,
    /// Failed attempts in a row after which the check warns, until they reach `falls`.
    pub(crate) warns: Option<u32>,
    pub(crate) rises: u32,
    pub(crate) timeout: Duration,
    pub(crate) test: Test,
}

/// What an attempt does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Test {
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

impl Check {
    /// Makes attempts until the future is dropped, and passes on each result.
    pub(crate) async fn repeat(&self, mut on_result: impl FnMut(Outcome)) {
        let mut ticks = interval(self.every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            ticks.tick().await;
            on_result(self.attempt().await);
        }
    }

    /// The error of an attempt without what the server or the command has sent, which may be secret.
    pub(crate) fn without_output<'a>(&self, error: &'a str) -> &'a str {
        let before_output = match self.test {
            Test::Http(_) => error.split_once(&format!(": {}", response::FIRST_LINE)),
            Test::Run(_) | Test::Program(_) => error.split_once(": "),
            Test::Grpc(_) | Test::Ping(_) => error.split_once(&format!(": {}", response::SERVER_MESSAGE)),
            Test::Tcp(_) | Test::Connection(_) | Test::Udp(_) | Test::Invalid(_) => None,
        };
        before_output.map_or(error, |(reason, _)| reason)
    }

    /// Tests the service once.
    pub(crate) async fn attempt(&self) -> Outcome {
        let limit = self.timeout;
        let result = match &self.test {
            // Boxed, so that the other kinds of checks do not hold the memory of a TLS handshake.
            Test::Http(request) => return Box::pin(request.attempt(limit, self.every)).await,
            Test::Grpc(call) => timeout(limit, Box::pin(call.attempt(limit))).await,
            Test::Ping(server) => timeout(limit, Box::pin(http2::ping(server))).await,
            Test::Connection(server) => timeout(limit, Box::pin(server.attempt())).await,
            Test::Udp(server) => return Box::pin(udp::attempt(server, limit)).await.into(),
            Test::Invalid(error) => return Outcome::new(CheckStatus::Failing, error),
            Test::Program(args) => return attempt_program(args, limit).await,
            Test::Tcp(address) => timeout(limit, attempt_tcp(address)).await,
            Test::Run(command) => timeout(limit, shell::run(command, None, limit)).await,
        };
        result.unwrap_or_else(|_| Err(format!("timed out after {limit:?}"))).into()
    }
}

/// The value of the tag if all checks fail.
pub(crate) fn all_failing(checks: &[Check]) -> String {
    let mut names: Vec<_> = checks.iter().map(|check| check.name.as_str()).collect();
    names.sort_unstable();
    names.join(",")
}

async fn attempt_program(args: &[String], limit: Duration) -> Outcome {
    match shell::run_program(args, limit).await {
        Ok(()) => Outcome::new(CheckStatus::Passing, ""),
        Err(failure) if failure.code == Some(1) => Outcome::new(CheckStatus::Warning, failure.text),
        Err(failure) => Outcome::new(CheckStatus::Failing, failure.text),
    }
}

/// Opens a connection, and closes it.
async fn attempt_tcp(address: &str) -> Result<(), String> {
    let describe = |error: io::Error| format!("cannot connect to {address}: {}", os_error(&error));

    let addresses = connect::look_up(address).await.map_err(describe)?;
    TcpStream::connect(addresses.as_slice()).await.map_err(describe)?;
    Ok(())
}
