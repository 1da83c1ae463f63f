//! `/v1/queries`: sends a query, and responds with a document or an event stream.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use axum::Json;
use axum::http::header::{ACCEPT, HeaderMap};
use axum::response::{IntoResponse, sse};
use axum_extra::extract::Query;
use futures_util::stream::{BoxStream, FuturesUnordered};
use futures_util::{Stream, StreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serfdom::proto::serf::Pattern;
use serfdom::{QueryOutcome, QueryReply, QueryResponses};
use serfdom_agent_core::model::events::Payload;
use serfdom_agent_core::operations::events::SendQuery;
use serfdom_support::connection_limit::{ActiveRequest, Admission, Resource};
use utoipa::ToSchema;

use crate::connection::Context;
use crate::error::{ApiResult, bad_request, failed, try_later, unavailable};
use crate::events::{decode_payload, event_stream, non_empty, probed, server_sent};
use crate::parameters::NoParameters;
use crate::query_results::{HandlerResult, Watch, watch_recipients};

/// Maximum `timeout` of a query, in seconds. HTTP clients and proxies rarely wait longer for a response.
const QUERY_SECONDS_MAX: f64 = 300.0;
/// Maximum total size of the responses in one JSON document, in bytes. Enough for about 100,000 small responses.
const RESPONSES_SIZE_MAX: usize = 16 << 20;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct QueryRequest {
    /// The name of the query.
    #[schema(min_length = 1)]
    name: String,
    /// The payload as text. It cannot be combined with `payload_base64`.
    payload: Option<String>,
    /// The payload in padded standard base64, for arbitrary bytes.
    payload_base64: Option<String>,
    /// Names of the recipients. Default: all members.
    #[serde(default)]
    filter_nodes: Vec<String>,
    /// Recipients by tag. Each value is a regular expression that must match a part of the tag's value.
    #[serde(default)]
    filter_tags: BTreeMap<String, String>,
    /// Maximum time to wait for responses, in seconds. 0: the time depends on the size of the cluster.
    #[serde(default)]
    #[schema(minimum = 0, maximum = 300)]
    timeout: f64,
    /// Whether each recipient acknowledges the query, even if it does not respond.
    #[serde(default)]
    request_ack: bool,
    /// Number of members that relay a copy of each response, in case a datagram is lost.
    #[serde(default)]
    #[schema(maximum = 255)]
    relay_factor: u8,
    /// Whether to collect the exit code and the output of the handlers, from the first 256 recipients by name.
    #[serde(default)]
    results: bool,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueryResult {
    /// The name of the query.
    name: String,
    /// The Lamport time of the query.
    ltime: u64,
    /// Number of members when the query was sent.
    present: usize,
    /// Names of the members that acknowledged the query.
    acks: Vec<String>,
    responses: Vec<QueryResponse>,
    /// The results that `results` has asked for. It is absent if no member has reported one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    results: Vec<HandlerResult>,
    /// `complete`: all recipients have responded. `timeout`: the timeout has expired. `shutdown`: the agent has
    /// stopped. `overflow`: the responses exceed 16 MiB; an event stream has no such limit.
    end: &'static str,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueryResponse {
    /// Name of the member that responded.
    from: String,
    #[serde(flatten)]
    payload: Payload,
}

/// Send a query
///
/// Returns one document when all recipients have responded, or at the timeout. A client that accepts
/// `text/event-stream` receives an event for each `ack`, `response` and `result`, and a last event `done`. Such a
/// query ends if the client disconnects. By default, a query is limited to 1024 bytes, encoded with its filters
/// (`query_size_limit`).
#[utoipa::path(post, path = "/v1/queries", request_body = QueryRequest, responses((status = 200,
    description = "The result.", content((QueryResult = "application/json"), (String = "text/event-stream")))))]
pub(crate) async fn send_query(
    cx: Context,
    _: Query<NoParameters>,
    headers: HeaderMap,
    Json(request): Json<QueryRequest>,
) -> ApiResult {
    let query = RunningQuery::send(&cx, request).await?;
    if accepts_event_stream(&headers) {
        return Ok(event_stream(probed(reply_events(query.replies), cx.socket.clone()), query.active));
    }
    Ok(Json(query.result(&cx).await?).into_response())
}

/// A query that has been sent.
pub(crate) struct RunningQuery {
    name: String,
    pub(crate) replies: Replies,
    pub(crate) active: ActiveRequest,
}

