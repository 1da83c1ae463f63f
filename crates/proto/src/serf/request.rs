//! A request to one member, as its recipient sees it, and the errors of both sides.

use alloc::string::String;
use alloc::sync::Arc;
use core::time::Duration;

use crate::serf::trust::{Role, TrustError};
use crate::swim::{Escaped, ExchangeError, LoggedName, Name};

/// Most bytes in the body of a request or a response.
pub const BODY_MAX: usize = 1 << 20;

/// A request that a member has sent to this node alone.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Request {
    /// Identifies the request in [`Command::Reply`](crate::serf::Command::Reply).
    pub key: RequestKey,
    /// The name of the sender.
    pub from: Name,
    /// The body. It may be empty.
    pub body: Arc<[u8]>,
    /// How long the sender waits for the response, at most 10 minutes.
    pub timeout: Duration,
    /// The role of the sender, if this node has a credential and has verified the request.
    pub role: Option<Role>,
}

/// Identifies a received [`Request`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestKey(pub(crate) u64);

/// Why a request has no response, or a response was not sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The body has this many bytes, more than [`BODY_MAX`]. Nothing was sent.
    #[error("a body of {0} bytes is too long: the limit is {BODY_MAX} bytes")]
    TooLong(usize),
    /// No live member has this name. If the member has failed or left after the request, it may have received it.
    #[error("'{}' is not a live member", LoggedName(.0.as_bytes()))]
    NoMember(Name),
    /// The member runs HashiCorp's Serf or early Serfdom 0.1.0. Nothing was sent.
    #[error("member '{}' does not accept requests: it runs another program or an early version of Serfdom", LoggedName(.0.as_bytes()))]
    Unsupported(Name),
    /// 4,096 requests of this node wait for a response, or 128 MiB wait to be sent. Nothing was sent.
    #[error("too many requests are pending: retry later")]
    TooManyRequests,
    /// The stream has failed. The member may have received the request.
    #[error("the request was not delivered: {0}")]
    Stream(ExchangeError),
    /// The member has rejected the request, with this reason. It is cut after 512 bytes.
    #[error("the member has rejected the request: {}", Escaped(.0))]
    Rejected(String),
    /// No response has arrived in time. The member may have received the request.
    #[error("the member has not responded in time")]
    Timeout,
    /// The request has been answered already, or has timed out. The response was not sent.
    #[error("the request has already been answered, or has timed out")]
    Closed,
    /// This node enforces roles, and cannot verify the member. Nothing was sent.
    #[error("the member '{}' is not verified: {}", LoggedName(.0.as_bytes()), .1)]
    Unverified(Name, TrustError),
}
