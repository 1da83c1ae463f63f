//! Sends a query. If the names of its recipients do not fit into one query, it sends one for each part of them.

use std::collections::VecDeque;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_client::message::QueryRequest;
use serfdom_client::remote::Refusal;
use serfdom_client::{Client, Error, QueryReply, QueryResponses, Text};

use crate::command::Result;

/// The default of `query_size_limit`, in bytes.
const QUERY_SIZE: usize = 1024;
/// The bytes of a query besides its name, payload and filters: keys, numbers, and the name and address of its origin.
const QUERY_OVERHEAD: usize = 200;
/// The bytes around the name of a node, and around a tag filter.
const NAME_OVERHEAD: usize = 3;
const TAG_OVERHEAD: usize = 20;
/// An agent accepts this many pending queries from one client.
const PARTS_MAX: usize = 256;

type Reply = Result<QueryReply, Error>;

/// Why a query has not been sent to all of its nodes.
#[derive(Debug, thiserror::Error)]
pub(super) enum DispatchError {
    #[error("the {0} node names do not fit into {PARTS_MAX} queries; shorten the payload, or use -tag")]
    TooManyNames(usize),
    #[error(transparent)]
    NotSent(#[from] Error),
    #[error("{error}; it was sent to the first {reached} of {total} nodes")]
    PartlySent { error: Error, reached: usize, total: usize },
}

/// The replies to all parts of a query, in the order of arrival.
#[derive(Default)]
pub(super) struct Replies {
    parts: FuturesUnordered<BoxFuture<'static, (Option<Reply>, QueryResponses)>>,
    /// The number of replies that were dropped, in the parts that have ended.
    pub(super) lost: u64,
}

impl Replies {
    fn add(&mut self, mut part: QueryResponses) {
        self.parts.push(async move { (part.next().await, part) }.boxed());
    }

    /// `None` when all parts have ended.
    pub(super) async fn next(&mut self) -> Option<Reply> {
        loop {
            let (reply, part) = self.parts.next().await?;
            if reply.is_some() {
                self.add(part);
                return reply;
            }
            self.lost += part.lost();
        }
    }
}

/// Sends a query to these nodes, or else to all that pass its filters. An empty list sends nothing.
pub(super) async fn dispatch(
    agent: &Client,
    query: &QueryRequest,
    nodes: Option<&[Text]>,
) -> Result<Replies, DispatchError> {
    let mut replies = Replies::default();
    let Some(nodes) = nodes else {
        replies.add(agent.query(query.clone()).await?);
        return Ok(replies);
    };

    let mut unsent = VecDeque::from(split(query, nodes));
    if unsent.len() > PARTS_MAX {
        return Err(DispatchError::TooManyNames(nodes.len()));
    }

    let mut reached = 0;
    while let Some(part) = unsent.pop_front() {
        match agent.query(QueryRequest { filter_nodes: Some(part.to_vec()), ..query.clone() }).await {
            Ok(responses) => {
                replies.add(responses);
                reached += part.len();
            }
            // The agent has a lower limit, or a long name.
            Err(error) if part.len() > 1 && Refusal::of_error(&error) == Some(Refusal::TooLong) => {
                let (first, second) = part.split_at(part.len() / 2);
                unsent.push_front(second);
                unsent.push_front(first);
            }
            Err(error) if reached == 0 => return Err(DispatchError::NotSent(error)),
            Err(error) => {
                return Err(DispatchError::PartlySent { error, reached, total: nodes.len() });
            }
        }
    }
    Ok(replies)
}

/// Splits the names into parts that fit into a query. No part is empty, which would select all nodes.
fn split<'a>(query: &QueryRequest, nodes: &'a [Text]) -> Vec<&'a [Text]> {
    let mut used = QUERY_OVERHEAD + query.name.as_bytes().len() + query.payload.as_ref().map_or(0, Vec::len);
    for (tag, expression) in query.filter_tags.iter().flatten() {
        used += TAG_OVERHEAD + tag.as_bytes().len() + expression.as_bytes().len();
    }
    let room = QUERY_SIZE.saturating_sub(used);

    let mut parts = Vec::new();
    let mut rest = nodes;
    while !rest.is_empty() {
        let mut size = 0;
        let fitting = rest.iter().take_while(|name| {
            size += NAME_OVERHEAD + name.as_bytes().len();
            size <= room
        });
        let (part, others) = rest.split_at(fitting.count().max(1));
        parts.push(part);
        rest = others;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_in_one_part_and_no_part_is_empty() {
        let names: Vec<Text> = (0..1000).map(|number| format!("web-{number:04}").into()).collect();
        let query = |size| QueryRequest { payload: Some(vec![0; size]), ..QueryRequest::default() };

        for (payload, count) in [(0, 14), (2000, 1000)] {
            let parts = split(&query(payload), &names);
            assert_eq!((parts.len(), parts.concat()), (count, names.clone()));
        }
        assert!(split(&query(0), &[]).is_empty());
    }
}
