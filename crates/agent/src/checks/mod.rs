//! One check: its settings and its attempts.

mod connect;
pub(crate) mod http;
pub(crate) mod outcome;
mod response;
pub(crate) mod service;
pub(crate) mod state;
#[cfg(test)]
mod tests;
pub(crate) mod tls;
pub(crate) mod url;
mod verifier;

use std::io;
use std::time::Duration;

pub use serfdom_client::remote::services::CheckSettings;
use serfdom_client::split_host_port;
use tokio::net::TcpStream;
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::http::HttpCheck;
use self::outcome::{Outcome, Status};
use self::tls::Trust;
pub(crate) use self::url::without_password;
use crate::model::names::validate_name;
use crate::support::duration_text::is_unset;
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
    pub(crate) rises: u32,
    pub(crate) timeout: Duration,
    pub(crate) test: Test,
}

/// What an attempt does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Test {
    Http(HttpCheck),
    /// Connects to this address.
    Tcp(String),
    /// Runs this command.
    Run(String),
    /// Runs this program with these arguments, without a shell. The exit status 1 is a warning.
    Program(Vec<String>),
}

/// Validates a check of the node. The error says what is wrong and what to do.
pub(crate) fn validate_node_check(settings: &CheckSettings) -> Result<Check, String> {
    if !is_unset(&settings.ttl) || !is_unset(&settings.remove_after) {
        return Err(
            "only a check of a service can have 'ttl' or 'remove_after'; move it into 'services'".into()
        );
    }
    attempts(settings, &settings.name)
}

/// Validates the keys of a check that makes attempts.
fn attempts(settings: &CheckSettings, name: &str) -> Result<Check, String> {
    let CheckSettings { http, tcp, run, every, timeout, falls, rises, .. } = settings;
    validate_name(name).map_err(|error| error.to_string())?;

    let kinds = [http, tcp, run].iter().filter(|text| !text.is_empty()).count();
    if kinds != 1 {
        return Err("set exactly one of 'http', 'tcp' and 'run'".into());
    }
    if !tcp.is_empty() {
        validate_address(tcp).map_err(|reason| format!("'tcp' is {tcp:?}: {reason}; write HOST:PORT"))?;
    }

    if every.to_std() < EVERY_MIN {
        return Err(format!("'every' is {every}; set at least {EVERY_MIN:?}"));
    }
    if timeout.to_std().is_zero() || *falls == 0 || *rises == 0 {
        return Err("'timeout', 'falls' and 'rises' must be greater than 0".into());
    }

    let test = match request(settings)? {
        Some(request) => Test::Http(request),
        None if run.is_empty() => Test::Tcp(tcp.clone()),
        None => Test::Run(run.clone()),
    };
    Ok(Check {
        name: name.to_owned(),
        every: every.to_std(),
        falls: *falls,
        rises: *rises,
        timeout: timeout.to_std(),
        test,
    })
}

/// The request of an HTTP check, or `None` for the other kinds.
fn request(settings: &CheckSettings) -> Result<Option<HttpCheck>, String> {
    let trust = match (settings.tls_ca_file.as_str(), settings.tls_skip_verify) {
        ("", false) => Trust::System,
        ("", true) => Trust::Any,
        (path, false) => Trust::File(path.into()),
        (_, true) => return Err("set only one of 'tls_ca_file' and 'tls_skip_verify'".into()),
    };

    if !settings.http.is_empty() {
        HttpCheck::new(&settings.http, &settings.server_name, trust).map(Some)
    } else if trust == Trust::System && settings.server_name.is_empty() {
        Ok(None)
    } else {
        Err("'server_name', 'tls_ca_file' and 'tls_skip_verify' need a URL; set 'http'".into())
    }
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
            Test::Tcp(_) => None,
        };
        before_output.map_or(error, |(reason, _)| reason)
    }

    /// Tests the service once.
    pub(crate) async fn attempt(&self) -> Outcome {
        let limit = self.timeout;
        let result = match &self.test {
            // Boxed, so that the other kinds of checks do not hold the memory of a TLS handshake.
            Test::Http(request) => return Box::pin(request.attempt(limit, self.every)).await,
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

pub(crate) fn validate_address(text: &str) -> Result<(), String> {
    let (_, port) = split_host_port(text).map_err(|error| error.to_string())?;
    if port == 0 {
        return Err("the port is 0".into());
    }
    Ok(())
}

async fn attempt_program(args: &[String], limit: Duration) -> Outcome {
    match shell::run_program(args, limit).await {
        Ok(()) => Outcome::new(Status::Passing, ""),
        Err(failure) if failure.code == Some(1) => Outcome::new(Status::Warning, failure.text),
        Err(failure) => Outcome::new(Status::Critical, failure.text),
    }
}

/// Opens a connection, and closes it.
async fn attempt_tcp(address: &str) -> Result<(), String> {
    let describe = |error: io::Error| format!("cannot connect to {address}: {}", os_error(&error));

    let addresses = connect::look_up(address).await.map_err(describe)?;
    TcpStream::connect(addresses.as_slice()).await.map_err(describe)?;
    Ok(())
}
