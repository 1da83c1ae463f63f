//! `/v1/query/NAME/execute`: the local instances of the service `NAME`, in the form of Consul's prepared queries.
//!
//! As in Consul, the request never blocks, and the order is random unless it has `near`.

use std::hash::{BuildHasher, RandomState};

use axum::Router;
use axum::extract::Path;
use axum::routing::get;
use serde::Serialize;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::locality::{Group, Locality};
use serfdom_discovery::node::Node;
use serfdom_discovery::service::Service;

use crate::blocking::{Source, indexed};
use crate::datacenter;
use crate::error::ApiResult;
use crate::health::Entry;
use crate::request::{Context, invalid};
use crate::selection::{Options, View};
use crate::source::Members;

/// The index of each result, as in Consul.
const INDEX: u64 = 1;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct QueryResult<'a> {
    service: &'a str,
    nodes: Vec<Entry<'a>>,
    #[serde(rename = "DNS")]
    dns: DnsOptions,
    /// The datacenter of the nearest instance. Each node has its own.
    datacenter: String,
    /// The number of steps from the requested datacenter to that one.
    failovers: usize,
}

#[derive(Serialize)]
struct DnsOptions {
    #[serde(rename = "TTL")]
    ttl: &'static str,
}

pub(crate) fn routes() -> Router {
    Router::new().route("/v1/query/{name}/execute", get(execute))
}

async fn execute(cx: Context, Path(name): Path<String>) -> ApiResult {
    let options = Options::of_instances(&cx)?;
    let limit = limit(&cx)?;
    let (catalog, serf) = Members::state(cx.core()).await?;
    let view = View { catalog: &catalog, serf: &serf, options: &options };

    let own = &cx.api.datacenter;
    let is_own = options.datacenter == *own;
    let mut instances = available_instances(&view, &name, is_own);
    instances.truncate(limit);

    let locality = catalog.locality();
    let nearest = instances.iter().map(|instance| instance.node).min_by_key(|node| locality.group_of(node));
    let (datacenter, failovers) = match nearest {
        Some(node) if is_own => (datacenter::name_of(own, &catalog, node), failovers(locality, node)),
        _ => (view.datacenter().to_owned(), 0),
    };

    let names: Vec<_> = instances.iter().map(|it| datacenter::name_of(own, &catalog, it.node)).collect();
    let nodes = instances.iter().zip(&names).map(|(it, name)| Entry::new(*it, name, view.errors())).collect();
    let result = QueryResult { service: &name, nodes, dns: DnsOptions { ttl: "" }, datacenter, failovers };
    Ok(indexed(INDEX, view.answer(&result)))
}

/// The instances in the order of the result. The agent has no failover list for another datacenter than its own.
fn available_instances<'a>(view: &View<'a>, name: &str, is_own: bool) -> Vec<Instance<'a>> {
    let is_selected = |node: &Node, service: &Service| {
        service.has_name(name) && !(view.options.is_passing_only && node.warns_of(service))
    };
    let mut instances = if is_own { view.local_instances(is_selected) } else { view.instances(is_selected) };
    instances.retain(Instance::is_available);

    // Many clients take the first instance.
    let random = RandomState::new();
    instances.sort_by_cached_key(|instance| random.hash_one((&instance.node.name, &instance.service.id)));

    view.sort(&mut instances, |instance| instance.node);
    instances
}

/// The position of a member's site in `site_failover`, from 1. The own site has 0, and all others follow the list.
fn failovers(locality: &Locality, node: &Node) -> usize {
    match locality.group_of(node) {
        Group::Zone | Group::Site => 0,
        Group::Failover(index) => index + 1,
        Group::All => locality.failover.len() + 1,
    }
}

/// The maximum number of instances. In the parameter, 0 stands for all.
fn limit(cx: &Context) -> ApiResult<usize> {
    let Some(text) = cx.value("limit").filter(|text| !text.is_empty()) else { return Ok(usize::MAX) };
    match text.parse::<usize>() {
        Ok(0) => Ok(usize::MAX),
        Ok(limit) => Ok(limit),
        Err(_) => Err(invalid("limit", text, "use a number of instances, or 0 for all")),
    }
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::testing::node;

    use super::*;

    #[test]
    fn failovers_count_the_steps_to_a_site() {
        let failover = vec!["fra".to_owned(), "lon".to_owned()];
        let locality = Locality { site: Some("ams".to_owned()), failover, ..Locality::default() };

        for (site, wanted) in [("ams", 0), ("fra", 1), ("lon", 2), ("nyc", 3)] {
            let member = node(&format!("a 10.0.0.1 alive site={site}"));
            assert_eq!(failovers(&locality, &member), wanted, "{site}");
        }
    }
}
