//! One check: its settings and its attempts.

use std::time::Duration;

use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;
use serfdom_client::split_host_port;
use tokio::net::TcpStream;

use crate::catalog::validate_name;
use crate::config::duration_text;
use crate::shell;
use crate::text::os_error;

/// Minimum of `every`. Shorter intervals would keep the agent busy.
const EVERY_MIN: Duration = Duration::from_millis(100);

/// An item of `checks`, as written. An empty text means that a key is not set.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with a name and one of http, tcp and run")]
pub struct CheckSettings {
    pub(crate) name: String,
    http: String,
    tcp: String,
    run: String,
    /// Time between the starts of two attempts.
    #[serde(with = "duration_text")]
    pub(super) every: GoDuration,
    /// Time after which an attempt has failed.
    #[serde(with = "duration_text")]
    timeout: GoDuration,
    /// Failed attempts in a row after which a passing check fails.
    pub(super) falls: u32,
    /// Successful attempts in a row after which a failing check passes.
    pub(super) rises: u32,
}

impl Default for CheckSettings {
    fn default() -> Self {
        let (name, http, tcp, run) = Default::default();
        let five_seconds = Duration::from_secs(5).into();
        Self { name, http, tcp, run, every: five_seconds, timeout: five_seconds, falls: 3, rises: 2 }
    }
}

/// A check with valid settings.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Deref)]
pub(crate) struct Check(CheckSettings);

impl CheckSettings {
    /// Validates the settings. The error says what is wrong and what to do.
    pub(crate) fn validate(&self) -> Result<Check, String> {
        let Self { name, http, tcp, run, every, timeout, falls, rises } = self;
        validate_name(name)?;
        if [http, tcp, run].iter().filter(|text| !text.is_empty()).count() != 1 {
            Err("set exactly one of 'http', 'tcp' and 'run'".into())
        } else if !http.is_empty() && http_request(http).is_none() {
            let remedy = "write http://HOST:PORT/PATH, or use 'run' with curl for HTTPS and passwords";
            Err(format!("'http' is not a plain HTTP URL; {remedy}"))
        } else if !tcp.is_empty() && !is_address(tcp) {
            Err(format!("'tcp' is {tcp:?}; write HOST:PORT"))
        } else if every.to_std() < EVERY_MIN {
            Err(format!("'every' is {every}; set at least {EVERY_MIN:?}"))
        } else if timeout.to_std().is_zero() || *falls == 0 || *rises == 0 {
            Err("'timeout', 'falls' and 'rises' must be greater than 0".into())
        } else {
            Ok(Check(self.clone()))
        }
    }
}

impl Check {
    /// Tests the service once. The error is the reason for the log.
    pub(super) async fn attempt(&self) -> Result<(), String> {
        let limit = self.timeout.to_std();
        let result = tokio::time::timeout(limit, async {
            match http_request(&self.http) {
                Some((address, request)) => send(connect(&address).await?, request).await,
                None if self.run.is_empty() => connect(&self.tcp).await.map(drop),
                None => shell::run(&self.run, None, limit).await,
            }
        });
        result.await.unwrap_or_else(|_| Err(format!("timed out after {limit:?}")))
    }
}

fn is_address(text: &str) -> bool {
    split_host_port(text).is_ok_and(|(host, port)| !host.is_empty() && port != 0)
}

/// The `HOST:PORT` and the request for a URL, if it is a plain HTTP URL.
fn http_request(url: &str) -> Option<(String, Request<String>)> {
    let url: Uri = url.parse().ok()?;
    let (host, path) = (url.authority()?.as_str(), url.path_and_query()?.to_string());
    let address = if url.host() == Some(host) { format!("{host}:80") } else { host.to_owned() };
    let is_valid = url.scheme_str() == Some("http") && !host.contains('@') && is_address(&address);
    let request = Request::get(path).header(HOST, host).header(CONNECTION, "close");
    is_valid.then_some((address, request.header(USER_AGENT, "serf-check").body(String::new()).ok()?))
}

async fn connect(address: &str) -> Result<TcpStream, String> {
    let connected = TcpStream::connect(address).await;
    connected.map_err(|error| format!("cannot connect to {address}: {}", os_error(&error)))
}

/// Sends a request. A status from 200 to 399 is a success. The body is not read.
async fn send(stream: TcpStream, request: Request<String>) -> Result<(), String> {
    let invalid = |error: hyper::Error| format!("no valid HTTP response: {error}");
    let (mut client, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(invalid)?;
    let status = tokio::select! {
        biased;
        response = client.send_request(request) => response.map_err(invalid)?.status(),
        Err(error) = connection => return Err(invalid(error)),
    };
    if status.is_success() || status.is_redirection() { Ok(()) } else { Err(format!("HTTP status {status}")) }
}
