//! The acks and responses to a query that this node has sent.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use futures_core::Stream;
use serfdom_proto::serf::{Command, Outcome, Query, QueryOutcome, QueryReply};
use serfdom_proto::swim::{CommandId, Name};

use crate::clock::Clock;
use crate::driver::requests::{Closed, RequestSender, new_command_id};
use crate::identity::Identity;
use crate::node::error::Error;
use crate::node::serf::handler::SerfHandler;
use crate::node::serf::running_queries::QueryPart;
use crate::node::serf::types::convert_reply;
use crate::node::subscription::{self, Events, Overflow};

/// The acks and responses to a query, in the order of arrival, at most one of each from every member.
/// Returned by [`Serf::query`](crate::Serf::query). Dropping it ends the query. It is also a [`Stream`].
///
/// ```
/// use serfdom::{Error, Query, QueryReply, Serf};
///
/// async fn print_loads(serf: &Serf) -> Result<(), Error> {
///     let mut replies = serf.query(Query::new("load").to_tag("role", "^web").with_acks()).await?;
///     while let Some(reply) = replies.next().await {
///         match reply {
///             QueryReply::Ack { from } => println!("{from} has received the query"),
///             QueryReply::Response { from, payload } => println!("{from}: {}", payload.escape_ascii()),
///             _ => {}
///         }
///     }
///     Ok(())
/// }
/// ```
#[derive(derive_more::Debug)]
pub struct QueryResponses<I = Name> {
    results: Events<QueryPart>,
    #[debug(skip)]
    running: Option<QueryGuard>,
    ltime: u64,
    deadline: Instant,
    present: usize,
    end: Option<QueryOutcome>,
    convert: fn(QueryReply) -> Option<QueryReply<I>>,
}

/// Ends a query when it is dropped.
struct QueryGuard {
    id: CommandId,
    requests: RequestSender<SerfHandler>,
}

impl Drop for QueryGuard {
    fn drop(&mut self) {
        let _ = self.requests.send(Command::CloseQuery { id: self.id });
    }
}

impl<I: Identity> QueryResponses<I> {
    pub(super) async fn start(
        requests: &RequestSender<SerfHandler>,
        query: Query,
        clock: Clock,
    ) -> Result<Self, Error> {
        let id = new_command_id();
        // Created first, so that the query also ends if the caller drops this future.
        let guard = QueryGuard { id, requests: requests.clone() };

        // The capacity of the queue depends on the number of members, so the handler sets it.
        let (queue, results) = subscription::queue(0, Overflow::unreported());
        requests.run(move |handler, node| {
            let members = node.gossip().members().present();
            handler.queries().insert(id, queue, members);
        })?;

        let outcome = requests.execute_with_id(id, Command::Query { id, query }).await?;
        let Outcome::QueryStarted { ltime, timeout, present } = outcome else { return Err(Closed.into()) };

        Ok(Self {
            results,
            running: Some(guard),
            ltime,
            deadline: clock.deadline(timeout),
            present,
            end: None,
            convert: convert_reply,
        })
    }
}

impl<I> QueryResponses<I> {
    /// The next ack or response. None when all members have answered or the timeout has expired. This method
    /// is cancel safe.
    pub async fn next(&mut self) -> Option<QueryReply<I>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Why the query ended. None until [`QueryResponses::next`] has returned None, or if the node has shut
    /// down.
    pub fn end(&self) -> Option<QueryOutcome> {
        self.end
    }

    /// The Lamport time of the query.
    pub fn ltime(&self) -> u64 {
        self.ltime
    }

    /// When the query ends, on the [runtime's clock](crate::runtime::Runtime::now). Later responses are dropped.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Number of members when the query began, including this node. An unfiltered query can expect this many
    /// responses.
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
                Some(QueryPart::End(outcome)) => {
                    self.end = Some(outcome);
                    self.running = None;
                }
                None => break,
            }
        }
        Poll::Ready(None)
    }
}
