//! The catalog as documents for other programs: in the formats that Prometheus and Traefik poll, or by a template.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::{Json, extract::Path, http::StatusCode};
use axum_extra::extract::Query;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

use super::error::{ApiResult, bad_request, unavailable};
use super::{Context, routes::NoParameters};
use crate::model::catalog::{AWAITS_JOIN, Catalog};
use crate::model::names::{identifier, is_hostname};
use crate::model::node::Node;
use crate::model::selector::Selector;
use crate::model::tags::parse_port;
use crate::support::text::quote;
use crate::templates::TemplateError;

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(super) struct PrometheusQuery {
    /// The tags that a member must have, as `KEY=VALUE,KEY=VALUE`. The value `*` matches any value.
    r#where: String,
    /// A port number, or NAME for the port in the tag `port_NAME`. Default: the port in the tag `port`.
    port: String,
    /// Also list members that have failed, fail a check or are drained, so that alerts on `up` see them.
    all: bool,
}

/// A member as a target of Prometheus.
#[derive(Serialize, ToSchema)]
struct TargetGroup {
    /// One address, as `IP:PORT`.
    targets: Vec<String>,
    /// `__meta_serf_name`, `_address`, `_status`, `_available`, and `_tag_KEY` for each tag.
    labels: BTreeMap<String, String>,
}

/// List targets for Prometheus
///
/// This is the document for `http_sd_configs`. Members without a port are left out.
#[utoipa::path(get, path = "/v1/sd/prometheus", params(PrometheusQuery),
    responses((status = 200, description = "One group for each member.", body = [TargetGroup])))]
pub(super) async fn prometheus_targets(cx: Context, Query(query): Query<PrometheusQuery>) -> ApiResult {
    let (endpoint_of, catalog) = (endpoints(&query.r#where, &query.port)?, complete_catalog(&cx).await?);
    let group = |entry: &Node| {
        let targets = vec![endpoint_of(entry)?.to_string()];
        let own = [
            ("name".into(), entry.name.clone()),
            ("address".into(), entry.ip.to_string()),
            ("status".into(), entry.status.to_string()),
            ("available".into(), entry.is_available().to_string()),
        ];
        let tags = entry.tags.iter().map(|(key, value)| (format!("tag_{}", identifier(key)), value.clone()));
        let labels = tags.chain(own).map(|(name, value)| (format!("__meta_serf_{name}"), value)).collect();
        Some(TargetGroup { targets, labels })
    };
    let listed = catalog
        .nodes()
        .iter()
        .filter(|it| it.is_available() || query.all && it.status != serfdom::Status::Left);
    Ok(cx.expensive(|| Json(listed.filter_map(group).collect::<Vec<_>>())).await)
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
    let endpoint_of = endpoints(&query.r#where, query.port.as_deref().unwrap_or("http"))?;
    let (by, catalog) = (query.by.as_deref().unwrap_or("role"), complete_catalog(&cx).await?);
    let document = || {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for entry in catalog.nodes() {
            let Some(name) = entry.tags.get(by).filter(|name| is_hostname(name)) else { continue };
            let Some(endpoint) = endpoint_of(entry) else { continue };
            // A service without available members stays, so that Traefik responds with 503 instead of 404.
            let server = entry.is_available().then(|| json!({"url": format!("http://{endpoint}")}));
            services.entry(name).or_default().extend(server);
        }

        // Traefik rejects an empty object at any other level, and then keeps its previous servers.
        if services.is_empty() {
            return Json(json!({}));
        }

        let service = |(name, servers)| (name, json!({"loadBalancer": {"servers": servers}}));
        Json(json!({"http": {"services": services.into_iter().map(service).collect::<Value>()}}))
    };
    Ok(cx.expensive(document).await)
}

/// Returns a function that gives the address of a member, if the member is selected and has the port.
fn endpoints(selector: &str, port: &str) -> ApiResult<impl Fn(&Node) -> Option<SocketAddr>> {
    let selector: Selector = if selector.is_empty() { "*" } else { selector }.parse().map_err(bad_request)?;
    if port.parse::<i128>().is_ok() && parse_port(port).is_none() {
        return Err(bad_request(format!("invalid port {port}: give a name, or 1 to 65535")));
    }
    Ok(move |entry: &Node| {
        let port = parse_port(port).or_else(|| entry.port(port))?;
        selector.matches(&entry.tags).then(|| SocketAddr::new(entry.ip, port))
    })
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
    let template = cx.service.templates.borrow().iter().find(|it| it.settings.name == name).cloned();
    let Some(template) = template.filter(|_| !name.is_empty()) else {
        let message =
            format!("no template has the name {}; set 'name' in 'templates'", quote(name.as_bytes()));
        return Err((StatusCode::NOT_FOUND, message));
    };
    complete_catalog(&cx).await?;
    // A rendering cannot be cancelled. The task keeps the lock even if the client disconnects.
    let (guard, api) = (cx.rendering.clone().lock_owned().await, cx.api.clone());
    let task = tokio::spawn(async move {
        let _guard = guard;
        template.render(&*api.service.catalog).await.map_err(|error| match error {
            TemplateError::Needs(..) => unavailable(error),
            _ => {
                api.logs.protocol.log(format_args!("cannot render template '{name}': {error}"));
                (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
            }
        })
    });
    task.await.map_err(unavailable)?
}

/// The catalog. While it is incomplete, the error makes clients keep the members that they have.
async fn complete_catalog(cx: &Context) -> ApiResult<Arc<Catalog>> {
    cx.service.catalog.settled().await;
    let catalog = Some(cx.service.catalog.get()).filter(|catalog| !catalog.awaits_join());
    catalog.ok_or_else(|| unavailable(format!("{AWAITS_JOIN}; try again later")))
}
