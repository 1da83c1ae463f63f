//! The router of the API, and what all requests have in common.

use std::mem;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{MatchedPath, Request};
use axum::http::header::{
    CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{StatusCode, Version};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use futures_util::StreamExt;
use serfdom_agent_core::telemetry::OTHER;
use serfdom_client::WRONG_TOKENS_MAX;
use serfdom_support::connection_limit::ActiveRequest;
use serfdom_support::server::WRONG_TOKEN_DELAY;
use serfdom_support::text::{printable, quote};
use tokio::time::{sleep, timeout};

use crate::auth::{AuthError, Relay, bearer_token};
use crate::connection::{Client, Context};
use crate::error::{ApiError, ApiResult, bad_request, error_document};
use crate::{page, route_table};

/// Maximum length of a URL, in bytes. Enough for several long regular expressions.
pub const URL_MAX: usize = 4 << 10;
/// Maximum length of a URL in the log, in bytes.
const LOGGED_MAX: usize = 256;
/// Maximum size of a body, in bytes. The largest user event has 9 KiB, and less than twice as much in JSON.
const BODY_MAX: usize = 64 << 10;
/// A larger body is read and discarded up to this many bytes. Otherwise its client could miss the error response.
const DISCARDED_MAX: usize = 1 << 20;
/// Maximum time from the header of a request to the end of its body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// A test writes this file from the attributes of the handlers. Building it at run time would take 0.5 MB of code.
pub(crate) const OPENAPI: &str = include_str!("openapi.json");

pub fn router() -> Router {
    // An unset variable in a script must not look like a missing key.
    let empty_key = async || bad_request("the key is empty; GET /v1/kv lists the keys");

    route_table::routes(true)
        .route_layer(from_fn(route_table::check_right))
        .route("/v1/kv/", any(empty_key))
        .route_layer(from_fn(authorize))
        .merge(route_table::routes(false))
        .route("/v1/openapi.json", get(([(CONTENT_TYPE, "application/json")], OPENAPI)))
        .merge(page::routes())
        .layer(from_fn(complete))
}

/// Runs the handler of a request. Converts errors to JSON, sets the common headers, and counts and logs the request.
async fn complete(cx: Context, route: Option<MatchedPath>, request: Request, next: Next) -> Response {
    let start = Instant::now();
    let method = request.method().clone();
    let url = request.uri().to_string();
    *cx.relay() = Relay::of(request.headers());

    let mut response = if url.len() > URL_MAX {
        url_too_long().into_response()
    } else if route.is_none() {
        let path = quote(request.uri().path().as_bytes());
        let message = format!("unknown path {path}; see /v1/openapi.json for all paths");
        (StatusCode::NOT_FOUND, message).into_response()
    } else {
        next.run(request).await
    };

    let status = response.status().as_u16();
    if status >= 400 {
        let query = url.split_once('?').map_or("", |(_, query)| query);
        response = error_document(response, query).await;
    }
    forbid_caching_and_sniffing(response.headers_mut());

    let path = route.as_ref().map_or(OTHER, MatchedPath::as_str);
    let took = start.elapsed();
    cx.core().telemetry().record_http_request(path, method.as_str(), status, took);
    log::debug!(target: "agent.http", "{} {method} {} {status} in {took:?}", cx.address, logged(&url));
    response
}

pub fn url_too_long() -> ApiError {
    (StatusCode::URI_TOO_LONG, format!("the URL is longer than {URL_MAX} bytes"))
}

pub fn forbid_caching_and_sniffing(headers: &mut HeaderMap) {
    headers.insert(CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    // Names and payloads come from other nodes. A browser must not interpret them as HTML.
    headers.insert(X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
}

/// Formats a URL for the log: escaped, and cut after [`LOGGED_MAX`] bytes.
pub fn logged(url: &str) -> String {
    printable(&url[..url.floor_char_boundary(LOGGED_MAX)])
}

async fn authorize(cx: Context, mut request: Request, next: Next) -> Result<Response, Response> {
    let _active = admit(&cx, &mut request, BODY_MAX).await?;
    Ok(next.run(request).await)
}

/// Checks the authorization of a request, and reads its body of at most `max` bytes. The connection then counts as
/// active until the result is dropped.
pub async fn admit(cx: &Client, request: &mut Request, max: usize) -> Result<ActiveRequest, Response> {
    complete_host(request);
    // The rare futures are boxed, so that the others stay small.
    if let Err(error) = authenticate(cx, request) {
        let path = logged(request.uri().path());
        cx.api.logs.auth.log(format_args!("denied {path}: {error} from={}", cx.address));
        return Err(Box::pin(deny(cx, request.headers(), error)).await);
    }
    cx.slot.authenticate();

    if !request.body().is_end_stream() {
        let late = |_| {
            Err((StatusCode::REQUEST_TIMEOUT, format!("the body did not arrive within {BODY_TIMEOUT:?}")))
        };
        let read = Box::pin(timeout(BODY_TIMEOUT, read_body(mem::take(request.body_mut()), max))).await;
        *request.body_mut() = read.unwrap_or_else(late).map_err(IntoResponse::into_response)?.into();
    }
    Ok(cx.slot.begin())
}

/// Like [`admit`], for a request without a body that needs no token, and has none. The connection gains no rights by it.
pub async fn admit_anyone(cx: &Client, request: &mut Request) -> Result<ActiveRequest, Response> {
    complete_host(request);
    match cx.auth().check(request.headers(), true) {
        Ok(()) | Err(AuthError::MissingToken) => Ok(cx.slot.begin()),
        Err(error) => Err(Box::pin(deny(cx, request.headers(), error)).await),
    }
}

async fn deny(cx: &Client, headers: &HeaderMap, error: AuthError) -> Response {
    let status = match error {
        AuthError::MissingToken | AuthError::WrongToken => StatusCode::UNAUTHORIZED,
        AuthError::HostNotAllowed if headers.get_all(HOST).iter().count() != 1 => StatusCode::BAD_REQUEST,
        _ => StatusCode::FORBIDDEN,
    };
    if error == AuthError::WrongToken {
        sleep(WRONG_TOKEN_DELAY).await;
        if cx.wrong_tokens.fetch_add(1, Relaxed) + 1 >= WRONG_TOKENS_MAX {
            return (status, [(CONNECTION, "close")], error.to_string()).into_response();
        }
    }
    (status, error.to_string()).into_response()
}

/// Admits a request, and gives its connection the rights of its token.
fn authenticate(cx: &Client, request: &Request) -> Result<(), AuthError> {
    let token = match cx.auth().check(request.headers(), request.method().is_safe()) {
        Ok(()) => None,
        Err(AuthError::WrongToken) => {
            let secret = bearer_token(request.headers())?;
            Some(cx.core().tokens().find(secret).ok_or(AuthError::WrongToken)?)
        }
        Err(error) => return Err(error),
    };

    cx.access().set_token(token);
    cx.access().set_guest(cx.guest());
    Ok(())
}

/// Sets `Host` to the host that the request is for (RFC 9112, sections 3.2.2 and 3.3). An absolute URL overrides the
/// header, and HTTP/1.0 needs none. A browser sends neither form to a server.
fn complete_host(request: &mut Request) {
    if let Some(Ok(host)) = request.uri().authority().map(|host| host.as_str().parse()) {
        request.headers_mut().insert(HOST, host);
    } else if request.version() == Version::HTTP_10 {
        request.headers_mut().entry(HOST).or_insert(const { HeaderValue::from_static("localhost") });
    }
}

async fn read_body(body: Body, max: usize) -> ApiResult<Vec<u8>> {
    let mut pieces = body.into_data_stream();
    let mut all = Vec::new();
    let mut size = 0;
    while size <= DISCARDED_MAX {
        let Some(piece) = pieces.next().await else { break };
        let piece = piece.map_err(|error| bad_request(format!("the body cannot be read: {error}")))?;
        size += piece.len();
        if size <= max {
            all.extend_from_slice(&piece);
        }
    }

    if size > max {
        return Err((StatusCode::PAYLOAD_TOO_LARGE, format!("the body is larger than {max} bytes")));
    }
    Ok(all)
}
