//! The document that Traefik polls: a service for each value of a tag, and for each service of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum_extra::extract::Query;
use serde::{Deserialize, Serialize};
use serfdom::Name;
use serfdom_agent_core::model::selection::{AnnouncedNames, selected_on};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::names::is_hostname;
use serfdom_discovery::service::WEIGHT_DEFAULT;
use utoipa::IntoParams;

use super::targets::{Endpoints, Target, withdrawn};
use super::{given, service_selection};
use crate::connection::Context;
use crate::error::{ApiResult, bad_request};
use crate::parameters::switch;
use crate::services::catalog_with_services;

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct TraefikQuery {
    /// The tag whose values name the services. Default: `role`.
    by: Option<String>,
    /// The tags that a member must have, as for Prometheus.
    r#where: String,
    /// A port number or the name of a port, as for Prometheus. Default: `http`. Instances keep their own ports.
    port: Option<String>,
    /// List only this service, and no members by their tags. `*` selects all services.
    #[serde(deserialize_with = "given")]
    service: Option<String>,
    /// List only instances with this tag, and no members by their tags. May be repeated.
    tag: Vec<String>,
    /// Only the local instances of each service. It needs `service` or `tag`. The value may be left out.
    #[serde(deserialize_with = "switch")]
    #[param(value_type = Option<String>, pattern = "^(true|false)?$")]
    local: bool,
}

#[derive(Serialize)]
struct Document {
    /// `None` without services. Traefik rejects an empty object at any other level, and then keeps its previous servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<Http>,
}

#[derive(Serialize)]
struct Http {
    services: BTreeMap<String, HttpService>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HttpService {
    load_balancer: LoadBalancer,
}

#[derive(Serialize)]
struct LoadBalancer {
    servers: Vec<Server>,
}

#[derive(Serialize)]
struct Server {
    url: String,
    /// `None` for the default, which is also Traefik's. Older versions of Traefik have no weights for servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    weight: Option<u16>,
}

/// Instances by the name of their service, in lower case.
type Services<'a> = BTreeMap<String, Vec<Instance<'a>>>;
/// Members by the value of a tag.
type Roles<'a> = BTreeMap<&'a str, Vec<Target<'a>>>;

/// List services for Traefik
///
/// This is the document for Traefik's HTTP provider. It has no routers, so a member cannot claim a host name.
/// Without a service, the document is `{}`.
#[utoipa::path(get, path = "/v1/sd/traefik", params(TraefikQuery), responses((status = 200,
    description = "One service for each value of the tag, and for each announced service.", body = Object)))]
