//! The public query types, and the handling of received queries.

use crate::prelude::*;
use crate::serf::{Clock, Delivery, Event, KeyOperation, KeyQuery, QueryOrigin, Serf};
use crate::swim::{Address, LoggedName, Name, Severity, Topic};
use crate::wire::serf::{self, FLAG_ACK, FLAG_NO_BROADCAST};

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

impl Serf {
    /// Receives a query: answers or reports it if it is new and for this node. Returns whether to forward it.
    pub(crate) fn receive_query(&mut self, from: &Address, query: &serf::Query<'_>, via: Delivery) -> bool {
        let &serf::Query { ltime, id, flags, .. } = query;
        let via = if flags & FLAG_NO_BROADCAST == 0 { via } else { Delivery::Direct };
        let Some(is_plausible) = self.admit(Clock::Query, ltime, id, via) else { return false };
        self.stats.queries += 1;
        self.query_names.count(query.name);
        let is_member = self.is_member_at(&Address::new(&query.addr, query.port), query.source_node);
        if self.is_recipient(query.filters, is_member) {
            self.handle_query(from, query, is_member);
        }
        is_plausible && flags & FLAG_NO_BROADCAST == 0
    }

    /// Handles a new query that is for this node. `is_member` is true if it names a member as its sender.
    fn handle_query(&mut self, from: &Address, query: &serf::Query<'_>, is_member: bool) {
        let &serf::Query { ltime, id, relay_factor, .. } = query;
        let (addr, name) = (Address::new(&query.addr, query.port), query.source_node.into());
        let is_sender = from.same_socket(&addr);
        let origin = QueryOrigin { ltime, id, addr, is_sender, is_member, name, relay_factor };
        if query.flags & FLAG_ACK != 0 {
            // Acks to other addresses are limited in `may_send`. They must not use up the quota for members.
            if is_member && !self.acks.take(self.now) {
                self.stats.dropped_answers += 1;
            } else {
                self.send_answer(&origin, FLAG_ACK, &[]);
            }
        }
        let internal = query.name.strip_prefix(INTERNAL_PREFIX.as_bytes());
        if internal == Some(b"ping") {
            // The ack is the whole answer.
            return;
        }
        let timeout = Duration::from_nanos(query.timeout.try_into().unwrap_or(0));
        let payload = query.payload.as_deref().unwrap_or_default();
        let key = self.received_queries.insert(self.now, origin, timeout);
        let Some(name) = internal else {
            let (name, source) = (query.name.into(), query.source_node.into());
            let event = QueryEvent { key, ltime, name, payload: payload.into(), source, timeout };
            return self.outbox.push(Event::Query(event));
        };
        if let Some(operation) = KeyOperation::from_name(name) {
            self.key_queries.push(KeyQuery { query: key, operation, payload: payload.to_vec().into() });
        } else if name == b"conflict" {
            self.answer_conflict_query(key, payload);
        } else {
            let name = LoggedName(name);
            self.notice(Severity::Warn, Topic::Serf, format_args!("unhandled internal query '{name}'"));
        }
    }
}
