//! Why an attempt has failed.

use std::io;
use std::io::ErrorKind::ConnectionRefused;
use std::time::Duration;

use hyper::StatusCode;
use serfdom_discovery::check::Outcome;
use serfdom_discovery::service::CheckStatus;
use serfdom_discovery::service::suspicion::Symptom;
use serfdom_support::shell;
use serfdom_support::text::os_error;

/// The text is the output of the check.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AttemptError {
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error("cannot connect to {address}: {}", os_error(.source))]
    Connect { address: String, source: io::Error },
    #[error("cannot reach {address} over UDP: {}", os_error(.source))]
    Udp { address: String, source: io::Error },
    /// The text names the setting to correct.
    #[error("{0}")]
    TlsSetup(String),
    #[error("TLS with {address} failed: {problem}")]
    Handshake { address: String, problem: String },

    #[error("no valid HTTP response: {0}")]
    Http(String),
    #[error("the target of a redirect is longer than {} KiB", .max >> 10)]
    LongRedirect { max: usize },
    #[error("the target of a redirect is not a valid URL: {0}")]
    InvalidRedirect(String),
    #[error("the server has sent {0} redirects in a row; end the loop, or set the final URL")]
    RedirectLoop(usize),

    #[error("no valid HTTP/2 response from {address}: {cause}")]
    Http2 { address: String, cause: String },
    #[error("the connection cannot send a ping")]
    NoPing,
    #[error("the server name is invalid: {0}")]
    ServerName(hyper::http::Error),
    #[error("no gRPC response: HTTP status {0}")]
    NoGrpc(StatusCode),
    #[error("the gRPC response is larger than {} KiB", .max >> 10)]
    LargeGrpcResponse { max: usize },
    /// The status of the call, with the message of the server.
    #[error("{0}")]
    GrpcStatus(String),
    #[error("the gRPC response has no valid message")]
    NoGrpcMessage,
    #[error("the gRPC server reports {0}")]
    NotServing(&'static str),

    #[error(transparent)]
    Command(#[from] shell::CommandError),
}

impl From<AttemptError> for Outcome {
    fn from(error: AttemptError) -> Self {
        let mut outcome = Self::new(CheckStatus::Failing, error.to_string());
        outcome.evidence.symptom = match error {
            AttemptError::Timeout(_) => Symptom::Timeout,
            AttemptError::Connect { source, .. } if source.kind() == ConnectionRefused => Symptom::Refused,
            _ => Symptom::Errors,
        };
        outcome
    }
}
