//! `/v1/events`: a stream of cluster events, and user events to fire.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::response::sse::{KeepAlive, Sse};
use axum::response::{IntoResponse, Response, sse};
use axum_extra::extract::Query;
use base64ct::{Base64, Encoding};
use futures_util::{Stream, StreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serfdom::{Event, Name};
use serfdom_agent_core::model::events::EventDocument;
use serfdom_agent_core::operations::events::{FireEvent, NewEvent, SubscribeToEvents};
use serfdom_config::events::{EventFilter, KINDS, VALUES_KIND};
use serfdom_support::connection_limit::{ActiveRequest, Resource};
use serfdom_support::text::quote;

use crate::connection::Context;
use crate::error::{ApiError, ApiResult, bad_request, failed, try_later};
use crate::parameters::NoParameters;
use crate::socket::Socket;

/// The pause after which a browser reconnects to a stream.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Default, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct Subscription {
    /// Event types, separated by commas: `*`, `member-join`, `member-leave`, `member-failed`, `member-update`,
    /// `member-reap`, `user`, `user:NAME`, `query`, `query:NAME`. Default: all.
    r#type: String,
}

/// Stream cluster events
///
/// Sends server-sent events until the client disconnects or the agent exits. `event` is the type, and `data` the
/// event in JSON. If the client reads too slowly, events are dropped, and an event `lost` reports their number.
#[utoipa::path(get, path = "/v1/events", params(Subscription), responses((status = 200,
    description = "An endless stream of events.", body = EventDocument, content_type = "text/event-stream")))]
pub(crate) async fn stream_events(cx: Context, Query(subscription): Query<Subscription>) -> ApiResult {
    let filters = EventFilter::parse_list(&subscription.r#type).map_err(invalid_type)?;
    let active = cx.slot.hold(Resource::EventStream).map_err(try_later)?;

    // Subscribe before the response is sent: the client then misses no event that follows the response.
    let events = cx.access().run::<SubscribeToEvents>(()).await.map_err(failed)?;
    let socket = cx.socket.clone();
    let on_lost = move |lost| {
        cx.core().telemetry().count(|agent| agent.dropped_http_events += lost);
        cx.api.logs.slow.log(format_args!("dropped {lost} events for slow client {}", cx.address));
    };
    let events = events.filter_map(move |event| ready(cluster_event(&event, &filters, &on_lost)));
    Ok(event_stream(probed(events, socket), active))
}

fn invalid_type(filter: &str) -> ApiError {
    let hint = if filter.split(':').next() == Some(VALUES_KIND) {
        "GET /v1/kv-changes?prefix=PREFIX streams changes to the key-value store".to_owned()
    } else {
        format!("expected {}, user:NAME or query:NAME, separated by commas", KINDS.join(", "))
    };
    bad_request(format!("invalid type {}: {hint}", quote(filter.as_bytes())))
}

/// Converts an event that passes one of the filters. The number of lost events includes those that would not pass.
fn cluster_event(event: &Event, filters: &[EventFilter], on_lost: impl Fn(u64)) -> Option<sse::Event> {
    if let Event::Lagged(lost) = *event {
        on_lost(lost);
        return Some(server_sent("lost", json!({ "lost": lost })));
    }

    let kind = EventFilter::admitted_kind(filters, event)?;
    let document = EventDocument::of(event)?;
    Some(server_sent(kind, document))
}

pub(crate) fn server_sent(kind: &str, document: impl Serialize) -> sse::Event {
    // `json_data` would search each piece of the text for line breaks on its own, which is much slower.
    let json = serde_json::to_string(&document).expect("maps have string keys");
    sse::Event::default().event(kind).data(json)
}

/// Begins a stream with the field `retry`, and gives each event an `id`, counted from 1.
pub(crate) fn numbered(events: impl Stream<Item = sse::Event>) -> impl Stream<Item = sse::Event> {
    let events = events.enumerate().map(|(index, event)| event.id((index + 1).to_string()));
    stream::iter([sse::Event::default().retry(RETRY)]).chain(events)
}

/// Adds a comment when the client stops sending. If the client has disconnected, its system resets the connection,
/// which ends the stream.
pub(crate) fn probed(
    events: impl Stream<Item = sse::Event>,
    socket: Socket,
) -> impl Stream<Item = sse::Event> {
    let probe = stream::once(async move {
        socket.input_ended().await;
        Some(sse::Event::default().comment(""))
    });

    // `None` marks the end of the events, so that the stream does not wait for the probe.
    let events = events.map(Some).chain(stream::iter([None]));
    stream::select(events, probe).scan((), |(), event| ready(event))
}

/// A response that sends events as they occur, and a comment after 15 seconds without an event. Proxies often
/// close a connection after 30 seconds of silence. The comment also reveals that a client has disconnected.
pub(crate) fn event_stream<S>(events: S, active: ActiveRequest) -> Response
where
    S: Stream<Item = sse::Event> + Send + 'static,
{
    let events = events.map(move |event| {
        // The request is active as long as the stream exists.
        let _active = &active;
        Ok::<_, Infallible>(event)
    });
    // The header prevents nginx from buffering the stream.
    ([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::new())).into_response()
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UserEvent {
    /// The name of the event.
    #[schema(min_length = 1)]
    name: String,
    /// The payload as text. It cannot be combined with `payload_base64`.
    payload: Option<String>,
    /// The payload in padded standard base64, for arbitrary bytes.
    payload_base64: Option<String>,
    /// Whether receivers may report only the latest of several events with this name.
    #[serde(default = "coalesce_default")]
    #[schema(default = true)]
    coalesce: bool,
}

fn coalesce_default() -> bool {
    true
}

/// Fire a user event
///
/// By default, name and payload together are limited to 512 bytes (`user_event_size_limit`).
#[utoipa::path(post, path = "/v1/events", request_body = UserEvent,
    responses((status = 204, description = "The agent sends the event to the members.")))]
