//! A query that this node has received, and the response to it.

use std::sync::Arc;
use std::time::Instant;

use serfdom_proto::serf::{self, Command, QueryKey};
use serfdom_proto::swim::Name;

use crate::clock::Clock;
use crate::node::commands::Commands;
use crate::node::error::Error;

/// A query from a member of the cluster that this node may answer. Two events are equal if they are the same
/// query.
///
/// ```
/// use serfdom::{Event, Events};
///
/// async fn answer_load_queries(mut events: Events) {
///     while let Some(event) = events.recv().await {
///         if let Event::Query(query) = event
///             && query.name.as_bytes() == b"load"
///             && let Err(error) = query.respond("0.7").await
///         {
///             eprintln!("{} gets no response: {error}", query.source);
///         }
///     }
/// }
/// ```
#[derive(Clone, derive_more::Debug, derive_more::Display, derive_more::PartialEq)]
#[display("query: {name}")]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct QueryEvent<I = Name> {
    /// The Lamport time of the query.
    pub ltime: u64,
    /// The name of the query.
    pub name: Name,
    /// The payload. Empty if none was sent.
    #[cfg_attr(feature = "serde", serde(serialize_with = "serialize_bytes"))]
    pub payload: Arc<[u8]>,
    /// Name of the node that sent the query. Empty if its Serf version does not send the name. With a custom
    /// `I` that rejects the empty name, such queries are dropped.
    pub source: I,
    /// When the query ends, on the [runtime's clock](crate::runtime::Runtime::now). Later responses are rejected.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[partial_eq(skip)]
    pub deadline: Instant,
    #[cfg_attr(feature = "serde", serde(skip))]
    key: QueryKey,
    #[cfg_attr(feature = "serde", serde(skip))]
    #[debug(skip)]
    #[partial_eq(skip)]
    node: Commands,
}

impl QueryEvent {
    pub(super) fn new(event: serf::QueryEvent, node: Commands, clock: &Clock) -> Self {
        let serf::QueryEvent { key, ltime, name, payload, source, timeout, .. } = event;
        Self { ltime, name, payload, source, deadline: clock.deadline(timeout), key, node }
    }

    /// The same query, with its source in the program's type.
    pub(super) fn with_source<I>(&self, source: I) -> QueryEvent<I> {
        let Self { ltime, name, payload, deadline, key, node, .. } = self.clone();
        QueryEvent { ltime, name, payload, source, deadline, key, node }
    }
}

impl<I> QueryEvent<I> {
    /// Sends a response. Each node can respond once, so only the first subscriber's response counts. Returns
    /// once the response has been sent, but it may be lost on the way.
    ///
    /// # Errors
    /// Nothing was sent: the response is longer than `query_response_size_limit`, this node has already
    /// responded, or the deadline has passed. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn respond(&self, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let key = self.key;
        let payload = payload.into();
        self.node.execute(|id| Command::Respond { id, key, payload }).await?;
        Ok(())
    }
}

#[cfg(feature = "serde")]
fn serialize_bytes<S: serde::Serializer>(bytes: &Arc<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}
