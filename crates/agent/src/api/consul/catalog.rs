//! The results under `/v1/catalog`. They list instances in any state of health.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::blocking::Answer;
use super::objects::{FlatEntry, NodeObject, ServiceObject};
use super::selection::View;
use crate::model::instance::Instance;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeWithServices<'a> {
    node: NodeObject<'a>,
    services: BTreeMap<&'a str, ServiceObject<'a>>,
}

pub(super) fn services(view: &View<'_>) -> Answer {
    let instances = view.instances(|_| true);
    let mut tags = BTreeMap::<&str, BTreeSet<&str>>::new();
    for service in instances.iter().map(|instance| instance.service) {
        tags.entry(&service.name).or_default().extend(service.tags.iter().map(|tag| tag.as_str()));
    }

    view.answer(&tags).also_following(&definitions(&instances))
}

/// Some clients read the instances again only when the index of a list of services or checks rises. As in Consul, each
/// registration raises it.
pub(super) fn definitions(instances: &[Instance<'_>]) -> Answer {
    let all = instances.iter().map(|it| (&it.node.name, it.node.ip, ServiceObject::local(it.service)));
    Answer::json(&all.collect::<Vec<_>>(), false)
}

pub(super) fn service(view: &View<'_>, name: &str) -> Answer {
    let instances = view.instances(|service| service.has_name(name));
    let entries = instances.iter().map(|it| FlatEntry::new(it.node, it.service, view.datacenter()));
    view.answer(&entries.collect::<Vec<_>>())
}

pub(super) fn nodes(view: &View<'_>) -> Answer {
    let nodes = view.nodes().into_iter().map(|node| NodeObject::new(node, view.datacenter()));
    view.answer(&nodes.collect::<Vec<_>>())
}

pub(super) fn node(view: &View<'_>, name: &str) -> Answer {
    view.answer(&view.node(name).map(|node| NodeWithServices {
        node: NodeObject::new(node, view.datacenter()),
        services: node.services.iter().map(|it| (it.id.as_str(), ServiceObject::new(it))).collect(),
    }))
}
