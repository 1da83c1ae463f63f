//! The results under `/v1/coordinate`: the network coordinates that this agent has received.

use serde::Serialize;
use serde_json::{Value, json};
use serfdom::Coordinate;
use serfdom_discovery::node::Node;

use crate::answer::Answer;
use crate::datacenter;
use crate::datacenter::Datacenter;
use crate::selection::View;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeCoordinate<'a> {
    node: &'a str,
    segment: &'static str,
    coord: Value,
}

pub(crate) fn object(it: &Coordinate) -> Value {
    json!({"Vec": it.vec, "Error": it.error, "Adjustment": it.adjustment, "Height": it.height})
}

pub(crate) fn nodes(view: &View<'_>) -> Answer {
    view.answer(&entries(view, view.nodes()))
}

pub(crate) fn node(view: &View<'_>, name: &str) -> Answer {
    let entries = entries(view, view.node(name));
    if entries.is_empty() { Answer::not_found() } else { view.answer(&entries) }
}

/// Consul lists the servers of each datacenter. Here, all members that are alive stand for it.
pub(crate) fn datacenters(view: &View<'_>, own: &Datacenter) -> Answer {
    let describe = |name: String| {
        let datacenter = datacenter::by_name(own, &name);
        let nodes = view.catalog.nodes().filter(|it| it.is_alive() && datacenter.includes(view.catalog, it));
        json!({"Datacenter": name, "AreaID": "wan", "Coordinates": entries(view, nodes)})
    };
    view.answer(&datacenter::names(own, view.catalog).into_iter().map(describe).collect::<Vec<_>>())
}

/// The entries of those members that have a coordinate.
fn entries<'a>(view: &View<'a>, nodes: impl IntoIterator<Item = &'a Node>) -> Vec<NodeCoordinate<'a>> {
    let coordinates = view.coordinates();
    let entry = |node: &'a Node| {
        Some(NodeCoordinate { node: &node.name, segment: "", coord: object(coordinates.get(&node.id)?) })
    };
    nodes.into_iter().filter_map(entry).collect()
}
