//! The catalog as documents for other programs: in the formats that Prometheus and Traefik poll, or by a template.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use axum::{Json, extract::Path, http::StatusCode};
use axum_extra::extract::Query;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use serfdom::Status;
use utoipa::{IntoParams, ToSchema};

use super::error::{ApiResult, bad_request, try_later, unavailable};
use super::{Context, routes::NoParameters};
use crate::core::rendering::RenderError;
use crate::model::catalog::Catalog;
use crate::model::names::{identifier, is_hostname};
use crate::model::node::Node;
use crate::model::outages;
use crate::model::selector::Selector;
use crate::model::tags::parse_port;
use crate::templates::TemplateError;

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(super) struct PrometheusQuery {
    /// The tags that a member must have, as `KEY=VALUE,KEY=VALUE`. The value `*` matches any value.
    r#where: String,
    /// A port number, or NAME for the port in the tag `port_NAME`. Default: the port in the tag `port`.
    port: String,
    /// Also list members that have failed, are unreachable, fail a check or are drained, so that alerts on `up` see
    /// them.
    all: bool,
}

/// A member as a target of Prometheus.
#[derive(Serialize, ToSchema)]
struct TargetGroup {
    /// One address, as `IP:PORT`.
    targets: Vec<String>,
    /// `__meta_serf_name`, `_address`, `_status`, `_available`, `_unreachable`, and `_tag_KEY` for each tag.
    labels: BTreeMap<String, String>,
}

/// List targets for Prometheus
///
/// This is the document for `http_sd_configs`. Members without a port are left out.
#[utoipa::path(get, path = "/v1/sd/prometheus", params(PrometheusQuery),
    responses((status = 200, description = "One group for each member.", body = [TargetGroup])))]
pub(super) async fn prometheus_targets(cx: Context, Query(query): Query<PrometheusQuery>) -> ApiResult {
    let endpoints = Endpoints::parse(&query.r#where, &query.port)?;
    let catalog = complete_catalog(&cx).await?;

    let document = || {
        let targets: Vec<_> = catalog.nodes().filter_map(|node| endpoints.of(node)).collect();
        let withdrawn = withdrawn(&targets);

        let mut groups = Vec::new();
        for Target { node, endpoint } in targets {
            let is_available = node.is_available() && !withdrawn.contains(node.name.as_str());
            if is_available || (query.all && node.status != Status::Left) {
                let labels = labels(node, is_available);
                groups.push(TargetGroup { targets: vec![endpoint.to_string()], labels });
            }
        }
        Json(groups)
    };
    Ok(cx.expensive(document).await)
}

/// The names of the unreachable members that leave these targets.
fn withdrawn<'a>(targets: &[Target<'a>]) -> BTreeSet<&'a str> {
    let available = targets.iter().filter(|target| target.node.is_available());
    outages::withdrawn(available.map(|target| (target.node.name.as_str(), target.node.rank())))
}

fn labels(node: &Node, is_available: bool) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    for (key, value) in &node.tags {
        labels.insert(format!("__meta_serf_tag_{}", identifier(key)), value.clone());
    }
    labels.insert("__meta_serf_name".into(), node.name.clone());
    labels.insert("__meta_serf_address".into(), node.ip.to_string());
    labels.insert("__meta_serf_status".into(), node.status.to_string());
    labels.insert("__meta_serf_available".into(), is_available.to_string());

    let is_unreachable = node.outage.is_some();
    labels.insert("__meta_serf_unreachable".into(), is_unreachable.to_string());
    labels
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(super) struct TraefikQuery {
    /// The tag whose values name the services. Default: `role`.
    by: Option<String>,
    /// The tags that a member must have, as for Prometheus.
    r#where: String,
    /// A port number or the name of a port, as for Prometheus. Default: `http`.
    port: Option<String>,
}

