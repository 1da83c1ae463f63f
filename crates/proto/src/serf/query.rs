//! Queries and their replies, as a driver sends and receives them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::Name;

/// Name prefix of internal queries. The receiving node answers them itself and reports no event.
pub const INTERNAL_PREFIX: &str = "_serf_";

/// A query to members of the cluster. [`Command::Query`](super::Command::Query) sends it.
///
/// ```
/// use core::time::Duration;
/// use serfdom_proto::serf::Query;
///
/// let query = Query::new("load")
///     .with_payload(*b"1m")
///     .to_tag("role", "^web")
///     .with_acks()
///     .with_timeout(Duration::from_secs(2));
/// assert_eq!(query.tags["role"], "^web");
/// assert!(query.check_filters().is_ok());
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[must_use]
#[non_exhaustive]
pub struct Query {
    /// Any bytes, also none. The receiving nodes answer names with [`INTERNAL_PREFIX`] themselves.
    pub name: Name,
    /// Payload of the query.
    pub payload: Vec<u8>,
    /// Names of the recipients. Empty: all nodes.
    pub nodes: Vec<Name>,
    /// Tag filters: each value is a regular expression that must match somewhere in the tag's value. A
    /// missing tag counts as empty. A node that cannot compile an expression does not answer.
    pub tags: BTreeMap<String, String>,
    /// Whether each recipient sends an ack, in addition to a possible response.
    pub ack: bool,
    /// Number of other members that also relay each response, in case the direct datagram is lost.
    pub relay_factor: u8,
    /// How long replies are accepted. None or zero: a default that grows with the size of the cluster.
    pub timeout: Option<Duration>,
    /// Whether the query runs until its timeout, even if all known recipients have answered.
    pub until_timeout: bool,
}

impl Query {
    /// Creates a query to all nodes, without payload or acks, with the default timeout.
    pub fn new(name: impl Into<Name>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Sets the payload.
    pub fn with_payload(self, payload: impl Into<Vec<u8>>) -> Self {
        Self { payload: payload.into(), ..self }
    }

    /// Restricts the query to these nodes, in addition to those added before.
    pub fn to_nodes<N: Into<Name>>(mut self, nodes: impl IntoIterator<Item = N>) -> Self {
        self.nodes.extend(nodes.into_iter().map(Into::into));
        self
    }

    /// Restricts the query to nodes whose tag matches, see [`Query::tags`].
    pub fn to_tag(mut self, tag: impl Into<String>, expression: impl Into<String>) -> Self {
        self.tags.insert(tag.into(), expression.into());
        self
    }

    /// Requests acks, see [`Query::ack`].
    pub fn with_acks(self) -> Self {
        Self { ack: true, ..self }
    }

    /// Sets [`Query::relay_factor`].
    pub fn with_relays(self, relay_factor: u8) -> Self {
        Self { relay_factor, ..self }
    }

    /// Sets [`Query::timeout`].
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Sets [`Query::until_timeout`].
    pub fn until_timeout(self) -> Self {
        Self { until_timeout: true, ..self }
    }
}

/// Identifies a received query in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryKey(pub(crate) u64);

/// A received query that is for this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryEvent {
    /// The key for [`crate::serf::Command::Respond`].
    pub key: QueryKey,
    /// Lamport time of the query.
    pub ltime: u64,
    /// Name of the query.
    pub name: Name,
    /// The payload. Empty if none was sent.
    pub payload: Arc<[u8]>,
    /// Name of the node that sent the query. Empty for old Serf versions that do not send it.
    pub source: Name,
    /// How long a response is accepted, from this event on.
    pub timeout: Duration,
}

/// A reply to a query of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueryReply<I = Name> {
    /// A recipient confirms that it received the query.
    Ack {
        /// The name of the recipient.
        from: I,
    },
    /// A recipient responded.
    Response {
        /// The name of the recipient.
        from: I,
        /// The response. Empty if the recipient sent no data.
        payload: Vec<u8>,
    },
}

impl<I> QueryReply<I> {
    /// The node that replied.
    pub fn sender(&self) -> &I {
        let (Self::Ack { from } | Self::Response { from, .. }) = self;
        from
    }
}

/// Why a query of this node ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueryOutcome {
    /// Every recipient that is still present has answered.
    Complete,
    /// The timeout expired.
    TimedOut,
    /// The caller closed the query, the node was shut down, or a new query exceeded the limit of running
    /// queries.
    Closed,
}

/// Why a response was not sent. The messages are those of HashiCorp's Serf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RespondError {
    /// The encoded response exceeds `query_response_size_limit`. Nothing was sent; a shorter one is still
    /// accepted.
    #[error("response exceeds limit of {0} bytes")]
    TooLong(usize),
    /// This node has already responded. Each node may respond once.
    #[error("response already sent")]
    AlreadySent,
    /// The query has timed out, or newer queries have displaced it. Nothing was sent.
    #[error("response is past the deadline")]
    PastDeadline,
}
