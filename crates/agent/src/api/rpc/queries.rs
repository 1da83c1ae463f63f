//! Queries of clients: those that a client sends, and those that it receives and may answer.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serfdom::{Query, QueryEvent, QueryOutcome, QueryReply, QueryResponses, Serf};
use serfdom_client::message::{QueryRecord, QueryRequest};
use serfdom_client::{Pairs, Text, record};

use crate::api::rpc::service::{error_text, utf8_pairs};
use crate::api::rpc::session::Client;
use crate::support::text::{logged_name, logged_payload};

/// Maximum number of received queries that a client may still answer. At the limit the oldest one is dropped.
const RECEIVED_MAX: usize = 1024;
/// The only internal query that clients may send. Nodes acknowledge it, and report no event.
pub(crate) const PING: &[u8] = b"_serf_ping";

/// Sends a query and logs it.
pub(crate) async fn send(serf: &Serf, query: Query) -> Result<QueryResponses, serfdom::Error> {
    let (name, payload) = (logged_name(query.name.as_bytes()), logged_payload(&query.payload));
    log::debug!(target: "agent", "Requesting query send: {name}. Payload: {payload}");
    let sent = serf.query(query).await;
    sent.inspect_err(|error| log::warn!(target: "agent", "failed to start user query: {error}"))
}

/// Converts a client's request. The query ends when all nodes have answered, or at its timeout.
pub(crate) fn from_request(request: QueryRequest) -> Result<Query, String> {
    let (name, payload) = (request.name.as_bytes(), request.payload.unwrap_or_default());
    if name.starts_with(b"_serf_") && !(name == PING && payload.is_empty()) {
        return Err("Queries cannot contain the '_serf_' prefix".into());
    }
    // With a negative timeout the query expires at once. Zero would select the default timeout.
    let timeout = Duration::from_nanos(u64::try_from(request.timeout).unwrap_or(1));
    let mut query = Query::new(name).with_payload(payload).with_timeout(timeout);
    (query.ack, query.relay_factor) = (request.request_ack, request.relay_factor);
    // A filter that this agent cannot evaluate is sent too: HashiCorp's agents may answer it. The node logs it.
    with_filters(query, request.filter_nodes.as_deref(), request.filter_tags)
}

/// Checks that agents of this program can evaluate the filters of a query. The error is the text for the operator.
pub fn check_query_filters(request: &QueryRequest) -> Result<(), String> {
    let query = with_filters(Query::default(), request.filter_nodes.as_deref(), request.filter_tags.clone())?;
    query.check_filters().map_err(|error| error.to_string())
}

fn with_filters(query: Query, nodes: Option<&[Text]>, tags: Option<Pairs<Text>>) -> Result<Query, String> {
    let mut query = query.to_nodes(nodes.into_iter().flatten().map(Text::as_bytes));
    query.tags = utf8_pairs(tags).ok_or("Failed to format filters: invalid UTF-8")?;
    Ok(query)
}

/// Streams the replies to a query to the client, and a `done` record at the end. If the node shuts down,
/// there is no `done` record, because the connection ends too.
pub(super) async fn stream_replies(seq: u64, mut replies: QueryResponses, client: &Client) -> io::Result<()> {
    while let Some(reply) = replies.next().await {
        let (kind, from, payload) = match reply {
            QueryReply::Ack { from } => ("ack", from, Vec::new()),
            QueryReply::Response { from, payload } => ("response", from, payload),
            _ => continue,
        };
        let payload = Some(payload).filter(|payload| !payload.is_empty());
        let reply = QueryRecord { kind: kind.into(), from: from.as_bytes().into(), payload };
        client.write(&record(seq, &reply)).await?;
    }
    if replies.end() == Some(QueryOutcome::Closed) {
        return Ok(());
    }
    client.write(&record(seq, &QueryRecord { kind: "done".into(), ..QueryRecord::default() })).await
}

/// The queries that a client has received on any of its streams and may still answer, by ID.
#[derive(Debug, Default)]
pub(crate) struct ReceivedQueries(Mutex<BTreeMap<u64, QueryEvent>>);

impl ReceivedQueries {
    /// Adds a query and returns its ID, from 1. Removes expired queries, and the oldest at the limit.
    pub(crate) fn add(&self, query: &QueryEvent) -> u64 {
        let (mut queries, now) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        // Only this method removes queries, and it adds one afterwards. So the last ID is always in the table.
        let id = queries.last_key_value().map_or(1, |(last, _)| last + 1);
        queries.retain(|_, query| now <= query.deadline);
        if queries.len() >= RECEIVED_MAX {
            queries.pop_first();
        }
        queries.insert(id, query.clone());
        id
    }

    /// Responds to a query. Returns the error text for the client, which is empty on success.
    pub(crate) async fn respond(&self, id: u64, payload: Option<Vec<u8>>) -> String {
        let query = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&id).cloned();
        let Some(query) = query.filter(|query| Instant::now() <= query.deadline) else {
            return "No pending queries matching ID".into();
        };
        // HashiCorp's agent uses this text for every query, and clients may compare it.
        let sent = query.respond(payload.unwrap_or_default()).await;
        error_text(sent.map_err(|error| format!("failed to respond to key query: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use serfdom::Event;

    use super::*;

    #[tokio::test]
    async fn received_query_can_be_answered_until_it_expires_or_is_displaced() {
        const UNKNOWN: &str = "No pending queries matching ID";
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
        assert_eq!((received.add(&query), received.add(&expired)), (1, 2));
        assert_eq!(received.respond(2, None).await, UNKNOWN);
        assert_eq!(received.respond(1, None).await, "");
        for id in 3..RECEIVED_MAX as u64 + 2 {
            assert_eq!(received.add(&query), id);
        }
        assert_ne!(received.respond(1, None).await, UNKNOWN, "the expired query has made room");
        received.add(&query);
        assert_eq!(received.respond(1, None).await, UNKNOWN, "the oldest has made room");
    }

    #[test]
    fn ping_without_payload_is_the_only_internal_query_clients_may_send() {
        let convert = |name: &str, payload: &[u8]| {
            from_request(QueryRequest {
                name: name.into(),
                payload: Some(payload.to_vec()),
                ..QueryRequest::default()
            })
        };
        assert_eq!(convert("_serf_ping", b"").unwrap().name, "_serf_ping");
        assert_eq!(convert("serf_ping", b"x").unwrap().payload, b"x");
        for (name, payload) in
            [("_serf_ping", &b"x"[..]), ("_serf_", b""), ("_serf_ping2", b""), ("_serf_conflict", b"")]
        {
            assert_eq!(convert(name, payload).unwrap_err(), "Queries cannot contain the '_serf_' prefix");
        }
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
        assert_eq!(from_request(odd).unwrap_err(), "Failed to format filters: invalid UTF-8");
    }
}
