//! Queries: the responses to an outgoing one, and answering an incoming one.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures_core::Stream;
use serfdom_proto::serf::{Command, Outcome, QueryKey};
use serfdom_proto::swim::CommandId;

use crate::node::serf::types;
use crate::node::subscription;
use crate::{
    Closed, Error, Events, Identity, Name, NodeService, Query, QueryOutcome, QueryReply, RequestSender,
};

/// A result of a running query.
pub(crate) enum QueryPart {
    Reply(QueryReply),
    End(QueryOutcome),
}

/// The acks and responses to a query, in the order of arrival, at most one of each from every member.
/// Returned by [`crate::Serf::query`]. Dropping it ends the query. It is also a [`Stream`].
#[derive(derive_more::Debug)]
pub struct QueryResponses<I = Name> {
    results: Events<QueryPart>,
    #[debug(skip)]
    running: Option<RunningQuery>,
    ltime: u64,
    deadline: Instant,
    present: usize,
    end: Option<QueryOutcome>,
    convert: fn(QueryReply) -> Option<QueryReply<I>>,
}

/// Dropping this ends a query.
struct RunningQuery {
    id: CommandId,
    node: RequestSender<NodeService>,
}

impl Drop for RunningQuery {
    fn drop(&mut self) {
        let _ = self.node.send_command(Command::CloseQuery { id: self.id });
    }
}

impl<I: Identity> QueryResponses<I> {
    pub(crate) async fn start(node: RequestSender<NodeService>, query: Query) -> Result<Self, Error> {
        let (mut sender, results) = subscription::queue(0, |_| false, |_| None);
        let mut running = None;
        let start = |id| {
            running = Some(RunningQuery { id, node: node.clone() });
            // If the node has stopped, the command fails too.
            let _ = node.request(move |driver, node| {
                // An ack and a response from each member, including 64 that join during the query, and the end.
                sender.capacity = 2 * (node.gossip().members().present() + 64) + 1;
                driver.service.queries.insert(id, sender);
            });
            Command::Query { id, query }
        };
        let outcome = node.command(start).await?;
        let Outcome::QueryStarted { ltime, timeout, present } = outcome else { return Err(Closed.into()) };
        let deadline = deadline_after(timeout);
        Ok(Self { results, running, ltime, deadline, present, end: None, convert: types::convert_reply })
    }
}

impl<I> QueryResponses<I> {
    /// The next ack or response. None when all members have answered or the timeout has expired. Cancel safe.
    pub async fn next(&mut self) -> Option<QueryReply<I>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Why the query ended. None until [`QueryResponses::next`] has returned None, or if the node has shut down.
    pub fn end(&self) -> Option<QueryOutcome> {
        self.end
    }

    /// The Lamport time of the query.
    pub fn ltime(&self) -> u64 {
        self.ltime
    }

    /// When the query ends. Later responses are dropped.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Number of members when the query began, including this node. An unfiltered query can expect this many responses.
    pub fn present(&self) -> usize {
        self.present
    }
}

impl<I> Stream for QueryResponses<I> {
    type Item = QueryReply<I>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<QueryReply<I>>> {
        while self.end.is_none() {
            match ready!(Pin::new(&mut self.results).poll_next(cx)) {
                Some(QueryPart::Reply(reply)) => {
                    if let Some(reply) = (self.convert)(reply) {
                        return Poll::Ready(Some(reply));
                    }
                }
                Some(QueryPart::End(outcome)) => (self.end, self.running) = (Some(outcome), None),
                None => break,
            }
        }
        Poll::Ready(None)
    }
}

/// A query from a member of the cluster that this node may answer. Two events are equal if they are the same query.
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
    /// When the query ends. Later responses are rejected.
    #[cfg_attr(feature = "serde", serde(skip))]
    #[partial_eq(skip)]
    pub deadline: Instant,
    #[cfg_attr(feature = "serde", serde(skip))]
    key: QueryKey,
    #[cfg_attr(feature = "serde", serde(skip))]
    #[debug(skip)]
    #[partial_eq(skip)]
    node: RequestSender<NodeService>,
}

impl QueryEvent {
    pub(crate) fn new(event: serfdom_proto::serf::QueryEvent, node: RequestSender<NodeService>) -> Self {
        let serfdom_proto::serf::QueryEvent { key, ltime, name, payload, source, timeout, .. } = event;
        Self { ltime, name, payload, source, deadline: deadline_after(timeout), key, node }
    }

    /// The event with a name in the program's type.
    pub(crate) fn with_source<I>(&self, source: I) -> QueryEvent<I> {
        let Self { ltime, name, payload, deadline, key, node, .. } = self.clone();
        QueryEvent { ltime, name, payload, source, deadline, key, node }
    }
}

impl<I> QueryEvent<I> {
    /// Sends a response. Each node can respond once, so only the first subscriber's response counts. Returns
    /// once the response has been sent, but it may be lost on the way.
    ///
    /// # Errors
    /// Nothing was sent: the response is longer than `query_response_size_limit`, this node
    /// has already responded, or the deadline has passed. Or the node has shut down.
    pub async fn respond(&self, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        let (key, payload) = (self.key, payload.into());
        self.node.command(|id| Command::Respond { id, key, payload }).await.map(drop)
    }
}

#[cfg(feature = "serde")]
fn serialize_bytes<S: serde::Serializer>(bytes: &Arc<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// A peer can send any timeout. One beyond the range of the clock is replaced by about 136 years.
fn deadline_after(timeout: Duration) -> Instant {
    const NEVER: Duration = Duration::from_secs(u32::MAX as u64);
    let now = Instant::now();
    now.checked_add(timeout).or_else(|| now.checked_add(NEVER)).unwrap_or(now)
}
