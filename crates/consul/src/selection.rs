//! The parameters that select and sort members and instances.

use std::collections::HashMap;
use std::time::Duration;

use serde::Serialize;
use serfdom::{Coordinate, Name, Serf, Status};
use serfdom_agent_core::model::selection::Errors;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::Service;

use crate::answer::Answer;
use crate::datacenter::Datacenter;
use crate::error::{ApiError, ApiResult, bad_request};
use crate::filter::Filter;
use crate::filter::shapes::Shape;
use crate::objects::node_id;
use crate::request::Context;

/// What a result depends on, besides its path and the catalog.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct Options {
    pub(crate) datacenter: Datacenter,
    pub(crate) is_passing_only: bool,
    /// The member from which distances count.
    pub(crate) near: Option<String>,
    /// The text of the expression. Its compiled form is too large to keep for each result.
    filter: String,
    pub(crate) tags: Vec<String>,
    node_meta: Vec<(String, String)>,
    is_pretty: bool,
    has_errors: bool,
}

impl Options {
    /// The options of a route that lists the instances of one service.
    pub(crate) fn of_instances(cx: &Context) -> ApiResult<Self> {
        let tags = cx.values("tag").map(str::to_owned).collect();
        Ok(Self { is_passing_only: cx.flag("passing")?, tags, ..Self::of(cx) })
    }

    pub(crate) fn of(cx: &Context) -> Self {
        let pair = |text: &str| {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        };
        let near = cx.value("near").filter(|name| !name.is_empty());

        Self {
            datacenter: cx.requested_datacenter(),
            is_passing_only: false,
            near: near
                .map(|name| if name == "_agent" { cx.core().name().to_string() } else { name.to_owned() }),
            filter: cx.value("filter").unwrap_or_default().to_owned(),
            tags: Vec::new(),
            node_meta: cx.values("node-meta").map(pair).collect(),
            is_pretty: cx.is_pretty(),
            has_errors: cx.errors() == Errors::Included,
        }
    }

    pub(crate) fn has_filter(&self) -> bool {
        !self.filter.is_empty()
    }
}

/// The catalog as one request sees it.
pub(crate) struct View<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) serf: &'a Serf,
    pub(crate) options: &'a Options,
}

impl<'a> View<'a> {
    pub(crate) fn errors(&self) -> Errors {
        if self.options.has_errors { Errors::Included } else { Errors::Omitted }
    }

    /// The name of the requested datacenter.
    pub(crate) fn datacenter(&self) -> &'a str {
        self.options.datacenter.name()
    }

    /// Whether a member is in the requested datacenter.
    pub(crate) fn includes(&self, node: &Node) -> bool {
        self.options.datacenter.includes(self.catalog, node)
    }

    pub(crate) fn answer(&self, value: &impl Serialize) -> Answer {
        Answer::json(value, self.options.is_pretty)
    }

    /// The filter of the request for items of this shape.
    pub(crate) fn filter(&self, shape: Shape) -> ApiResult<Filter> {
        Filter::new(&self.options.filter, shape)
    }

    /// The selected members, in the order of the result.
    pub(crate) fn nodes(&self) -> Vec<&'a Node> {
        let mut nodes: Vec<_> =
            self.listed().filter(|node| self.includes(node) && self.has_meta(node)).collect();
        self.sort(&mut nodes, |node| node);
        nodes
    }

    /// The member of the requested datacenter with this name or ID.
    pub(crate) fn node(&self, name: &str) -> Option<&'a Node> {
        self.node_in_any_site(name).filter(|node| self.includes(node))
    }

    /// Another case matches only if no member has exactly this name.
    fn node_in_any_site(&self, name: &str) -> Option<&'a Node> {
        let is_similar = |node: &&Node| node.name.eq_ignore_ascii_case(name) || node_id(&node.id).is(name);
        self.listed().find(|node| node.name == name).or_else(|| self.listed().find(is_similar))
    }

    /// The selected instances, in the order of the result. The guard applies to this selection.
    pub(crate) fn instances(&self, is_selected: impl Fn(&Node, &Service) -> bool) -> Vec<Instance<'a>> {
        let mut instances = self.catalog.instances(|node, service| {
            is_selected(node, service) && self.matches(node, service) && self.includes(node)
        });
        self.sort(&mut instances, |instance| instance.node);
        instances
    }

    /// The local ones of the selected instances, sorted by member. They may be in any datacenter.
    pub(crate) fn local_instances(&self, is_selected: impl Fn(&Node, &Service) -> bool) -> Vec<Instance<'a>> {
        self.catalog
            .local_instances(|node, service| is_selected(node, service) && self.matches(node, service))
    }

    /// A member that has left is in no result. A failed one stays.
    fn listed(&self) -> impl Iterator<Item = &'a Node> + use<'a> {
        self.catalog.nodes().filter(|node| node.status != Status::Left)
    }

    /// Whether an instance has the requested tags and metadata.
    fn matches(&self, node: &Node, service: &Service) -> bool {
        self.options.tags.iter().all(|tag| service.has_tag(tag)) && self.has_meta(node)
    }

    fn has_meta(&self, node: &Node) -> bool {
        self.options.node_meta.iter().all(|(key, value)| node.tags.get(key) == Some(value))
    }

    pub(crate) fn coordinates(&self) -> HashMap<Name, Coordinate> {
        let mut coordinates: HashMap<_, _> = self.serf.coordinates().into_iter().collect();
        coordinates.extend(self.serf.coordinate().map(|own| (self.serf.name().clone(), own)));
        coordinates
    }

    /// Sorts by the distance from `near`, if that member has a coordinate. Members without one come last.
    pub(crate) fn sort<T>(&self, items: &mut [T], node_of: impl Fn(&T) -> &Node) {
        let Some(origin) = self.options.near.as_ref().and_then(|name| self.node_in_any_site(name)) else {
            return;
        };
        let coordinates = self.coordinates();
        let Some(start) = coordinates.get(&origin.id) else { return };

        items.sort_by_cached_key(|item| {
            let node = node_of(item);
            let distance = coordinates.get(&node.id).map_or(Duration::MAX, |end| start.distance_to(end));
            (node.id != origin.id, distance)
        });
    }
}

/// The handler for a path that ends before its argument.
pub(crate) async fn missing_argument() -> ApiError {
    bad_request("the path is incomplete; add the name of a service or a node, or a status")
}
