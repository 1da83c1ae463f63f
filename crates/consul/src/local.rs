//! The reads of this agent's services and checks. Unlike the catalog, they have each output at once, and wait for no join.

use std::collections::{BTreeMap, BTreeSet};

use axum::Router;
use axum::extract::Path;
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde::Serialize;
use serfdom_config::consul::status::ConsulStatus;
use serfdom_discovery::local::error::RegistryError;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::Service;
use serfdom_discovery::service::announcement::Announcement;

use crate::blocking::{OpenQuery, wait};
use crate::error::{ApiResult, not_found, server_error};
use crate::filter::{Filter, shapes};
use crate::objects::{CheckObject, ServiceObject, node_checks, service_checks};
use crate::request::Context;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/v1/agent/services", get(list_services))
        .route("/v1/agent/service/{*id}", get(show_service))
        .route("/v1/agent/checks", get(list_checks))
        .route("/v1/agent/health/service/id/{*id}", get(health_by_id))
        .route("/v1/agent/health/service/name/{*name}", get(health_by_name))
}

async fn list_services(cx: Context) -> ApiResult {
    let node = local_node(&cx)?;
    let services = node
        .services
        .iter()
        .map(|service| (service.id.as_str(), ServiceObject::local(service).in_datacenter(cx.datacenter())));
    let filter = Filter::of(&cx, shapes::SERVICE)?;
    let by_id: BTreeMap<_, _> = services.filter(|(_, object)| filter.matches(|| object)).collect();
    Ok(cx.json(&by_id))
}

async fn list_checks(cx: Context) -> ApiResult {
    let node = local_node(&cx)?;
    let mut withdrawn = withdrawn(&cx, &node).await;
    // Nomad restarts a task whose check is critical here, so one that passes again must not be.
    for service in node.services.iter().filter(|it| node.rank_of(it).is_some_and(|rank| rank.answers)) {
        withdrawn.remove(service.id.as_str());
    }

    let is_node_kept = withdrawn.is_empty() || withdrawn.len() < node.services.len();
    let mut checks = node_checks(&node, is_node_kept, cx.errors());
    for service in &node.services {
        let is_kept = !withdrawn.contains(service.id.as_str());
        checks.extend(service_checks(&node.name, service, is_kept, cx.errors()));
    }

    let checks = Filter::of(&cx, shapes::CHECK)?.select(checks);

    // The agent's own checks reserve no IDs, so two checks can have the same one. That of a service keeps its key.
    let mut by_id = BTreeMap::new();
    for check in checks.iter().rev() {
        let mut key = check.check_id.to_string();
        while by_id.contains_key(&key) {
            key.push('+');
        }
        by_id.insert(key, check);
    }
    Ok(cx.json(&by_id))
}

/// The IDs of the suspects that have left the rotation of their service. Load balancers poll these routes, so they must
/// agree with those under `health/`.
async fn withdrawn<'a>(cx: &Context, node: &'a Node) -> BTreeSet<&'a str> {
    let mut withdrawn = BTreeSet::new();
    for suspect in node.services.iter().filter(|service| node.doubts(service)) {
        let catalog = cx.core().catalog().current().await;
        let instances = catalog.instances(|_, service| service.has_name(&suspect.name));

        let own = instances.iter().find(|it| it.node.id == node.id && it.service.id == suspect.id);
        if own.is_some_and(|instance| instance.is_withdrawn) {
            withdrawn.insert(suspect.id.as_str());
        }
    }
    withdrawn
}

fn local_node(cx: &Context) -> ApiResult<Node> {
    node_with(cx, cx.core().local().announcement())
}

fn node_with(cx: &Context, announcement: Announcement) -> ApiResult<Node> {
    let node = cx.core().node().local_member().as_ref().and_then(Node::of);
    let node = node.ok_or_else(|| server_error("this node is not running"))?;
    Ok(node.with_announcement(announcement))
}

// One service

/// If the client sends the hash of the current definition, this first waits for another one.
async fn show_service(cx: Context, Path(id): Path<String>) -> ApiResult {
    let limit = wait(&cx)?;
    let mut announcements = cx.core().local().announcements();
    let is_known = || {
        let has_hash =
            |hash| service(&cx, &id).is_ok_and(|it| ServiceObject::without_indexes(&it).hash() == hash);
        cx.value("hash").is_some_and(has_hash)
    };

    if is_known() {
        let change = async { while announcements.changed().await.is_ok() && is_known() {} };
        OpenQuery::new(&cx)?.wait(&cx, change, limit).await?;
    }

    let service = service(&cx, &id)?;
    let mut object = ServiceObject::without_indexes(&service);
    let hash = object.hash();
    object.content_hash = Some(hash.clone());
    let object = object.in_datacenter(cx.datacenter());
    Ok(([("x-consul-contenthash", hash)], cx.json(&object)).into_response())
}

