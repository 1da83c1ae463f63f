//! The routes of Consul that the agent lacks. They get 501: clients take 404 for an empty result, and retry after 500.

use axum::Router;
use axum::http::{StatusCode, Uri};
use axum::routing::any;
use serfdom_support::text::logged_name;

use crate::error::{ApiError, bad_request, not_found};

const NO_SESSIONS: &str = "Serfdom has no sessions and no locks, because without a quorum both sides of a partition \
    could hold the same lock; use Consul or etcd for leader election";
const NO_CONDITIONS: &str = "Serfdom has no compare-and-set, because without a quorum two nodes could both succeed; \
    write without 'cas' if the last write may win, or else use Consul or etcd";
const NO_TRANSACTIONS: &str = "Serfdom has no transactions, because without a quorum it cannot apply writes together; \
    write each key through /v1/kv";
const NO_ACLS: &str = "Serfdom has no ACLs, because it has no servers to keep them; set 'rpc_auth' to require a token, \
    and create tokens with limited rights with 'serf token'";
const NO_MESH: &str = "Serfdom has no service mesh, because it has no servers to issue certificates; \
    find instances through /v1/health/service";
const NO_QUERIES: &str = "Serfdom has no prepared queries, because it has no servers to keep them; \
    use /v1/health/service with 'tag', 'passing' and 'near', \
    or set 'site' and use /v1/query/SERVICE/execute";
const NO_CATALOG_WRITES: &str = "Serfdom has no central catalog to write to, because each agent announces its own \
    services; use /v1/agent/service/register and /v1/agent/service/deregister, with 'Address' for an external service";
const NO_COORDINATE_WRITES: &str =
    "Serfdom stores no coordinates, because each agent measures its own; read /v1/coordinate/nodes";
const NO_SERVERS: &str = "Serfdom has no servers and no Raft to operate; use 'serf members' and 'serf keys'";
const NO_SNAPSHOTS: &str =
    "Serfdom has no snapshots, because it has no servers; use 'consul kv export' and 'consul kv import'";

/// The reasons by the first segments of a path after `/v1/`.
const REASONS: &[(&str, &str)] = &[
    ("session", NO_SESSIONS),
    ("txn", NO_TRANSACTIONS),
    ("acl", NO_ACLS),
    ("agent/token", NO_ACLS),
    ("connect", NO_MESH),
    ("agent/connect", NO_MESH),
    ("config", NO_MESH),
    ("discovery-chain", NO_MESH),
    ("query", NO_QUERIES),
    ("catalog/register", NO_CATALOG_WRITES),
    ("catalog/deregister", NO_CATALOG_WRITES),
    ("coordinate/update", NO_COORDINATE_WRITES),
    ("operator", NO_SERVERS),
    ("snapshot", NO_SNAPSHOTS),
];

/// The routes that the agent does not translate, with what does their job.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("event", "'serf event' and event handlers"),
    ("agent/join", "'serf join'"),
    ("agent/leave", "'serf leave'"),
    ("agent/force-leave", "'serf force-leave'"),
    ("agent/monitor", "'serf monitor'"),
    ("agent/metrics", "/metrics at 'http_addr'"),
];

/// The first segments of Consul's other routes.
const OTHER_FAMILIES: &[&str] = &[
    "agent",
    "catalog",
    "coordinate",
    "health",
    "status",
    "internal",
    "namespace",
    "namespaces",
    "partition",
    "partitions",
    "peering",
    "peerings",
    "exported-services",
];

/// All other routes are more specific than this one.
pub(crate) fn routes() -> Router {
    Router::new().route("/v1/{*path}", any(refuse))
}

pub(crate) async fn refuse(uri: Uri) -> ApiError {
    refusal(uri.path())
}

/// Refuses a request for a key that has one of the parameters for locks and conditions.
pub(crate) fn check_unconditional(has_parameter: impl Fn(&str) -> bool) -> Result<(), ApiError> {
    if has_parameter("acquire") || has_parameter("release") {
        Err(not_implemented(NO_SESSIONS))
    } else if has_parameter("cas") {
        Err(not_implemented(NO_CONDITIONS))
    } else {
        Ok(())
    }
}

pub(crate) fn not_implemented(reason: impl Into<String>) -> ApiError {
    (StatusCode::NOT_IMPLEMENTED, reason.into())
}

fn refusal(path: &str) -> ApiError {
    let route = path.strip_prefix("/v1/").unwrap_or(path);
    let is_below = |family: &str| {
        route.strip_prefix(family).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let path = logged_name(path.as_bytes());

    if let Some((_, reason)) = REASONS.iter().find(|(family, _)| is_below(family)) {
        not_implemented(*reason)
    } else if let Some((family, replacement)) = REPLACEMENTS.iter().find(|(family, _)| is_below(family)) {
        not_implemented(format!("Serfdom does not serve Consul's route /v1/{family}; use {replacement}"))
    } else if !OTHER_FAMILIES.iter().any(|family| is_below(family)) {
        not_found(format!("Consul's API has no route {path}"))
    } else if route.ends_with('/') {
        bad_request(format!("the path {path} ends with '/'; add the name or ID, or remove the '/'"))
    } else {
        not_implemented(format!("Serfdom does not serve the route {path}"))
    }
}