pub(crate) async fn traefik_services(cx: Context, Query(query): Query<TraefikQuery>) -> ApiResult {
    let TraefikQuery { by, r#where, port, service, tag, local } = query;
    let endpoints = Endpoints::parse(&r#where, port.as_deref().unwrap_or("http"))?;
    let selection = service_selection(service, tag, local)?;
    if selection.is_some() && (by.is_some() || port.is_some()) {
        return Err(bad_request(
            "'by' and 'port' only apply to members; either remove them, or remove 'service' and 'tag'",
        ));
    }
    let catalog = catalog_with_services(&cx, &selection.clone().unwrap_or_default()).await?;

    let live = cx.core().catalog().clone();
    let build = move || {
        Json(match selection {
            Some(selection) => {
                let instances = selected_on(&selection, &catalog, |node| node.matches(&endpoints.selector));
                document(&by_service(instances), &Roles::new())
            }
            None => {
                let by = by.as_deref().unwrap_or("role");
                with_roles(&catalog, &endpoints, by, |member, name| live.may_serve_by_tag(member, by, name))
            }
        })
    };
    cx.expensive_on_thread(build).await
}

/// The document with the announced services, and the members that have the tag `by`. `may_serve` decides whether
/// such a member joins an announced service of that name.
fn with_roles(
    catalog: &Catalog,
    endpoints: &Endpoints,
    by: &str,
    may_serve: impl Fn(&Name, &str) -> bool,
) -> Document {
    let announced = AnnouncedNames::of(catalog);
    let instances =
        catalog.instances(|node, service| announced.includes(service) && node.matches(&endpoints.selector));
    let services = by_service(instances);

    let mut roles = Roles::new();
    for node in catalog.nodes() {
        let Some(name) = node.tags.get(by).filter(|name| is_hostname(name)) else { continue };
        let Some(target) = endpoints.of(node) else { continue };
        if services.contains_key(&name.to_ascii_lowercase()) && !may_serve(&node.id, name) {
            continue;
        }
        let targets = roles.entry(name).or_default();

        // An instance replaces its own member only, so the members of a role can change to a service one by one.
        let is_replaced = Instance::all_of(node)
            .any(|instance| instance.service.has_name(name) && announced.includes(instance.service));
        if !is_replaced {
            targets.push(target);
        }
    }
    document(&services, &roles)
}

fn by_service(instances: Vec<Instance<'_>>) -> Services<'_> {
    let mut services = Services::new();
    for instance in instances {
        // In Traefik, `@` in a name selects a provider.
        services.entry(instance.service.safe_name()).or_default().push(instance);
    }
    services
}

fn document(services: &Services<'_>, roles: &Roles<'_>) -> Document {
    let names: BTreeSet<_> = services.keys().map(String::as_str).chain(roles.keys().copied()).collect();
    if names.is_empty() {
        return Document { http: None };
    }

    // A service without available servers stays, so that Traefik responds with 503 instead of 404.
    let service = |name: &str| {
        let instances = services.get(&name.to_ascii_lowercase()).into_iter().flatten();
        let mut servers: Vec<_> =
            instances.filter(|it| it.is_available()).filter_map(instance_server).collect();
        servers.extend(member_servers(roles.get(name).map_or(&[], Vec::as_slice)));
        HttpService { load_balancer: LoadBalancer { servers } }
    };
    let services = names.into_iter().map(|name| (name.to_owned(), service(name))).collect();
    Document { http: Some(Http { services }) }
}

/// `None` for an instance without an endpoint.
fn instance_server(instance: &Instance<'_>) -> Option<Server> {
    let weight = Some(instance.weight()).filter(|weight| *weight != WEIGHT_DEFAULT);
    Some(Server { url: format!("http://{}", instance.endpoint()?), weight })
}

fn member_servers(targets: &[Target<'_>]) -> Vec<Server> {
    let withdrawn = withdrawn(targets);

    let mut servers = Vec::new();
    for Target { node, endpoint } in targets {
        if node.is_available() && !withdrawn.contains(node.name.as_str()) {
            servers.push(Server { url: format!("http://{endpoint}"), weight: None });
        }
    }
    servers
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use serfdom_discovery::testing::catalog;

    use super::*;

    fn servers(lines: &[&str], name: &str) -> Value {
        let endpoints = Endpoints::parse("", "http").expect("valid parameters");
        let document = json!(with_roles(&catalog(lines), &endpoints, "role", |_, _| true));
        document["http"]["services"][name]["loadBalancer"]["servers"].clone()
    }

    #[test]
    fn instance_replaces_only_its_own_member_in_a_role() {
        for role in ["web", "Web"] {
            let lines = [
                &*format!("a 10.0.0.1 alive role={role} port=80 | web 81 failing"),
                &format!("b 10.0.0.2 alive role={role} port=80 | web 81 weight=3"),
                &format!("c 10.0.0.3 alive role={role} port=80"),
            ];
            let wanted = json!([{"url": "http://10.0.0.2:81", "weight": 3}, {"url": "http://10.0.0.3:80"}]);
            assert_eq!(servers(&lines, role), wanted);
        }
    }

    #[test]
    fn tags_make_an_instance_only_beside_an_announced_one() {
        let tagged = "a 10.0.0.1 alive service=web port=80";
        assert_eq!(servers(&[tagged, "b 10.0.0.2 alive | api 81"], "web"), Value::Null);
        assert_eq!(
            servers(&[tagged, "b 10.0.0.2 alive | web 81 drained"], "web"),
            json!([{"url": "http://10.0.0.1:80"}])
        );
    }
}
