//! The state of the agent: statistics, metrics, health and the web page.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Response};
use axum_extra::extract::Query;
use base64ct::{Base64, Encoding};
use serfdom::NodeState;

use super::error::{ApiResult, unavailable};
use super::{Context, routes::NoParameters};
use crate::core::info::Scripts;
use crate::support::text::lossy;

/// The names and values of each section.
pub(super) type Info = BTreeMap<String, BTreeMap<String, String>>;

/// Get state and statistics of the agent
///
/// Returns the same document as `serf info -format=json`, except that event handlers have no arguments.
#[utoipa::path(get, path = "/v1/info",
    responses((status = 200, description = "Sections of names and values.", body = inline(Info))))]
pub(super) async fn info(cx: Context, _: Query<NoParameters>) -> Response {
    cx.expensive(|| Json(info_document(&cx))).await
}

pub(super) fn info_document(cx: &Context) -> Info {
    let mut info = Info::new();
    // Without a token, every client can read this.
    for section in cx.core().info(Scripts::WithoutArguments) {
        let values = section.values.iter().map(|(key, value)| (lossy(key), lossy(value)));
        info.insert(section.name.to_owned(), values.collect());
    }
    info
}

/// Get the metrics for Prometheus
#[utoipa::path(get, path = "/metrics",
    responses((status = 200, description = "The metrics.", body = String, content_type = "text/plain")))]
pub(super) async fn scrape_metrics(cx: Context) -> Response {
    let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    cx.expensive(|| (headers, cx.core().telemetry().page())).await
}

#[derive(serde::Serialize, utoipa::ToSchema)]
pub(super) struct Health {
    /// Always `alive`.
    status: &'static str,
}

/// Check whether the node is alive
///
/// The status is 200 while the node is a member, and 503 once it begins to leave.
#[utoipa::path(get, path = "/healthz", security(()),
    responses((status = 200, description = "The node is a member of its cluster.", body = Health)))]
pub(super) async fn health(cx: Context) -> ApiResult<Json<Health>> {
    health_in(cx.core().state()).map(Json)
}

fn health_in(state: NodeState) -> ApiResult<Health> {
    match state {
        NodeState::Alive => Ok(Health { status: "alive" }),
        NodeState::Leaving => Err(unavailable("the node is leaving")),
        NodeState::Left => Err(unavailable("the node has left")),
        NodeState::Shutdown => Err(unavailable("the node is shut down")),
    }
}

/// The web page. It contains no data of the cluster, so it needs no token. Its script uses the API.
pub(super) async fn page(cx: Context) -> ApiResult<impl IntoResponse> {
    let mut nonce = [0; 18];
    getrandom::fill(&mut nonce).map_err(|_| unavailable("the system has no random numbers"))?;
    let nonce = Base64::encode_string(&nonce);

    // Names, tags and payloads come from peers. Even after a mistake in the page, the browser runs none of them.
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
    );
    let page = include_str!("page.html").replace("{{nonce}}", &nonce);
    let page = page.replace("{{access}}", &cx.api.auth.to_string());
    Ok(([(CONTENT_SECURITY_POLICY, policy)], Html(page)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_healthy_until_it_begins_to_leave() {
        let states = [NodeState::Alive, NodeState::Leaving, NodeState::Left, NodeState::Shutdown];
        assert_eq!(states.map(|state| health_in(state).is_ok()), [true, false, false, false]);
    }
}