impl RunningQuery {
    pub(crate) async fn send(cx: &Context, request: QueryRequest) -> ApiResult<Self> {
        let name = request.name.clone();
        let wants_results = request.results;
        let query = request.into_query()?;
        let sending = cx.access().admit::<SendQuery>(query.clone()).map_err(failed)?;
        let active = cx.slot.hold(Resource::Query).map_err(try_later)?;

        let watches = if wants_results { watch_recipients(cx, &query).await? } else { Vec::new() };
        let replies = Replies::new(sending.await.map_err(failed)?, watches);
        Ok(Self { name, replies, active })
    }

    /// Waits for all replies. Nothing is written meanwhile, so a client that has stopped sending may be gone.
    pub(crate) async fn result(self, cx: &Context) -> ApiResult<QueryResult> {
        let Self { name, replies, active } = self;
        let displaced = async {
            cx.socket.input_ended().await;
            drop(active);

            let Admission { slot: _slot, closed } = cx.api.half_closed_queries.admit(true);
            let _ = closed.await;
        };

        tokio::select! {
            result = collect(name, replies) => Ok(result),
            () = displaced => {
                Err(unavailable("too many queries are under way; keep the connection open in both directions"))
            }
        }
    }
}

impl QueryRequest {
    fn into_query(self) -> ApiResult<serfdom::Query> {
        if !(0.0..=QUERY_SECONDS_MAX).contains(&self.timeout) {
            return Err(bad_request(format!("'timeout' must be between 0 and {QUERY_SECONDS_MAX} seconds")));
        }
        for (tag, expression) in &self.filter_tags {
            // It usually comes from a variable that isn't set.
            if expression.is_empty() {
                return Err(bad_request(format!(
                    "'filter_tags' has no value for {tag:?}, and would select every member; if you mean that, write \".*\""
                )));
            }
            Pattern::new(expression).map_err(bad_request)?;
        }
        let name = non_empty(&self.name)?;
        let payload = decode_payload(self.payload, self.payload_base64)?;

        let mut query = serfdom::Query::new(name)
            .with_payload(payload)
            .with_timeout(Duration::from_nanos((self.timeout * 1e9) as u64))
            .with_relays(self.relay_factor)
            .to_nodes(self.filter_nodes.iter().map(String::as_bytes));
        query.tags = self.filter_tags;
        query.ack = self.request_ack;
        Ok(query)
    }
}

/// Waits for the end of a query, or until the responses exceed [`RESPONSES_SIZE_MAX`].
async fn collect(name: String, mut replies: Replies) -> QueryResult {
    let mut acks = Vec::new();
    let mut responses = Vec::new();
    let mut results = Vec::new();
    let mut size = 0;

    let end = loop {
        match replies.step().await {
            Step::Ack { from } => acks.push(from),
            Step::Response { from, payload } => {
                size += payload.len();
                responses.push(QueryResponse { from, payload: Payload::of(&payload) });
            }
            Step::Result(result) => {
                size += result.output.len();
                results.push(result);
            }
            Step::Done { end } => break end,
        }
        if size > RESPONSES_SIZE_MAX {
            break "overflow";
        }
    };

    let Replies { query, .. } = replies;
    QueryResult { name, ltime: query.ltime(), present: query.present(), acks, responses, results, end }
}

pub(crate) fn accepts_event_stream(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(ACCEPT).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|range| {
        let range = range.to_ascii_lowercase();
        let mut parts = range.split(';').map(str::trim);
        // The weight 0 means "not acceptable" (RFC 9110, section 12.4.2).
        let is_zero = |part: &str| part.strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
        parts.next() == Some("text/event-stream") && !parts.any(is_zero)
    })
}

/// An item in the stream of a query.
pub(crate) enum Step {
    Ack { from: String },
    Response { from: String, payload: Vec<u8> },
    Result(HandlerResult),
    Done { end: &'static str },
}

impl Step {
    pub(crate) fn event(self) -> sse::Event {
        match self {
            Self::Ack { from } => server_sent("ack", json!({ "from": from })),
            Self::Response { from, payload } => {
                server_sent("response", QueryResponse { from, payload: Payload::of(&payload) })
            }
            Self::Result(result) => server_sent("result", result),
            Self::Done { end } => server_sent("done", json!({ "end": end })),
        }
    }
}

/// All that arrives for a query.
pub(crate) struct Replies {
    query: QueryResponses,
    results: BoxStream<'static, HandlerResult>,
}

impl Replies {
    fn new(query: QueryResponses, watches: Vec<Watch>) -> Self {
        let deadline = query.deadline();
        let results: FuturesUnordered<_> = watches.into_iter().map(|watch| watch.result(deadline)).collect();
        Self { query, results: results.filter_map(ready).boxed() }
    }

