//! The attempts of an HTTP or HTTPS check.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use serfdom_discovery::check::{Outcome, Redirect};
use serfdom_discovery::service::CheckStatus;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::dialect::Dialect;
use crate::endpoint::{CLOSE_TIMEOUT, Endpoint, Stream, close};
use crate::error::AttemptError;
use crate::request::Request;
use crate::response::{Head, read_head};
use crate::tls;
use crate::tls::{Protocol, Tls};
use crate::url::Url;

/// An endless body delays the next attempt for this time, if attempts are more frequent.
const BODY_TIME_MIN: Duration = Duration::from_secs(2);
/// Maximum number of requests of an attempt that follows redirects. Go's client has the same limit.
const REQUESTS_MAX: usize = 10;
/// Maximum length of the target of a redirect, in bytes. Servers accept request lines of 8 KiB.
const LOCATION_MAX: usize = 32 << 10;

type Connection = BufReader<Box<dyn Stream>>;

#[derive(Clone, Debug, derive_more::PartialEq, derive_more::Eq)]
pub struct HttpCheck {
    request: Request,
    /// For each `https` URL, also after a redirect.
    tls: Tls,
    redirects: Redirects,
    /// Locked while a connection is open, so that a check has at most one.
    #[eq(skip)]
    turn: Arc<Mutex<()>>,
}

/// What a status from 300 to 399 does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redirects {
    Pass,
    Fail,
    /// The response of the target decides. A status without a target fails.
    Follow,
}

impl HttpCheck {
    pub fn new(request: Request, tls: Tls, redirects: Redirects) -> Self {
        Self { request, tls, redirects, turn: Arc::default() }
    }

    pub(crate) fn url(&self) -> &Url {
        &self.request.url
    }

    fn dialect(&self) -> Dialect {
        self.tls.dialect
    }

    /// Sends the request. Returns as soon as the headers have arrived.
    pub(crate) async fn attempt(&self, limit: Duration, every: Duration) -> Outcome {
        let turn = self.turn.clone().lock_owned().await;
        let start = Instant::now();
        let (head, connection) = match timeout(limit, self.final_response()).await {
            Ok(Ok(exchanged)) => exchanged,
            Ok(Err(error)) => return error.into(),
            Err(_) => return AttemptError::Timeout(limit).into(),
        };
        let status = head.status;
        let location = head.redirect().filter(|_| self.redirects == Redirects::Pass);
        let redirect = location.map(|location| match self.request.target_on_server(location) {
            Ok(_) => Redirect::Within,
            Err(target) => Redirect::Away(target),
        });

        // A server that cannot send all of its response logs an error, or even ends.
        let body_limit = limit.min(every.max(BODY_TIME_MIN));
        let time_left = body_limit.saturating_sub(start.elapsed());
        tokio::spawn(async move {
            let _ = timeout(time_left, finish(head, connection)).await;
            drop(turn);
        });

        Outcome { redirect, ..self.outcome(status) }
    }

    /// See [`follow_redirects`](crate::follow_redirects).
    pub(crate) async fn follow_redirects(&self, limit: Duration) -> Outcome {
        let _turn = self.turn.lock().await;
        match timeout(limit, self.last_page(limit)).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(error)) => error.into(),
            Err(_) => AttemptError::Timeout(limit).into(),
        }
    }

    async fn last_page(&self, limit: Duration) -> Result<Outcome, AttemptError> {
        let passed = Outcome::new(CheckStatus::Passing, "");
        let mut request = self.request.clone();
        for _ in 0..REQUESTS_MAX {
            let (head, connection) = self.exchange(&request).await?;
            let (status, next) =
                (head.status, head.redirect().map(|location| request.target_on_server(location)));
            tokio::spawn(timeout(limit, finish(head, connection)));

            match next {
                Some(Ok(target)) => request.url.target = target,
                Some(Err(target)) => return Ok(Outcome { redirect: Some(Redirect::Away(target)), ..passed }),
                None if status >= 500 => return Ok(self.outcome(status)),
                // A page that wants a login has still run the application's code.
                None => return Ok(passed),
            }
        }
        Ok(Outcome { redirect: Some(Redirect::Away("itself".to_owned())), ..passed })
    }

    fn outcome(&self, status: u16) -> Outcome {
        let text = match StatusCode::from_u16(status) {
            Ok(status) => format!("HTTP status {status}"),
            Err(_) => format!("HTTP status {status}"),
        };

        match (status, self.dialect()) {
            (300..=399, _) if self.redirects != Redirects::Pass => Outcome::new(CheckStatus::Failing, text),
            (200..=399, Dialect::Native) => Outcome::new(CheckStatus::Passing, ""),
            (200..=399, Dialect::Consul) => Outcome::new(CheckStatus::Passing, text),
            (429, Dialect::Consul) => Outcome::new(CheckStatus::Warning, text),
            _ => Outcome::new(CheckStatus::Failing, text),
        }
    }

    async fn final_response(&self) -> Result<(Head, Connection), AttemptError> {
        let mut request = self.request.clone();
        for _ in 0..REQUESTS_MAX {
            let (head, mut connection) = self.exchange(&request).await?;
            let (Redirects::Follow, Some(location)) = (self.redirects, head.redirect()) else {
                return Ok((head, connection));
            };

            // A slow body must not take the time of the next request.
            let closing = async {
                head.skip_body(&mut connection).await?;
                connection.shutdown().await
            };
            let _ = timeout(CLOSE_TIMEOUT, closing).await;

            if location.len() > LOCATION_MAX {
                return Err(AttemptError::LongRedirect { max: LOCATION_MAX });
            }
            let redirected = request.redirect(head.status, location, &self.request.url);
            redirected.map_err(|cause| AttemptError::InvalidRedirect(cause.to_string()))?;
        }
        Err(AttemptError::RedirectLoop(REQUESTS_MAX))
    }

    async fn exchange(&self, request: &Request) -> Result<(Head, Connection), AttemptError> {
        let (url, dialect) = (&request.url, self.dialect());
        let server = Endpoint {
            host: url.host.clone(),
            port: url.port,
            tls: url.is_https().then(|| self.tls.clone()),
        };
        let mut connection = BufReader::new(server.open(Protocol::Http1).await?);

        // A server may respond and close before it has read the request, so only the response counts.
        let _ = connection.write_all(request.encode(dialect).as_bytes()).await;
        let _ = connection.flush().await;

        match read_head(&mut connection, dialect).await {
            Ok(head) if request.method == "HEAD" => Ok((head.without_body(), connection)),
            Ok(head) => Ok((head, connection)),
            Err(error) => Err(AttemptError::Http(tls::describe(&error, dialect, Protocol::Http1))),
        }
    }
}

/// Reads the rest of a response, and closes the connection.
async fn finish(head: Head, mut connection: Connection) {
    let _ = head.skip_body(&mut connection).await;
    close(connection).await;
}
