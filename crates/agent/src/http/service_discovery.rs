//! `/v1/sd/*`: the members in the formats that Prometheus and Traefik poll.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use axum_extra::extract::Query;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

use super::Api;
use super::error::ApiError;
use crate::catalog::{Entry, InvalidSelector, Selector, identifier, is_hostname, parse_port};

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(super) struct PrometheusParameters {
    /// The tags that a member must have, as `KEY=VALUE,KEY=VALUE`. The value `*` matches any value.
    #[serde(rename = "where")]
    selector: String,
    /// A port number, or NAME for the port in the tag `port_NAME`. Default: the port in the tag `port`.
    port: String,
    /// Also list members that have failed, fail a check or are drained, so that alerts on `up` see them.
    all: bool,
}

/// A member as a target of Prometheus.
#[derive(Serialize, ToSchema)]
pub(super) struct TargetGroup {
    /// One address, as `IP:PORT`.
    targets: Vec<String>,
    /// `__meta_serf_name`, `_address`, `_status`, `_available`, and `_tag_KEY` for each tag.
    labels: BTreeMap<String, String>,
}

/// List targets for Prometheus
///
/// This is the document for `http_sd_configs`. Members without a port are left out.
#[utoipa::path(get, path = "/v1/sd/prometheus", params(PrometheusParameters), responses((status = 200, description = "One group for each member.", body = [TargetGroup])))]
pub(super) async fn prometheus_targets(
    State(api): State<Arc<Api>>,
    Query(parameters): Query<PrometheusParameters>,
) -> Result<Response, ApiError> {
    let endpoints = Endpoints::parse(&parameters.selector, &parameters.port)?;
    let group = |entry: &Entry| {
        let targets = vec![endpoints.of(entry)?.to_string()];
        let own = [
            ("name".into(), entry.name.clone()),
            ("address".into(), entry.ip.to_string()),
            ("status".into(), entry.status.clone()),
            ("available".into(), entry.is_available().to_string()),
        ];
        let tags = entry.tags.iter().map(|(key, value)| (format!("tag_{}", identifier(key)), value.clone()));
        let labels = tags.chain(own).map(|(name, value)| (format!("__meta_serf_{name}"), value)).collect();
        Some(TargetGroup { targets, labels })
    };
    let is_listed = |entry: &&Entry| entry.is_available() || parameters.all && entry.status != "left";
    let catalog = api.complete_catalog()?;
    Ok(api
        .expensive(|| Json(catalog.entries.iter().filter(is_listed).filter_map(group).collect::<Vec<_>>()))
        .await)
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(super) struct TraefikParameters {
    /// The tag whose values name the services. Default: `role`.
    by: Option<String>,
    /// The tags that a member must have, as for Prometheus.
    #[serde(rename = "where")]
    selector: String,
    /// A port number or the name of a port, as for Prometheus. Default: `http`.
    port: Option<String>,
}

/// List services for Traefik
///
/// This is the document for Traefik's HTTP provider. It has no routers, so a member cannot claim a host name.
#[utoipa::path(get, path = "/v1/sd/traefik", params(TraefikParameters), responses((status = 200, description = "One service for each value of the tag.", body = Object)))]
pub(super) async fn traefik_services(
    State(api): State<Arc<Api>>,
    Query(parameters): Query<TraefikParameters>,
) -> Result<Response, ApiError> {
    let endpoints = Endpoints::parse(&parameters.selector, parameters.port.as_deref().unwrap_or("http"))?;
    let (by, catalog) = (parameters.by.as_deref().unwrap_or("role"), api.complete_catalog()?);
    let document = || {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for entry in &catalog.entries {
            if let Some(name) = entry.tags.get(by).filter(|name| is_hostname(name))
                && let Some(endpoint) = endpoints.of(entry)
            {
                // A service without available members stays, so that Traefik responds with 503 instead of 404.
                let server = entry.is_available().then(|| json!({"url": format!("http://{endpoint}")}));
                services.entry(name).or_default().extend(server);
            }
        }
        let services: Value = services
            .into_iter()
            .map(|(name, servers)| (name, json!({"loadBalancer": {"servers": servers}})))
            .collect();
        Json(json!({"http": {"services": services}}))
    };
    Ok(api.expensive(document).await)
}

/// The members and the port that a client asks for.
struct Endpoints<'a> {
    selector: Selector,
    port: &'a str,
}

impl<'a> Endpoints<'a> {
    fn parse(selector: &str, port: &'a str) -> Result<Self, ApiError> {
        let selector = if selector.is_empty() { "*" } else { selector };
        let selector =
            selector.parse().map_err(|error: InvalidSelector| ApiError::bad_request(error.to_string()))?;
        if port.parse::<i128>().is_ok() && parse_port(port).is_none() {
            return Err(ApiError::bad_request(format!("invalid port {port}: give a name, or 1 to 65535")));
        }
        Ok(Self { selector, port })
    }

    /// The address of a member, if it is selected and has the port.
    fn of(&self, entry: &Entry) -> Option<SocketAddr> {
        let port = parse_port(self.port).or_else(|| entry.port(self.port))?;
        self.selector.matches(&entry.tags).then(|| SocketAddr::new(entry.ip, port))
    }
}
