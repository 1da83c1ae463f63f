//! The routes of the API, and what all requests have in common.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use serfdom::proto::serf::state::VALUE_MAX;
use serfdom_http::connection::Client;
use serfdom_http::routes::{URL_MAX, admit, admit_anyone, forbid_caching_and_sniffing, logged, url_too_long};

use crate::error::{ApiError, ApiResult, not_found};
use crate::path::{clean_key, redirect_to_clean};
use crate::request::{Context, Operation, parse_flag};
use crate::{Api, agent, consistency, kv, local, query, refusals, register, rights, source, status};

/// Maximum size of a body that is no value, in bytes. It suffices for the largest registration.
const BODY_MAX: usize = 128 << 10;

pub(crate) fn router(api: Arc<Api>) -> Router {
    let queries = if api.datacenter.site().is_some() { query::routes() } else { Router::new() };

    Router::new()
        .merge(source::catalog_routes())
        .merge(source::health_routes())
        .merge(source::coordinate_routes())
        .merge(source::empty_routes())
        .merge(agent::routes())
        .merge(local::routes())
        .merge(register::routes())
        .merge(status::routes())
        .merge(kv::routes())
        .merge(queries)
        .merge(refusals::routes())
        .fallback(unknown_path)
        // One layer does all, because each layer costs every request several allocations.
        .layer(from_fn_with_state(api, complete))
}

async fn unknown_path(uri: Uri) -> ApiError {
    not_found(format!("unknown path '{}'; this agent serves only a part of Consul's API", logged(uri.path())))
}

/// Runs all checks, and then the handler.
async fn check_and_run(mut cx: Context, mut request: Request, next: Next) -> ApiResult {
    set_bearer_token(&cx, request.headers_mut());
    let has_token = request.headers().contains_key(AUTHORIZATION);
    let admitted = if !has_token && status::is_public(request.method(), request.uri().path()) {
        admit_anyone(&cx.client, &mut request).await
    } else {
        let max = if request.uri().path().starts_with("/v1/kv/") { VALUE_MAX } else { BODY_MAX };
        admit(&cx.client, &mut request, max).await
    };
    let _active = match admitted {
        Ok(active) => active,
        Err(refusal) => return Ok(refusal),
    };

    let uri = request.uri();
    let route = request.extensions().get::<MatchedPath>();
    if let Some(redirect) = redirect_to_clean(uri.path(), uri.query().unwrap_or_default())
        && !Box::pin(is_literal(&cx, request.method(), route, uri.path())).await
    {
        cx.clean_key = clean_key(uri.path());
        if cx.clean_key.is_none() {
            if !request.method().is_safe() {
                cx.warn(
                    uri.path(),
                    "this write will be lost unless the client follows the redirect; remove '//', '.' and \
                     '..' from the path",
                );
            }
            return Ok(redirect);
        }
        cx.warn(uri.path(), "'//' and '/./' in a key count as one '/'; write '/' as %2F to keep them");
    }

    if let Some(route) = route {
        rights::check(&cx, request.method(), route.as_str())?;
    }
    cx.check_scope(uri.path(), request.headers())?;
    consistency::mode(&cx)?;
    if request.method() == Method::GET {
        warn_of_parameters(&cx, uri.path());
    }

    if cx.has("dc") {
        Box::pin(cx.check_datacenter(Operation::of(request.method(), uri.path()))).await?;
    }

    request.extensions_mut().insert(cx);
    Ok(next.run(request).await)
}

/// Whether a path with empty or relative segments is served as it is written.
async fn is_literal(cx: &Context, method: &Method, route: Option<&MatchedPath>, path: &str) -> bool {
    // An ID may be a URL.
    let has_id = route.is_some_and(|route| route.as_str().ends_with("{*id}"));
    // An empty variable in `app/$NAME/` must not delete all of `app/`.
    let deletes_prefix = method == Method::DELETE && cx.has("recurse");

    has_id || deletes_prefix || kv::names_stored_key(cx, path).await
}

/// Runs the handler of a request with its [`Context`]. Sets the common headers, and counts and logs the request.
async fn complete(
    State(api): State<Arc<Api>>,
    Extension(client): Extension<Arc<Client>>,
    request: Request,
    next: Next,
) -> Response {
    let start = Instant::now();
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let (path, query) = (uri.path(), uri.query().unwrap_or_default());

    let mut response = if path.len() + query.len() > URL_MAX {
        url_too_long().into_response()
    } else {
        let cx = Context::new(api, client.clone(), path, query);
        check_and_run(cx, request, next).await.into_response()
    };

    match response.status() {
        // Consul's clients take 401 to mean that no token is needed.
        StatusCode::UNAUTHORIZED => *response.status_mut() = StatusCode::FORBIDDEN,
        // The router adds the header Allow.
        StatusCode::METHOD_NOT_ALLOWED if method == Method::OPTIONS => {
            *response.status_mut() = StatusCode::OK
        }
        StatusCode::METHOD_NOT_ALLOWED => {
            let message = "method not allowed; the header Allow lists those of this path";
            response = (StatusCode::METHOD_NOT_ALLOWED, message).into_response();
        }
        _ => {}
    }
    forbid_caching_and_sniffing(response.headers_mut());

    let status = response.status().as_u16();
    client.core().telemetry().count(|agent| *agent.consul_requests.entry(status).or_default() += 1);
    // The parameters stay out of the log, because the token may be among them.
    log::debug!(target: "agent.http", "{} {method} {} {status} in {:?}", client.address(), logged(path), start.elapsed());
    response
}

/// Moves a token from Consul's two places to the header that the access rules read.
fn set_bearer_token(cx: &Context, headers: &mut HeaderMap) {
    let of_url = cx.value("token").map(str::as_bytes);
    let of_header = headers.get("x-consul-token").map(HeaderValue::as_bytes);
    let Some(token) = of_url.into_iter().chain(of_header).find(|token| !token.is_empty()) else { return };

    // A token that no header can hold counts as a wrong one.
    let value = HeaderValue::from_bytes(&[b"Bearer ", token].concat());
    headers.insert(AUTHORIZATION, value.unwrap_or(const { HeaderValue::from_static("Bearer ") }));
}

/// Logs the parameters of a `GET` request that release 0.1.0 read differently from Consul. No answer suits both.
fn warn_of_parameters(cx: &Context, path: &str) {
    let warn = |text: &str| {
        cx.warn(path, &format!("{text}, as in Consul but unlike in Serfdom 0.1.0; remove the parameter"))
    };

    for name in ["raw", "keys", "recurse", "wan"] {
        if cx.value(name).and_then(parse_flag) == Some(false) {
            warn(&format!("'{name}=false' counts as true"));
        }
    }

    if path == "/v1/catalog/services" || path.starts_with("/v1/health/checks/") {
        if cx.values("tag").any(|tag| !tag.is_empty()) {
            warn("'tag' has no effect on this route");
        }
    } else if cx.values("tag").any(str::is_empty) {
        warn("an empty 'tag' selects only the instances with an empty tag");
    }

    if cx.values("node-meta").any(str::is_empty) {
        warn("an empty 'node-meta' selects no node");
    }
}
