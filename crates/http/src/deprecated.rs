//! Deprecated routes. They translate to their successors, and keep their own rules for bodies and responses.

use axum::Json;
use axum::extract::{FromRequest, Request};
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::response::{IntoResponse, Response};
use axum_extra::extract::Query;
use futures_util::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::auth::Auth;
use crate::connection::Context;
use crate::error::{ApiResult, bad_request};
use crate::events::{UserEvent, event_stream, fire_event, numbered, probed, server_sent};
use crate::parameters::NoParameters;
use crate::queries::{QueryRequest, QueryResult, RunningQuery, Step, accepts_event_stream, steps};
use crate::status::{Info, info_document};

/// The shortest `timeout` of a query, in seconds. A shorter one would select the default.
const QUERY_SECONDS_MIN: f64 = 1e-9;

/// Fire a user event
///
/// Use `POST /v1/events`. Here no value may be `null`.
#[utoipa::path(post, path = "/v1/event", request_body = UserEvent,
    responses((status = 204, description = "The agent sends the event to the members.")))]
pub(crate) async fn deprecated_event(cx: Context, none: Query<NoParameters>, request: Request) -> ApiResult {
    let event = parse(&read_body(&cx, request).await?)?;
    fire_event(cx, none, Json(event)).await
}

/// Send a query
///
/// Use `POST /v1/queries`. Here no value may be `null`, and `timeout` may not be 0. In a stream, the event `done`
/// also has the numbers of `acks` and `responses`.
#[utoipa::path(post, path = "/v1/query", request_body = QueryRequest, responses((status = 200,
    description = "The result.", content((QueryResult = "application/json"), (String = "text/event-stream")))))]
pub(crate) async fn deprecated_query(cx: Context, _: Query<NoParameters>, request: Request) -> ApiResult {
    let is_stream = accepts_event_stream(request.headers());
    let body = read_body(&cx, request).await?;
    if body["timeout"].as_f64().is_some_and(|seconds| seconds < QUERY_SECONDS_MIN) {
        return Err(bad_request("'timeout' must be more than 0 seconds; omit it for the default"));
    }

    let query = RunningQuery::send(&cx, parse(&body)?).await?;
    if !is_stream {
        return Ok(json_line(&query.result(&cx).await?));
    }

    let mut acks = 0_u64;
    let mut responses = 0_u64;
    let events = steps(query.replies).map(move |step| {
        match step {
            Step::Ack { .. } => acks += 1,
            Step::Response { .. } => responses += 1,
            Step::Result(_) => {}
            Step::Done { end } => {
                return server_sent("done", json!({"end": end, "acks": acks, "responses": responses}));
            }
        }
        step.event()
    });
    Ok(event_stream(probed(numbered(events), cx.socket.clone()), query.active))
}

/// Get state and statistics of the agent
///
/// Use `GET /v1/info`, which returns the same document.
#[utoipa::path(get, path = "/v1/stats",
    responses((status = 200, description = "Sections of names and values.", body = inline(Info))))]
pub(crate) async fn deprecated_stats(cx: Context, _: Query<NoParameters>) -> Response {
    cx.expensive(|| json_line(&info_document(&cx))).await
}

/// A JSON document that ends with a line break.
pub(crate) fn json_line(document: &impl Serialize) -> Response {
    let text = serde_json::to_string(document).expect("maps have string keys");
    ([(CONTENT_TYPE, "application/json")], text + "\n").into_response()
}

async fn read_body(cx: &Context, mut request: Request) -> ApiResult<Value> {
    // The media type only keeps web pages out, and these do not have the token.
    if matches!(cx.auth(), Auth::Token(_)) {
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }

    let body = Json::<Value>::from_request(request, &()).await;
    let Json(body) = body.map_err(|error| (error.status(), error.body_text()))?;
    if let Some((key, _)) = body.as_object().into_iter().flatten().find(|(_, value)| value.is_null()) {
        return Err(bad_request(format!("{key:?} is null; give it a value, or omit it")));
    }
    Ok(body)
}

/// Unlike [`Json`], this rejects a wrong key or type with 400 instead of 422.
fn parse<T: DeserializeOwned>(body: &Value) -> ApiResult<T> {
    let parsed = Json::from_bytes(body.to_string().as_bytes());
    parsed.map(|Json(value)| value).map_err(|error| bad_request(error.body_text()))
}