pub(crate) async fn fire_event(cx: Context, _: Query<NoParameters>, event: Json<UserEvent>) -> ApiResult {
    let Json(UserEvent { name, payload, payload_base64, coalesce }) = event;
    let payload = decode_payload(payload, payload_base64)?;
    let name = non_empty(&name)?;

    cx.access().run::<FireEvent>(NewEvent { name, payload, coalesce }).await.map_err(failed)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Returns the payload of a request, which has it as text or as base64.
pub(crate) fn decode_payload(text: Option<String>, base64: Option<String>) -> ApiResult<Vec<u8>> {
    let invalid = |error| bad_request(format!("'payload_base64' is not padded standard base64: {error}"));
    match (text, base64) {
        (Some(_), Some(_)) => Err(bad_request("give 'payload' or 'payload_base64', not both")),
        (None, Some(base64)) => Base64::decode_vec(&base64).map_err(invalid),
        (text, None) => Ok(text.unwrap_or_default().into_bytes()),
    }
}

/// Rejects an empty name. Serf allows it, but it is nearly always the result of an unset variable in a script.
pub(crate) fn non_empty(name: &str) -> ApiResult<Name> {
    if name.is_empty() { Err(bad_request("'name' is empty")) } else { Ok(name.into()) }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use serfdom::Serf;
    use serfdom_support::connection_limit::{ConnectionLimit, Limits};

    use super::*;

    /// A node whose subscribers have a queue of two events.
    async fn node() -> Serf {
        let bind = "127.0.0.1:0".parse().expect("an address");
        let config = serfdom::Config { bind, event_queue: 2, ..serfdom::Config::local("me") };
        Serf::start(config).await.expect("it starts").0
    }

    #[tokio::test]
    async fn slow_client_receives_number_of_dropped_events() {
        let serf = node().await;
        let filters = EventFilter::parse_list("user:a").expect("valid");
        let active =
            ConnectionLimit::new(Limits { connections: 1, streams: 1, queries: 1 }).admit(true).slot.begin();
        let (sender, lost) = std::sync::mpsc::channel();
        let on_lost = move |count| _ = sender.send(count);
        let events =
            serf.subscribe().filter_map(move |event| ready(cluster_event(&event, &filters, &on_lost)));
        for (name, payload) in [("b", "x"), ("a", "1\n"), ("a", "2"), ("a", "3")] {
            serf.user_event(name, payload, false).await.expect("fired");
        }
        serf.shutdown().await;
        let text = to_bytes(event_stream(events, active).into_body(), usize::MAX)
            .await
            .expect("it ends with the node");
        assert_eq!(
            text,
            "event: lost\ndata: {\"lost\":2}\n\nevent: user\ndata: {\"event\":\"user\",\"name\":\"a\",\
             \"ltime\":3,\"coalesce\":false,\"payload\":\"2\",\"payload_base64\":\"Mg==\"}\n\n\
             event: user\ndata: {\"event\":\"user\",\"name\":\"a\",\
             \"ltime\":4,\"coalesce\":false,\"payload\":\"3\",\"payload_base64\":\"Mw==\"}\n\n"
        );
        assert_eq!(lost.try_iter().collect::<Vec<u64>>(), [2]);
    }

    #[tokio::test]
    async fn dropped_stream_frees_its_slot() {
        let limit = ConnectionLimit::new(Limits { connections: 2, streams: 1, queries: 1 });
        let mut clients = [(); 2].map(|()| limit.admit(true));
        let active = clients[0].slot.hold(Resource::EventStream).expect("there is room");
        drop(event_stream(futures_util::stream::pending(), active));
        let _second = clients[1].slot.hold(Resource::EventStream).expect("there is room again");
        assert!(clients[0].closed.try_recv().is_err());
    }
}
