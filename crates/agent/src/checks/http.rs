//! The attempts of an HTTP or HTTPS check.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, copy_buf, sink};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::connect::connect;
use super::outcome::Outcome;
use super::response::{Head, read_head};
use super::tls::{self, TlsError, Trust};
use super::url::{Request, Url};
use crate::model::service::CheckStatus;
use crate::support::text::os_error;

/// How long the server may take to close the connection after the end of its response.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
/// An endless body delays the next attempt for this time, if attempts are more frequent.
const BODY_TIME_MIN: Duration = Duration::from_secs(2);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type Connection = BufReader<Box<dyn Stream>>;

/// The request of a check.
#[derive(Clone, Debug, derive_more::PartialEq, derive_more::Eq)]
pub(crate) struct HttpCheck {
    url: Url,
    /// The name in the `Host` header and in the certificate.
    server_name: String,
    trust: Trust,
    request: Request,
    rules: StatusRules,
    /// Locked while a connection is open, so that a check has at most one.
    #[eq(skip)]
    turn: Arc<Mutex<()>>,
}

/// How the status of a response becomes a result. One from 200 to 299 always passes. One without a rule fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StatusRules {
    pub(crate) redirects: Redirects,
    /// The result of 429.
    pub(crate) too_many_requests: CheckStatus,
    /// Whether the output of a success names the status.
    pub(crate) shows_success: bool,
}

/// The result of a status from 300 to 399. No check follows a redirect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Redirects {
    Pass,
    Fail,
}

/// What is wrong with the request of a check, and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidRequest {
    #[error("'http' is not a valid URL: {0}")]
    Url(&'static str),
    #[error("'tls_ca_file' and 'tls_skip_verify' need HTTPS; start 'http' with https://")]
    NoHttps,
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl HttpCheck {
    /// An empty `server_name` stands for the host of the URL.
    pub(crate) fn new(
        url: &str,
        server_name: &str,
        trust: Trust,
        request: Request,
        rules: StatusRules,
    ) -> Result<Self, InvalidRequest> {
        let url = Url::parse(url).map_err(InvalidRequest::Url)?;
        if !url.is_https() && trust != Trust::System {
            return Err(InvalidRequest::NoHttps);
        }

        let is_named = !server_name.is_empty();
        let server_name = if is_named { server_name } else { url.server_name() }.to_owned();
        if is_named || url.is_https() {
            tls::parse_name(&server_name)?;
        }

        trust.validate()?;
        Ok(Self { url, server_name, trust, request, rules, turn: Arc::default() })
    }

    /// Sends the request. Returns as soon as the headers have arrived.
    pub(super) async fn attempt(&self, limit: Duration, every: Duration) -> Outcome {
        let turn = self.turn.clone().lock_owned().await;
        let start = Instant::now();
        let (head, connection) = match timeout(limit, self.exchange()).await {
            Ok(Ok(exchanged)) => exchanged,
            Ok(Err(error)) => return Outcome::new(CheckStatus::Failing, error),
            Err(_) => return Outcome::new(CheckStatus::Failing, format!("timed out after {limit:?}")),
        };
        let status = head.status;

        // A server that cannot send all of its response logs an error, or even ends.
        let body_limit = limit.min(every.max(BODY_TIME_MIN));
        let time_left = body_limit.saturating_sub(start.elapsed());
        tokio::spawn(async move {
            let _ = timeout(time_left, finish(head, connection)).await;
            drop(turn);
        });

        self.outcome(status)
    }

    fn outcome(&self, status: u16) -> Outcome {
        let text = match StatusCode::from_u16(status) {
            Ok(status) => format!("HTTP status {status}"),
            Err(_) => format!("HTTP status {status}"),
        };

        match status {
            300..=399 if self.rules.redirects == Redirects::Fail => {
                let text = format!("{text}; a check follows no redirect, so set the final URL");
                Outcome::new(CheckStatus::Failing, text)
            }
            200..=399 if self.rules.shows_success => Outcome::new(CheckStatus::Passing, text),
            200..=399 => Outcome::new(CheckStatus::Passing, ""),
            429 => Outcome::new(self.rules.too_many_requests, text),
            _ => Outcome::new(CheckStatus::Failing, text),
        }
    }

    async fn exchange(&self) -> Result<(Head, Connection), String> {
        let mut connection = BufReader::new(self.open().await?);

        // A server may respond and close before it has read the request, so only the response counts.
        let _ = connection.write_all(self.url.request(&self.server_name, &self.request).as_bytes()).await;
        let _ = connection.flush().await;

        match read_head(&mut connection).await {
            Ok(head) => Ok((head, connection)),
            Err(error) => Err(format!("no valid HTTP response: {}", tls::describe(&error))),
        }
    }

    async fn open(&self) -> Result<Box<dyn Stream>, String> {
        let mut connector = None;
        if self.url.is_https() {
            connector = Some(tls::connector(&self.trust).await.map_err(|error| error.to_string())?);
        }

        let address = self.url.address();
        let connected = connect(&self.url.host, self.url.port).await;
        let stream =
            connected.map_err(|error| format!("cannot connect to {address}: {}", os_error(&error)))?;
        let Some(connector) = connector else { return Ok(Box::new(stream)) };

        // The request would otherwise wait for the acknowledgment of the handshake.
        let _ = stream.set_nodelay(true);

        let server_name = tls::parse_name(&self.server_name).map_err(|error| error.to_string())?;
        match connector.connect(server_name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(format!("TLS with {address} failed: {}", tls::describe(&error))),
        }
    }
}

/// Reads the rest of a response, and closes the connection. Unread data would make the system reset it.
async fn finish(head: Head, mut connection: Connection) {
    let _ = head.skip_body(&mut connection).await;
    let _ = connection.shutdown().await;
    let _ = timeout(CLOSE_TIMEOUT, copy_buf(&mut connection, &mut sink())).await;
}
