//! Queries of clients: those that a client sends, and those that it receives and may answer.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serfdom::{Query, QueryEvent, QueryOutcome, QueryReply, QueryResponses};
use serfdom_client::message::{QueryRecord, QueryRequest};
use serfdom_client::{Text, record};

use super::client::Client;
use super::records::{payload_record, utf8_pairs};

/// Maximum number of received queries that a client may still answer. At the limit the oldest one is dropped.
const RECEIVED_MAX: usize = 1024;

/// The name or the expression of a tag filter is not UTF-8.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("Failed to format filters: invalid UTF-8")]
pub(super) struct InvalidFilter;

/// Converts a client's request.
pub(super) fn from_request(request: QueryRequest) -> Result<Query, InvalidFilter> {
    // With a negative timeout the query expires at once. Zero would select the default timeout.
    let timeout = Duration::from_nanos(u64::try_from(request.timeout).unwrap_or(1));

    let mut query = with_filters(Query::new(request.name.as_bytes()), &request)?.with_timeout(timeout);
    query.payload = request.payload.unwrap_or_default();
    query.ack = request.request_ack;
    query.relay_factor = request.relay_factor;
    Ok(query)
}

/// Checks that agents of this program can evaluate the filters of a query.
///
/// # Errors
///
/// A filter is not UTF-8, is not a valid expression, or exceeds a limit. The error is the text for the operator.
pub fn check_query_filters(request: &QueryRequest) -> Result<(), String> {
    let query = with_filters(Query::default(), request).map_err(|error| error.to_string())?;
    query.check_filters().map_err(|error| error.to_string())
}

fn with_filters(query: Query, request: &QueryRequest) -> Result<Query, InvalidFilter> {
    let mut query = query.to_nodes(request.filter_nodes.iter().flatten().map(Text::as_bytes));
    query.tags = utf8_pairs(request.filter_tags.as_ref()).ok_or(InvalidFilter)?;
    Ok(query)
}

/// Streams the replies to a query to the client, and a `done` record at the end. If the node shuts down,
/// there is no `done` record, because the connection ends too.
pub(super) async fn stream_replies(seq: u64, mut replies: QueryResponses, client: &Client) -> io::Result<()> {
    while let Some(reply) = replies.next().await {
        let reply = match reply {
            QueryReply::Ack { from } => {
                QueryRecord { kind: "ack".into(), from: from.as_bytes().into(), payload: None }
            }
            QueryReply::Response { from, payload } => QueryRecord {
                kind: "response".into(),
                from: from.as_bytes().into(),
                payload: payload_record(&payload),
            },
            _ => continue,
        };
        client.write(&record(seq, &reply)).await?;
    }

    if replies.end() == Some(QueryOutcome::Closed) {
        return Ok(());
    }
    let done = QueryRecord { kind: "done".into(), ..QueryRecord::default() };
    client.write(&record(seq, &done)).await
}

/// The queries that a client has received on any of its streams and may still answer, by ID.
#[derive(Debug, Default)]
pub(super) struct ReceivedQueries(Mutex<BTreeMap<u64, QueryEvent>>);

impl ReceivedQueries {
    /// Adds a query and returns its ID, from 1. Removes expired queries, and the oldest at the limit.
    pub(super) fn add(&self, query: &QueryEvent) -> u64 {
        let mut queries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Only this method removes queries, and it adds one afterwards. So the last ID is always in the table.
        let id = queries.iter().next_back().map_or(1, |(last, _)| last + 1);

        let now = Instant::now();
        queries.retain(|_, query| now <= query.deadline);
        if queries.len() >= RECEIVED_MAX {
            queries.pop_first();
        }

        queries.insert(id, query.clone());
        id
    }

    /// `None` if the query is unknown or has expired.
    pub(super) fn get(&self, id: u64) -> Option<QueryEvent> {
        let query = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&id).cloned();
        query.filter(|query| Instant::now() <= query.deadline)
    }
}

#[cfg(test)]
mod tests {
    use serfdom::{Event, Serf};

    use super::*;

    #[tokio::test]
    async fn received_query_can_be_answered_until_it_expires_or_is_displaced() {
        let bind = "127.0.0.1:0".parse().expect("an address");
        let config = serfdom::Config { bind, ..serfdom::Config::local("me") };
        let (serf, mut events) = Serf::start(config).await.expect("it starts");
        let _replies = serf.query(Query::new("x").with_timeout(Duration::from_secs(60))).await.expect("sent");
        let query = loop {
            if let Event::Query(query) = events.recv().await.expect("the node runs") {
                break query;
            }
        };
        let mut expired = query.clone();
        expired.deadline = Instant::now() - Duration::from_millis(1);
        let received = ReceivedQueries::default();
        let is_unknown = |id| received.get(id).is_none();
        assert_eq!((received.add(&query), received.add(&expired)), (1, 2));
        assert!(is_unknown(2));
        received.get(1).expect("known").respond(Vec::new()).await.expect("it is sent");
        for id in 3..RECEIVED_MAX as u64 + 2 {
            assert_eq!(received.add(&query), id);
        }
        assert!(!is_unknown(1), "the expired query has made room");
        received.add(&query);
        assert!(is_unknown(1), "the oldest has made room");
    }

    #[test]
    fn request_is_converted_with_its_filters_and_timeout() {
        let request = QueryRequest {
            filter_nodes: Some(vec!["a".into(), b"\xff"[..].into()]),
            filter_tags: Some([("role", "^web$")].into_iter().collect()),
            request_ack: true,
            relay_factor: 3,
            timeout: 1_500_000_000,
            name: "load".into(),
            payload: None,
        };
        let expected = Query::new("load")
            .to_nodes([&b"a"[..], b"\xff"])
            .to_tag("role", "^web$")
            .with_acks()
            .with_relays(3)
            .with_timeout(Duration::from_millis(1500));
        assert_eq!(from_request(request.clone()), Ok(expected));
        for (nanos, timeout) in [(0, 0), (-1, 1), (i64::MIN, 1), (i64::MAX, i64::MAX as u64)] {
            let made = from_request(QueryRequest { timeout: nanos, ..request.clone() }).unwrap();
            assert_eq!(made.timeout, Some(Duration::from_nanos(timeout)));
        }
        let odd =
            QueryRequest { filter_tags: Some([("role", &b"\xff"[..])].into_iter().collect()), ..request };
        assert_eq!(from_request(odd), Err(InvalidFilter));
    }
}