/// List services for Traefik
///
/// This is the document for Traefik's HTTP provider. It has no routers, so a member cannot claim a host name.
/// Without a service, the document is `{}`.
#[utoipa::path(get, path = "/v1/sd/traefik", params(TraefikQuery),
    responses((status = 200, description = "One service for each value of the tag.", body = Object)))]
pub(super) async fn traefik_services(cx: Context, Query(query): Query<TraefikQuery>) -> ApiResult {
    let endpoints = Endpoints::parse(&query.r#where, query.port.as_deref().unwrap_or("http"))?;
    let by = query.by.as_deref().unwrap_or("role");
    let catalog = complete_catalog(&cx).await?;

    let document = || {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for node in catalog.nodes() {
            let Some(name) = node.tags.get(by).filter(|name| is_hostname(name)) else { continue };
            let Some(target) = endpoints.of(node) else { continue };
            services.entry(name).or_default().push(target);
        }

        // Traefik rejects an empty object at any other level, and then keeps its previous servers.
        if services.is_empty() {
            return Json(json!({}));
        }

        let services = services.iter().map(|(name, targets)| (*name, traefik_service(targets)));
        Json(json!({"http": {"services": services.collect::<Value>()}}))
    };
    Ok(cx.expensive(document).await)
}

/// A service without available members stays, so that Traefik responds with 503 instead of 404.
fn traefik_service(targets: &[Target<'_>]) -> Value {
    let withdrawn = withdrawn(targets);

    let mut servers = Vec::new();
    for Target { node, endpoint } in targets {
        if node.is_available() && !withdrawn.contains(node.name.as_str()) {
            servers.push(json!({"url": format!("http://{endpoint}")}));
        }
    }
    json!({"loadBalancer": {"servers": servers}})
}

/// A selected member, with the address of its service.
struct Target<'a> {
    node: &'a Node,
    endpoint: SocketAddr,
}

/// The members that a client selects, and their port.
struct Endpoints<'a> {
    selector: Selector,
    /// A number, or the name of a service.
    port: &'a str,
}

impl<'a> Endpoints<'a> {
    fn parse(selector: &str, port: &'a str) -> ApiResult<Self> {
        let selector =
            if selector.is_empty() { Selector::default() } else { selector.parse().map_err(bad_request)? };

        let is_number = port.parse::<i128>().is_ok();
        if is_number && parse_port(port).is_none() {
            return Err(bad_request(format!("invalid port {port}: give a name, or 1 to 65535")));
        }
        Ok(Self { selector, port })
    }

    /// A member with its address, if the member is selected and has the port.
    fn of<'n>(&self, node: &'n Node) -> Option<Target<'n>> {
        if !self.selector.matches(&node.tags) {
            return None;
        }
        let port = parse_port(self.port).or_else(|| node.port(self.port))?;
        Some(Target { node, endpoint: SocketAddr::new(node.ip, port) })
    }
}

/// Render a template
///
/// Only templates with a `name` in the configuration are served. The status is 503 while `needs` is not met.
#[utoipa::path(get, path = "/v1/render/{name}",
    params(("name" = String, Path, description = "The name of the template.")),
    responses((status = 200, description = "The result.", body = String, content_type = "text/plain")))]
pub(super) async fn render(
    cx: Context,
    Path(name): Path<String>,
    _: Query<NoParameters>,
) -> ApiResult<String> {
    cx.core().render(&name).await.map_err(|error| match error {
        RenderError::UnknownName(_) => (StatusCode::NOT_FOUND, error.to_string()),
        RenderError::Incomplete(_) => try_later(error),
        RenderError::Template(TemplateError::Needs(..)) | RenderError::Interrupted(_) => unavailable(error),
        RenderError::Template(_) => {
            cx.api.logs.protocol.log(format_args!("cannot render template '{name}': {error}"));
            (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
        }
    })
}

async fn complete_catalog(cx: &Context) -> ApiResult<Arc<Catalog>> {
    cx.core().catalog().complete().await.map_err(try_later)
}
