//! Queries of clients: those that a client sends, and those that it receives and may answer.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serfdom::{Query, QueryEvent, QueryOutcome, QueryReply, QueryResponses, Serf};
use serfdom_client::message::{QueryRecord, QueryRequest};
use serfdom_client::{Text, record};

use crate::rpc::session::{Writer, write};
use crate::text::{logged_name, logged_payload};

/// Maximum number of pending queries per client. Each is a task, and tools need far fewer. At the limit a new
/// query is rejected, because the same client owns all others.
pub(crate) const PENDING_MAX: usize = 256;
/// Maximum number of received queries that a client may still answer. At the limit the oldest one is dropped.
const RECEIVED_MAX: usize = 1024;

/// Name prefix of queries that nodes use internally.
const INTERNAL: &[u8] = b"_serf_";
/// The only internal query that clients may send. Nodes acknowledge it, and report no event.
pub(crate) const PING: &[u8] = b"_serf_ping";

/// Sends a query and logs it.
pub(crate) async fn send(serf: &Serf, query: Query) -> Result<QueryResponses, serfdom::Error> {
    log::debug!(
        target: "agent",
        "Requesting query send: {}. Payload: {}",
        logged_name(query.name.as_bytes()),
        logged_payload(&query.payload)
    );
    let sent = serf.query(query).await;
    sent.inspect_err(|error| log::warn!(target: "agent", "failed to start user query: {error}"))
}

/// Converts a client's request. The query ends when all nodes have answered, or at its timeout. The error is
/// the text for the client.
pub(crate) fn from_request(request: QueryRequest) -> Result<Query, String> {
    let QueryRequest { filter_nodes, filter_tags, request_ack, relay_factor, timeout, name, payload } =
        request;
    let payload = payload.unwrap_or_default();
    let is_ping = name.as_bytes() == PING && payload.is_empty();
    if name.as_bytes().starts_with(INTERNAL) && !is_ping {
        return Err("Queries cannot contain the '_serf_' prefix".into());
    }
    let text = |bytes: &Text| {
        String::from_utf8(bytes.as_bytes().to_vec()).map_err(|_| "Failed to format filters: invalid UTF-8")
    };
    let mut tags = BTreeMap::new();
    for (tag, expression) in filter_tags.iter().flatten() {
        tags.insert(text(tag)?, text(expression)?);
    }
    let nodes = filter_nodes.unwrap_or_default();
    // With a negative timeout the query expires at once. Zero would select the default timeout.
    let timeout = Duration::from_nanos(u64::try_from(timeout).unwrap_or(1));
    let mut query = Query::new(name.as_bytes()).with_payload(payload).with_timeout(timeout);
    (query.tags, query.ack, query.relay_factor) = (tags, request_ack, relay_factor);
    Ok(query.to_nodes(nodes.iter().map(Text::as_bytes)))
}

/// Streams the replies to a query to the client, and a `done` record at the end. If the node shuts down,
/// there is no `done` record, because the connection ends too.
pub(crate) async fn stream_replies(seq: u64, mut replies: QueryResponses, writer: &Writer) -> io::Result<()> {
    while let Some(reply) = replies.next().await {
        let (kind, from, payload) = match reply {
            QueryReply::Ack { from } => ("ack", from, Vec::new()),
            QueryReply::Response { from, payload } => ("response", from, payload),
            _ => continue,
        };
        let payload = Some(payload).filter(|payload| !payload.is_empty());
        let reply = QueryRecord { kind: kind.into(), from: from.as_bytes().into(), payload };
        write(writer, &record(seq, &reply)[..]).await?;
    }
    if replies.end() == Some(QueryOutcome::Closed) {
        return Ok(());
    }
    let done = QueryRecord { kind: "done".into(), ..QueryRecord::default() };
    write(writer, &record(seq, &done)[..]).await
}

/// The queries that a client has received on any of its streams and may still answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceivedQueries(Arc<Mutex<QueryTable>>);

#[derive(Debug, Default)]
struct QueryTable {
    by_id: BTreeMap<u64, QueryEvent>,
    last_id: u64,
}

impl ReceivedQueries {
    /// Adds a query and returns its ID, from 1. Removes expired queries, and the oldest at the limit.
    pub(crate) fn add(&self, query: &QueryEvent) -> u64 {
        let mut table = self.table();
        let now = Instant::now();
        table.by_id.retain(|_, query| now <= query.deadline);
        if table.by_id.len() >= RECEIVED_MAX {
            table.by_id.pop_first();
        }
        table.last_id += 1;
        let id = table.last_id;
        table.by_id.insert(id, query.clone());
        id
    }

    /// Responds to a query. Returns the error text for the client, which is empty on success.
    pub(crate) async fn respond(&self, id: u64, payload: Option<Vec<u8>>) -> String {
        let query = self.table().by_id.get(&id).filter(|query| Instant::now() <= query.deadline).cloned();
        let Some(query) = query else { return "No pending queries matching ID".into() };
        match query.respond(payload.unwrap_or_default()).await {
            Ok(()) => String::new(),
            // HashiCorp's agent uses this text for every query, and clients may compare it.
            Err(error) => format!("failed to respond to key query: {error}"),
        }
    }

    /// Every change under this lock is complete, so a panic elsewhere does not matter.
    fn table(&self) -> MutexGuard<'_, QueryTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
