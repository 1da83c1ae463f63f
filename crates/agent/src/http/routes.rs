//! The routes of the API, and what all requests have in common.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderValue};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use serde::Deserialize;
use serfdom_client::WRONG_TOKENS_MAX;
use tokio::time::sleep;
use utoipa::OpenApi;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{Content, Ref, ResponseBuilder};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::auth::AuthError;
use super::error::{ApiError, ErrorDocument, error_document};
use super::{
    Api, Client, body, coordinates, events, health, info, members, page, queries, render, service_discovery,
};
use crate::rpc::session::WRONG_TOKEN_DELAY;
use crate::telemetry;
use crate::text::{printable, quote};

/// Maximum length of a URL, in bytes. Enough for several long regular expressions.
const URL_MAX: usize = 4 << 10;
/// Maximum length of a URL in the log, in bytes.
const LOGGED_MAX: usize = 256;

/// The parts of the OpenAPI document that do not come from handlers.
#[derive(OpenApi)]
#[openapi(
    info(
        title = "Serf agent",
        version = "1",
        description = "Members, events, queries and metrics of one agent. If `rpc_auth` is set, all paths except \
                       `/healthz` and `/v1/openapi.json` require it as a bearer token."
    ),
    components(schemas(ErrorDocument)),
    security(("token" = []), ())
)]
struct Description;

/// The parameters of a route that has none.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParameters {}

/// Creates the routes with their OpenAPI document.
pub(super) fn router(api: &Arc<Api>) -> Router {
    let (router, mut document) = OpenApiRouter::with_openapi(Description::openapi())
        .routes(routes!(members::members))
        .routes(routes!(events::stream_events, events::fire_event))
        .routes(routes!(queries::send_query))
        .routes(routes!(coordinates::coordinates))
        .routes(routes!(coordinates::rtt))
        .routes(routes!(info::info))
        .routes(routes!(service_discovery::prometheus_targets))
        .routes(routes!(service_discovery::traefik_services))
        .routes(routes!(render::render))
        .routes(routes!(scrape_metrics))
        .route_layer(from_fn_with_state(api.clone(), authorize))
        .routes(routes!(health::health))
        .split_for_parts();
    let token = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    document.components.get_or_insert_default().add_security_scheme("token", token);
    let error = ResponseBuilder::new()
        .description("An error.")
        .content("application/json", Content::new(Some(Ref::from_schema_name("Error"))))
        .build();
    for path in document.paths.paths.values_mut() {
        for operation in [&mut path.get, &mut path.post].into_iter().flatten() {
            operation.responses.responses.insert("default".to_owned(), error.clone().into());
        }
    }
    let document = document.to_json().expect("the document has string keys");
    let document = move || async move { ([(CONTENT_TYPE, "application/json")], document) };
    router
        .route("/", get(page::page))
        .route("/v1/openapi.json", get(document))
        .layer(from_fn_with_state(api.clone(), complete))
        .with_state(api.clone())
}

/// Get the metrics for Prometheus
#[utoipa::path(
    get,
    path = "/metrics",
    responses((status = 200, description = "The metrics.", body = String, content_type = "text/plain"))
)]
async fn scrape_metrics(State(api): State<Arc<Api>>) -> Response {
    api.expensive(|| ([(CONTENT_TYPE, telemetry::CONTENT_TYPE)], api.service.telemetry.page())).await
}

/// Responds to a request through its handler. Converts errors to JSON, sets the common headers, and counts
/// and logs the request.
async fn complete(
    State(api): State<Arc<Api>>,
    Extension(client): Extension<Arc<Client>>,
    route: Option<MatchedPath>,
    request: Request,
    next: Next,
) -> Response {
    let (start, method) = (Instant::now(), request.method().clone());
    let url = request.uri().to_string();
    let mut response = if url.len() > URL_MAX {
        let message = format!("the URL is longer than {URL_MAX} bytes");
        ApiError::new(StatusCode::URI_TOO_LONG, message).into_response()
    } else if route.is_none() {
        let path = quote(request.uri().path().as_bytes());
        let message = format!("unknown path {path}; see /v1/openapi.json for all paths");
        ApiError::new(StatusCode::NOT_FOUND, message).into_response()
    } else {
        next.run(request).await
    };
    let status = response.status();
    if status.is_client_error() || status.is_server_error() {
        response = error_document(response).await;
    }
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Names and payloads come from other nodes. A browser must not interpret them as HTML.
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    let path = route.as_ref().map_or(telemetry::OTHER, MatchedPath::as_str);
    api.service.telemetry.record_http_request(path, method.as_str(), status.as_u16(), start.elapsed());
    log::debug!(
        target: "agent.http",
        "{} {method} {} {} in {:?}",
        client.address,
        printable(&url[..url.floor_char_boundary(LOGGED_MAX)]),
        status.as_u16(),
        start.elapsed()
    );
    response
}

/// Checks the authorization of a request, and reads its body.
async fn authorize(
    State(api): State<Arc<Api>>,
    Extension(client): Extension<Arc<Client>>,
    request: Request,
    next: Next,
) -> Result<Response, Response> {
    if let Err(error) = api.auth.check(request.headers(), request.method().is_safe()) {
        return Err(deny(&api, &client, error, request.uri().path()).await);
    }
    client.slot.authenticate();
    let (parts, body) = request.into_parts();
    let body = body::read(body).await.map_err(ApiError::into_response)?;
    // The request is complete. From here on the connection counts as active.
    let _active = client.slot.begin();
    Ok(next.run(Request::from_parts(parts, body.into())).await)
}

/// Logs and counts a request without authorization. Returns the error response.
async fn deny(api: &Api, client: &Client, error: AuthError, path: &str) -> Response {
    api.client_errors.auth.log(format_args!("denied {path}: {error} from={}", client.address));
    let mut response = (error.status(), error.to_string()).into_response();
    if error == AuthError::WrongToken {
        sleep(WRONG_TOKEN_DELAY).await;
        if client.wrong_tokens.fetch_add(1, Relaxed) + 1 >= WRONG_TOKENS_MAX {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
    response
}