    async fn step(&mut self) -> Step {
        tokio::select! {
            biased;
            Some(reply) = self.query.next() => match reply {
                QueryReply::Response { from, payload } => Step::Response { from: from.to_string(), payload },
                ack => Step::Ack { from: ack.sender().to_string() },
            },
            Some(result) = self.results.next() => Step::Result(result),
            else => Step::Done { end: end_reason(&self.query) },
        }
    }
}

/// Each ack, response and result of a query, and its end.
pub(crate) fn steps(replies: Replies) -> impl Stream<Item = Step> {
    stream::unfold(Some(replies), async |replies| {
        let mut replies = replies?;
        let step = replies.step().await;
        let is_last = matches!(step, Step::Done { .. });
        Some((step, (!is_last).then_some(replies)))
    })
}

fn reply_events(replies: Replies) -> impl Stream<Item = sse::Event> {
    steps(replies).map(Step::event)
}

fn end_reason(replies: &QueryResponses) -> &'static str {
    match replies.end() {
        Some(QueryOutcome::Complete) => "complete",
        Some(QueryOutcome::TimedOut) => "timeout",
        _ => "shutdown",
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use serfdom::Serf;
    use serfdom_support::connection_limit::{ConnectionLimit, Limits};

    use super::*;

    fn query_of(body: &str) -> ApiResult<serfdom::Query> {
        serde_json::from_str::<QueryRequest>(body).expect("known keys").into_query()
    }

    #[test]
    fn query_body_supports_all_options_of_the_command_line() {
        let body = r#"{"name": "load", "payload_base64": "AP8=", "filter_nodes": ["a", "b"],
            "filter_tags": {"role": "^web"}, "timeout": 1.5, "request_ack": true, "relay_factor": 3}"#;
        let expected = serfdom::Query::new("load")
            .with_payload([0, 0xff])
            .to_nodes(["a", "b"])
            .to_tag("role", "^web")
            .with_timeout(Duration::from_millis(1500))
            .with_acks()
            .with_relays(3);
        assert_eq!(query_of(body), Ok(expected));
        let bare = query_of(r#"{"name": "load"}"#).expect("that is enough");
        assert_eq!((bare.timeout, bare.payload, bare.ack), (Some(Duration::ZERO), Vec::new(), false));
    }

    #[test]
    fn invalid_values_are_rejected_with_reason() {
        let timeout = "'timeout' must be between 0 and 300 seconds";
        for (body, message) in [
            (r#"{"name": ""}"#, "'name' is empty"),
            (
                r#"{"name": "x", "payload": "", "payload_base64": ""}"#,
                "give 'payload' or 'payload_base64', not both",
            ),
            (
                r#"{"name": "x", "payload_base64": "AP8"}"#,
                "'payload_base64' is not padded standard base64: invalid Base64 encoding",
            ),
            (r#"{"name": "x", "timeout": -1}"#, timeout),
            (r#"{"name": "x", "timeout": 300.1}"#, timeout),
        ] {
            assert_eq!(query_of(body), Err(bad_request(message)), "{body}");
        }
    }

    #[test]
    fn response_is_streamed_if_client_accepts_event_stream() {
        for (accept, stream) in [
            (&["text/event-stream"][..], true),
            (&["application/json, Text/Event-Stream;q=0.5"], true),
            (&["application/json", "text/event-stream"], true),
            (&["text/event-stream; q=0.0, application/json"], false),
            (&["*/*"], false),
            (&[], false),
        ] {
            let mut headers = HeaderMap::new();
            for value in accept {
                headers.append(ACCEPT, value.parse().expect("a header value"));
            }
            assert_eq!(accepts_event_stream(&headers), stream, "{accept:?}");
        }
    }

    #[tokio::test]
    async fn event_stream_reports_that_the_agent_has_stopped() {
        let bind = "127.0.0.1:0".parse().expect("an address");
        let config = serfdom::Config { bind, ..serfdom::Config::local("me") };
        let (serf, _) = Serf::start(config).await.expect("it starts");
        let replies = serf.query(serfdom::Query::new("x")).await.expect("sent");
        let active =
            ConnectionLimit::new(Limits { connections: 1, streams: 1, queries: 1 }).admit(true).slot.begin();
        let body = event_stream(reply_events(Replies::new(replies, Vec::new())), active).into_body();
        serf.shutdown().await;
        let text = to_bytes(body, usize::MAX).await.expect("it ends");
        assert_eq!(text, "event: done\ndata: {\"end\":\"shutdown\"}\n\n");
    }
}
