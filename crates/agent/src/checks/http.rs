//! The attempts of an HTTP or HTTPS check.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, copy_buf, sink};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::connect::connect;
use super::outcome::{Outcome, Status};
use super::response::{Head, read_head};
use super::tls::{self, Trust};
use super::url::{Request, Url};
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
    /// Present if Consul's rules apply.
    consul: Option<Request>,
    /// Locked while a connection is open, so that a check has at most one.
    #[eq(skip)]
    turn: Arc<Mutex<()>>,
}

impl HttpCheck {
    /// An empty `server_name` stands for the host of the URL. The error says what is wrong and what to do.
    pub(crate) fn new(url: &str, server_name: &str, trust: Trust) -> Result<Self, String> {
        let url = Url::parse(url).map_err(|problem| format!("'http' is not a valid URL: {problem}"))?;
        if !url.is_https() && trust != Trust::System {
            return Err("'tls_ca_file' and 'tls_skip_verify' need HTTPS; start 'http' with https://".into());
        }

        let is_named = !server_name.is_empty();
        let server_name = if is_named { server_name } else { url.server_name() }.to_owned();
        if is_named || url.is_https() {
            tls::parse_name(&server_name)?;
        }

        trust.validate()?;
        Ok(Self { url, server_name, trust, consul: None, turn: Arc::default() })
    }

    /// With Consul's rules, a status from 200 to 299 is a success, and 429 is a warning.
    pub(crate) fn with_consul_rules(self, request: Request) -> Self {
        Self { consul: Some(request), ..self }
    }

    /// Sends the request. A status from 200 to 399 is a success. Returns as soon as the headers have arrived.
    pub(super) async fn attempt(&self, limit: Duration, every: Duration) -> Outcome {
        let turn = self.turn.clone().lock_owned().await;
        let start = Instant::now();
        let (head, connection) = match timeout(limit, self.exchange()).await {
            Ok(Ok(exchanged)) => exchanged,
            Ok(Err(error)) => return Outcome::new(Status::Critical, error),
            Err(_) => return Outcome::new(Status::Critical, format!("timed out after {limit:?}")),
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

        match (status, self.consul.is_some()) {
            (200..=399, false) => Outcome::new(Status::Passing, ""),
            (200..=299, true) => Outcome::new(Status::Passing, text),
            (300..=399, true) => Outcome::new(
                Status::Critical,
                format!("{text}; a check follows no redirect, so set the final URL"),
            ),
            (429, true) => Outcome::new(Status::Warning, text),
            _ => Outcome::new(Status::Critical, text),
        }
    }

    async fn exchange(&self) -> Result<(Head, Connection), String> {
        let mut connection = BufReader::new(self.open().await?);

        // A server may respond and close before it has read the request, so only the response counts.
        let _ =
            connection.write_all(self.url.request(&self.server_name, self.consul.as_ref()).as_bytes()).await;
        let _ = connection.flush().await;

        match read_head(&mut connection).await {
            Ok(head) => Ok((head, connection)),
            Err(error) => Err(format!("no valid HTTP response: {}", tls::describe(&error))),
        }
    }

    async fn open(&self) -> Result<Box<dyn Stream>, String> {
        let connector = if self.url.is_https() { Some(tls::connector(&self.trust).await?) } else { None };

        let address = self.url.address();
        let connected = connect(&self.url.host, self.url.port).await;
        let stream =
            connected.map_err(|error| format!("cannot connect to {address}: {}", os_error(&error)))?;
        let Some(connector) = connector else { return Ok(Box::new(stream)) };

        // The request would otherwise wait for the acknowledgment of the handshake.
        let _ = stream.set_nodelay(true);

        let server_name = tls::parse_name(&self.server_name)?;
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
