//! The results under `/v1/catalog`. They list instances in any state of health.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::node::Node;

use crate::answer::Answer;
use crate::error::ApiResult;
use crate::filter::{Filter, shapes};
use crate::objects::{FlatEntry, NodeObject, ServiceObject};
use crate::selection::View;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeWithServices<'a, S> {
    node: Option<NodeObject<'a>>,
    services: S,
}

pub(crate) fn services(view: &View<'_>) -> ApiResult<Answer> {
    let filter = view.filter(shapes::FLAT_ENTRY)?;
    let instances =
        view.instances(|node, service| filter.matches(|| FlatEntry::new(node, service, view.datacenter())));

    let mut tags = BTreeMap::<&str, BTreeSet<&str>>::new();
    for service in instances.iter().map(|instance| instance.service) {
        tags.entry(&service.name).or_default().extend(service.tags.iter().map(|tag| tag.as_str()));
    }

    Ok(view.answer(&tags).also_following(&definitions(&instances)))
}

/// Some clients read the instances again only when the index of a list of services or checks rises. As in Consul, each
/// registration raises it.
pub(crate) fn definitions(instances: &[Instance<'_>]) -> Answer {
    let all = instances.iter().map(|it| (&it.node.name, it.node.ip, ServiceObject::local(it.service)));
    Answer::json(&all.collect::<Vec<_>>(), false)
}

pub(crate) fn service(view: &View<'_>, name: &str) -> ApiResult<Answer> {
    let instances = view.instances(|_, service| service.has_name(name));
    let entries = instances.iter().map(|it| FlatEntry::new(it.node, it.service, view.datacenter()));
    Ok(view.answer(&view.filter(shapes::FLAT_ENTRY)?.select(entries)))
}

pub(crate) fn nodes(view: &View<'_>) -> ApiResult<Answer> {
    let nodes = view.nodes().into_iter().map(|node| NodeObject::new(node, view.datacenter()));
    Ok(view.answer(&view.filter(shapes::NODE)?.select(nodes)))
}

/// A node with its services by their IDs.
pub(crate) fn node(view: &View<'_>, name: &str) -> ApiResult<Answer> {
    let filter = view.filter(shapes::SERVICE)?;
    Ok(view.answer(&view.node(name).map(|node| NodeWithServices {
        node: Some(NodeObject::new(node, view.datacenter())),
        services: services_of(node, &filter),
    })))
}

/// A node with a list of its services.
pub(crate) fn node_services(view: &View<'_>, name: &str) -> ApiResult<Answer> {
    let filter = view.filter(shapes::SERVICE)?;
    let node = view.node(name);
    Ok(view.answer(&NodeWithServices {
        node: node.map(|node| NodeObject::new(node, view.datacenter())),
        services: node.map(|node| services_of(node, &filter).into_values().collect::<Vec<_>>()),
    }))
}

fn services_of<'a>(node: &'a Node, filter: &Filter) -> BTreeMap<&'a str, ServiceObject<'a>> {
    let services = node.services.iter().map(|it| (it.id.as_str(), ServiceObject::new(it)));
    services.filter(|(_, object)| filter.matches(|| object)).collect()
}
