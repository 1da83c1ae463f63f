//! The state of the agent: statistics, summary, metrics, health and readiness.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use axum_extra::extract::Query;
use serfdom::NodeState;
use serfdom_agent_core::core::info::Scripts;
use serfdom_agent_core::core::summary::Summary;
use serfdom_support::text::lossy;

use crate::connection::Context;
use crate::error::{ApiResult, unavailable};
use crate::parameters::NoParameters;

/// The names and values of each section.
pub(crate) type Info = BTreeMap<String, BTreeMap<String, String>>;

/// Get state and statistics of the agent
///
/// Returns the same document as `serf info -format=json`, except that event handlers have no arguments.
#[utoipa::path(get, path = "/v1/info",
    responses((status = 200, description = "Sections of names and values.", body = inline(Info))))]
pub(crate) async fn info(cx: Context, _: Query<NoParameters>) -> Response {
    cx.expensive(|| Json(info_document(&cx))).await
}

pub(crate) fn info_document(cx: &Context) -> Info {
    let mut info = Info::new();
    // Without a token, every client can read this.
    for section in cx.core().info(Scripts::WithoutArguments) {
        let values = section.values().map(|(key, value)| (lossy(key), lossy(value)));
        info.insert(section.name.to_owned(), values.collect());
    }
    info
}

/// Get a summary of the agent's view
///
/// The response is small. Poll it, and read the members or the key-value store only when their revision has changed.
#[utoipa::path(get, path = "/v1/summary", responses((status = 200, description = "The summary.", body = Summary)))]
pub(crate) async fn summary(cx: Context, _: Query<NoParameters>) -> Response {
    cx.expensive(|| Json(cx.core().summary())).await
}

/// Get the metrics for Prometheus
#[utoipa::path(get, path = "/metrics",
    responses((status = 200, description = "The metrics.", body = String, content_type = "text/plain")))]
pub(crate) async fn scrape_metrics(cx: Context) -> ApiResult {
    let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    let page = cx.core().metrics_page().await.map_err(unavailable)?;
    Ok(cx.expensive(|| (headers, page)).await)
}

#[derive(serde::Serialize, utoipa::ToSchema)]
pub(crate) struct Health {
    /// Always `alive`.
    status: &'static str,
}

/// Check whether the node is alive
///
/// The status is 200 while the node is a member, and 503 once it begins to leave.
#[utoipa::path(get, path = "/healthz", security(()),
    responses((status = 200, description = "The node is a member of its cluster.", body = Health)))]
pub(crate) async fn health(cx: Context) -> ApiResult<Json<Health>> {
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

#[derive(serde::Serialize, utoipa::ToSchema)]
pub(crate) struct Ready {
    /// Always `ready`.
    status: &'static str,
    /// For how many seconds the agent has failed to fetch newer values from its peers, or `null`.
    values_lag_seconds: Option<u64>,
}

/// Check whether the agent has caught up
///
/// The status is 200 while the agent has the members, services and key-value store of its cluster, and is not stopping.
/// Otherwise it is 503, with the reason and a remedy.
#[utoipa::path(get, path = "/readyz", security(()),
    responses((status = 200, description = "Clients can rely on the agent.", body = Ready)))]
pub(crate) async fn ready(cx: Context) -> ApiResult<Json<Ready>> {
    cx.core().check_ready().map_err(unavailable)?;

    let lag = cx.core().node().values().status().lag;
    Ok(Json(Ready { status: "ready", values_lag_seconds: lag.map(|lag| lag.as_secs()) }))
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
