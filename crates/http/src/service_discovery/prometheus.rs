//! The document that Prometheus polls: members, or the instances of services.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use axum::Json;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum_extra::extract::Query;
use serde::{Deserialize, Serialize, Serializer};
use serfdom::Status;
use serfdom::proto::serf::Readiness;
use serfdom_agent_core::model::selection::selected_on;
use serfdom_client::remote::services::Selection;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::deploy::exported_meta;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::names::identifier;
use serfdom_discovery::node::Node;
use serfdom_discovery::selector::Selector;
use utoipa::{IntoParams, ToSchema};

use super::targets::{Endpoints, Target, withdrawn};
use super::{given, service_selection};
use crate::connection::Context;
use crate::error::{ApiResult, bad_request, try_later};
use crate::parameters::switch;
use crate::services::catalog_with_services;

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct PrometheusQuery {
    /// The tags that a member must have, as `KEY=VALUE,KEY=VALUE`. The value `*` matches any value.
    r#where: String,
    /// A port number, or NAME for the port in the tag `port_NAME`. Default: the port in the tag `port`.
    port: String,
    /// Also list members that have failed, are unreachable, fail a check or are drained, so that alerts on `up` see
    /// them.
    all: bool,
    /// List the instances of this service instead of members. `*` selects all services.
    #[serde(deserialize_with = "given")]
    service: Option<String>,
    /// List only instances with this tag. May be repeated. Without `service`, it applies to all services.
    tag: Vec<String>,
    /// Only the local instances of each service. It needs `service` or `tag`. The value may be left out.
    #[serde(deserialize_with = "switch")]
    #[param(value_type = Option<String>, pattern = "^(true|false)?$")]
    local: bool,
}

/// A member or an instance as a target of Prometheus.
#[derive(Serialize, ToSchema)]
struct TargetGroup {
    /// One address, as `HOST:PORT`. An instance without a port, or with a URL as its address, has only the address.
    targets: Vec<String>,
    /// `__meta_serf_name`, `_address`, `_status`, `_available`, `_unreachable`, and `_tag_KEY` for each tag. An instance
    /// also has `__meta_serf_service`, and `_service_` with `id`, `address`, `port`, `weight`, `status`, `tags` and
    /// `meta_KEY`.
    labels: BTreeMap<String, String>,
}

/// List targets for Prometheus
///
/// This is the document for `http_sd_configs`. Members without a port are left out.
#[utoipa::path(get, path = "/v1/sd/prometheus", params(PrometheusQuery),
    responses((status = 200, description = "One group for each member or instance.", body = [TargetGroup])))]
pub(crate) async fn prometheus_targets(cx: Context, Query(query): Query<PrometheusQuery>) -> ApiResult {
    let PrometheusQuery { r#where, port, all, service, tag, local } = query;
    let endpoints = Endpoints::parse(&r#where, &port)?;

    let Some(selection) = service_selection(service, tag, local)? else {
        cx.core().catalog().require(Readiness::HasMembers).await.map_err(try_later)?;
        let catalog = cx.core().catalog().settled().await;
        return cx.expensive_on_thread(move || Json(members(&catalog, &endpoints, all))).await;
    };
    if !port.is_empty() {
        return Err(bad_request(
            "'port' does not apply to services, which have their own ports; either remove 'port', or \
             remove 'service' and 'tag'",
        ));
    }

    let catalog = catalog_with_services(&cx, &selection).await?;
    cx.expensive_on_thread(move || instances(&catalog, &endpoints.selector, &selection, all)).await
}

fn members(catalog: &Catalog, endpoints: &Endpoints, all: bool) -> Vec<TargetGroup> {
    let targets: Vec<_> = catalog.nodes().filter_map(|node| endpoints.of(node)).collect();
    let withdrawn = withdrawn(&targets);

    let mut groups = Vec::new();
    for Target { node, endpoint } in targets {
        let is_available = node.is_available() && !withdrawn.contains(node.name.as_str());
        if is_available || (all && node.status != Status::Left) {
            let labels = member_labels(node, is_available);
            groups.push(TargetGroup { targets: vec![endpoint.to_string()], labels });
        }
    }
    groups
}

/// Encodes one group at a time. The labels of all instances would take several times the memory of the document.
fn instances(catalog: &Catalog, members: &Selector, selection: &Selection, all: bool) -> Response {
    let selected = selected_on(selection, catalog, |node| node.matches(members));
    let listed = selected.iter().filter(|instance| all || instance.is_available());

    let group = |instance: &Instance<'_>| {
        let target = instance.endpoint().unwrap_or_else(|| bare_target(instance));
        TargetGroup { targets: vec![target], labels: instance_labels(instance) }
    };

    let mut json = serde_json::Serializer::new(Vec::new());
    json.collect_seq(listed.map(group)).expect("maps have string keys, and the output is in memory");
    ([(CONTENT_TYPE, "application/json")], json.into_inner()).into_response()
}

/// The address alone, as the Blackbox exporter takes it. Prometheus needs brackets around an IPv6 address.
fn bare_target(instance: &Instance<'_>) -> String {
    let address = instance.address();
    if address.parse::<Ipv6Addr>().is_ok() { format!("[{address}]") } else { address }
}

fn member_labels(node: &Node, is_available: bool) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    for (key, value) in node.tags.iter() {
        labels.insert(format!("__meta_serf_tag_{}", identifier(key)), value.to_owned());
    }
    labels.insert("__meta_serf_name".into(), node.name.clone());
    labels.insert("__meta_serf_address".into(), node.ip.to_string());
    labels.insert("__meta_serf_status".into(), node.status.to_string());
    labels.insert("__meta_serf_available".into(), is_available.to_string());

    let is_unreachable = node.outage.is_some();
    labels.insert("__meta_serf_unreachable".into(), is_unreachable.to_string());
    labels
}

fn instance_labels(instance: &Instance<'_>) -> BTreeMap<String, String> {
    let service = instance.service;
    let mut labels = member_labels(instance.node, instance.is_available());

    for (key, value) in exported_meta(service).iter() {
        labels.insert(format!("__meta_serf_service_meta_{}", identifier(key)), value.to_owned());
    }
    labels.insert("__meta_serf_service".into(), service.lower_name());
    labels.insert("__meta_serf_service_id".into(), service.id.to_string());
    labels.insert("__meta_serf_service_address".into(), instance.address());
    labels.insert("__meta_serf_service_port".into(), service.port.to_string());
    labels.insert("__meta_serf_service_weight".into(), instance.weight().to_string());
    labels.insert("__meta_serf_service_status".into(), instance.status().as_str().to_owned());

    // With a comma at both ends, `.*,v2,.*` matches a tag at any position.
    let tags = if service.tags.is_empty() { String::new() } else { format!(",{},", service.tags.join(",")) };
    labels.insert("__meta_serf_service_tags".into(), tags);
    labels
}
