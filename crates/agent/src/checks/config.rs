//! The configuration of a check.

use std::time::Duration;

use hyper::Uri;
use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;
use serfdom_client::split_host_port;

use crate::catalog::is_hostname;
use crate::config::duration_text;

/// Minimum of `every`. Shorter intervals would keep the agent busy.
const EVERY_MIN: Duration = Duration::from_millis(100);

/// An item of `checks`, as written. An empty text means that a key is not set.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with a name and one of http, tcp and run")]
pub struct CheckSettings {
    name: String,
    http: String,
    tcp: String,
    run: String,
    #[serde(with = "duration_text")]
    every: GoDuration,
    #[serde(with = "duration_text")]
    timeout: GoDuration,
    falls: u32,
    rises: u32,
}

impl Default for CheckSettings {
    fn default() -> Self {
        let (name, http, tcp, run) = Default::default();
        let five_seconds = Duration::from_secs(5).into();
        Self { name, http, tcp, run, every: five_seconds, timeout: five_seconds, falls: 3, rises: 2 }
    }
}

/// A valid check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(super) target: Target,
    /// Time between the starts of two attempts.
    pub(super) every: Duration,
    /// Time after which an attempt has failed.
    pub(super) timeout: Duration,
    /// Failed attempts in a row after which a passing check fails.
    pub(super) falls: u32,
    /// Successful attempts in a row after which a failing check passes.
    pub(super) rises: u32,
}

/// What a check tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// `address` is `HOST:PORT`, and `host` is the value of the header.
    Http { address: String, host: String, path: String },
    /// `HOST:PORT`.
    Tcp(String),
    /// A command for the shell.
    Command(String),
}

impl CheckSettings {
    /// Validates the settings. The error says what is wrong and what to do.
    pub(crate) fn validate(&self) -> Result<Check, String> {
        let Self { name, http, tcp, run, every, timeout, falls, rises } = self.clone();
        let (every, timeout) = (every.to_std(), timeout.to_std());
        if !is_hostname(&name) {
            return Err(format!("'name' is {name:?}; set a short name of letters, digits, '-' and '_'"));
        }
        let target = match [&http, &tcp, &run].map(|text| !text.is_empty()) {
            [true, false, false] => http_target(&http).ok_or(
                "'http' is not a plain HTTP URL; write http://HOST:PORT/PATH, or use 'run' with curl for HTTPS and \
                 passwords",
            )?,
            [false, true, false] if is_address(&tcp) => Target::Tcp(tcp),
            [false, true, false] => return Err(format!("'tcp' is {tcp:?}; write HOST:PORT")),
            [false, false, true] => Target::Command(run),
            _ => return Err("set exactly one of 'http', 'tcp' and 'run'".into()),
        };
        if every < EVERY_MIN {
            return Err(format!("'every' is {}; set at least {EVERY_MIN:?}", self.every));
        }
        if timeout.is_zero() || falls == 0 || rises == 0 {
            return Err("'timeout', 'falls' and 'rises' must be greater than 0".into());
        }
        Ok(Check { name, target, every, timeout, falls, rises })
    }
}

fn is_address(text: &str) -> bool {
    split_host_port(text).is_ok_and(|(host, port)| !host.is_empty() && port != 0)
}

fn http_target(url: &str) -> Option<Target> {
    let url: Uri = url.parse().ok()?;
    let host = url.authority()?.to_string();
    let address = if url.host() == Some(&host) { format!("{host}:80") } else { host.clone() };
    let path = url.path_and_query()?.to_string();
    let is_valid = url.scheme_str() == Some("http") && !host.contains('@') && is_address(&address);
    is_valid.then_some(Target::Http { address, host, path })
}