fn service(cx: &Context, id: &str) -> ApiResult<Service> {
    if let Some(service) = cx.core().local().service(id) {
        return Ok(service);
    }

    // The tags of the member may describe it.
    match local_node(cx)?.services.iter().find(|service| service.id == id) {
        Some(service) => Ok(Service::clone(service)),
        None => Err(not_found(RegistryError::Unknown(id.to_owned()))),
    }
}

// Health, for load balancers that read the status code

/// The worst among the checks of a service and of the node. The best is first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Aggregate {
    Passing,
    Warning,
    Critical,
    Maintenance,
}

/// An unknown ID has neither a service nor checks.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Health<'a> {
    aggregated_status: Aggregate,
    service: Option<ServiceObject<'a>>,
    checks: Option<Vec<CheckObject<'a>>>,
}

async fn health_by_id(cx: Context, Path(id): Path<String>, headers: HeaderMap) -> ApiResult {
    let node = match cx.core().local().announcement_of(&id) {
        Some(announcement) => node_with(&cx, announcement)?,
        // The ID of the service in the member's tags depends on the other services.
        None => local_node(&cx)?,
    };
    let Some(service) = node.services.iter().find(|service| service.id == id) else {
        let unknown = Health { aggregated_status: Aggregate::Critical, service: None, checks: None };
        return Ok(health_response(&cx, &headers, None, &unknown));
    };

    let health = Health::of(&cx, &node, service, &withdrawn(&cx, &node).await);
    Ok(health_response(&cx, &headers, Some(health.aggregated_status), &health))
}

/// As in Consul, the name matches only in its own case here.
async fn health_by_name(cx: Context, Path(name): Path<String>, headers: HeaderMap) -> ApiResult {
    let node = local_node(&cx)?;
    let withdrawn = withdrawn(&cx, &node).await;
    let services = node.services.iter().filter(|service| service.name == name);
    let all: Vec<_> = services.map(|service| Health::of(&cx, &node, service, &withdrawn)).collect();

    let worst = all.iter().map(|health| health.aggregated_status).max();
    Ok(health_response(&cx, &headers, worst, &all))
}

/// `status` is `None` if no service matches.
fn health_response(
    cx: &Context,
    headers: &HeaderMap,
    status: Option<Aggregate>,
    body: &impl Serialize,
) -> Response {
    let (code, text) = match status {
        None => (StatusCode::NOT_FOUND, "this node has no such service"),
        Some(Aggregate::Passing) => (StatusCode::OK, "passing"),
        Some(Aggregate::Warning) => (StatusCode::TOO_MANY_REQUESTS, "warning"),
        Some(Aggregate::Critical) => (StatusCode::SERVICE_UNAVAILABLE, "critical"),
        Some(Aggregate::Maintenance) => (StatusCode::SERVICE_UNAVAILABLE, "maintenance"),
    };

    let accepts_text = headers.get(ACCEPT).is_some_and(|value| value.as_bytes().starts_with(b"text/plain"));
    let body =
        if accepts_text || cx.value("format") == Some("text") { text.into_response() } else { cx.json(body) };
    (code, [("x-consul-reason", text)], body).into_response()
}

impl<'a> Health<'a> {
    fn of(cx: &Context, node: &'a Node, service: &'a Service, withdrawn: &BTreeSet<&str>) -> Self {
        let is_kept = !withdrawn.contains(service.id.as_str());
        let mut checks = node_checks(node, is_kept, cx.errors());
        checks.extend(service_checks(&node.name, service, is_kept, cx.errors()));

        let statuses = checks.iter().map(|check| match check.status {
            ConsulStatus::Passing => Aggregate::Passing,
            ConsulStatus::Warning => Aggregate::Warning,
            ConsulStatus::Critical if check.kind == "maintenance" => Aggregate::Maintenance,
            ConsulStatus::Critical => Aggregate::Critical,
        });
        Self {
            aggregated_status: statuses.max().unwrap_or(Aggregate::Passing),
            service: Some(ServiceObject::without_indexes(service).in_datacenter(cx.datacenter())),
            checks: Some(checks),
        }
    }
}
