//! The catalog: members and services for DNS, templates, service discovery and the conditions of event handlers.

mod deploys;
mod editor;
mod slots;
pub mod survey;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::{Knowledge, Member, Readiness};
use serfdom_proto::swim::Name;
use serfdom_proto::text::lossy;

pub use self::editor::Editor;
pub use self::slots::Slot;
use self::slots::Slots;
use crate::instance::{Instance, apply_guard};
use crate::locality::Locality;
use crate::node::Node;
use crate::outages::withdrawn;
use crate::selector::Selector;
use crate::service::Service;

/// The reason for the operator while the agent has no full member list.
pub const AWAITS_JOIN: &str = "the agent has found no other member yet";
/// The reason for the operator while the agent has its members, but not their services.
pub const AWAITS_SERVICES: &str = "the agent has not received the services of its cluster yet";

/// Estimated round-trip times from the local node, by member name.
pub type RoundTrips = HashMap<String, Duration>;

/// The members of a cluster at one time, with their services. Versions share the nodes that have not changed.
#[derive(Clone, Debug)]
pub struct Catalog {
    local: String,
    slots: Slots,
    /// The slots of all nodes, sorted by name.
    order: Arc<Vec<Slot>>,
    knowledge: Knowledge,
    locality: Arc<Locality>,
}

impl Catalog {
    fn empty(local: String) -> Self {
        Self {
            local,
            slots: Slots::default(),
            order: Arc::default(),
            knowledge: Knowledge::default(),
            locality: Arc::default(),
        }
    }

    /// Builds a catalog of members without announced services.
    pub fn new(local: String, members: &[Member], awaits_join: bool) -> Arc<Self> {
        Self::of_nodes(local, members.iter().filter_map(Node::of), awaits_join)
    }

    pub fn of_nodes(local: String, nodes: impl IntoIterator<Item = Node>, awaits_join: bool) -> Arc<Self> {
        let mut editor = Editor::new(local);
        if !awaits_join {
            editor.set_knowledge(Knowledge::of_phase(Readiness::HasState, false));
        }
        for node in nodes {
            editor.insert(node);
        }
        editor.catalog()
    }

    /// The same nodes, as an agent in another place sees them.
    pub fn with_locality(&self, locality: Arc<Locality>) -> Arc<Self> {
        Arc::new(Self { locality, ..self.clone() })
    }

    /// The same nodes, as an agent that knows no suspicions sees them.
    pub fn without_suspicions(&self) -> Arc<Self> {
        let mut catalog = self.clone();
        for &slot in self.order.iter() {
            if let Some(node) = self.node(slot).without_suspicions() {
                catalog.slots.set(slot, Some(Arc::new(node)));
            }
        }
        Arc::new(catalog)
    }

    /// Where the local node is. A reload can change it, which [`Self::changes_since`] does not report.
    pub fn locality(&self) -> &Locality {
        &self.locality
    }

    /// The name of the local node.
    pub fn local_name(&self) -> &str {
        &self.local
    }

    pub fn local_node(&self) -> Option<&Node> {
        self.named(&self.local)
    }

    pub fn named(&self, name: &str) -> Option<&Node> {
        let position = self.order.binary_search_by(|&slot| self.node(slot).name.as_str().cmp(name)).ok()?;
        Some(self.node(self.order[position]))
    }

    /// All members that have an IP address, with any status, sorted by name.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Node> + Clone {
        self.order.iter().map(|&slot| self.node(slot))
    }

    /// The [available](Node::is_available) members that match the selector, unreachable ones included.
    pub fn available<'a>(&'a self, selector: &'a Selector) -> impl Iterator<Item = &'a Node> {
        self.nodes().filter(|node| node.is_available() && node.matches(selector))
    }

    /// The names of those among them that may get a job, which only our own agents can run. Agents must agree on that, so
    /// unreachable members stay. But a member announces its suspicions itself, so the [outage guard](withdrawn) applies
    /// to those.
    pub fn job_candidates<'a>(&'a self, selector: &'a Selector) -> Vec<&'a str> {
        let agents = || self.available(selector).filter(|node| node.is_agent);
        let suspects = withdrawn(agents().map(|node| (node.name.as_str(), node.suspicion())));
        agents().map(|node| node.name.as_str()).filter(|name| !suspects.contains(name)).collect()
    }

    /// The selected instances with any status, sorted by member. For each service, the
    /// [outage guard](crate::outages::withdrawn) decides which of the unreachable and suspect ones stay available.
    pub fn instances(&self, is_selected: impl Fn(&Node, &Service) -> bool) -> Vec<Instance<'_>> {
        let all = self.nodes().flat_map(Instance::all_of);
        let mut selection: Vec<_> =
            all.filter(|instance| is_selected(instance.node, instance.service)).collect();

        apply_guard(&mut selection);
        selection
    }

    /// Like [`Self::instances`], but for each service only those in the nearest zone or site that has enough.
    pub fn local_instances(&self, is_selected: impl Fn(&Node, &Service) -> bool) -> Vec<Instance<'_>> {
        let mut selection = self.instances(is_selected);
        self.locality.retain_local(&mut selection);
        selection
    }

    /// How complete the local node's knowledge of the cluster was when the catalog was built.
    pub fn knowledge(&self) -> Knowledge {
        self.knowledge
    }

    /// Whether clients may get the list of services. An incomplete list is withheld while it is empty,
    /// because clients would drop the instances that they know.
    pub fn serves_services(&self) -> bool {
        let services = self.knowledge.services;
        services.is_whole()
            || (services.is_unconfirmed() && self.nodes().any(|node| !node.services.is_empty()))
    }

    /// Whether no instance has this name and these tags, but one may exist because the catalog is
    /// unconfirmed.
    pub fn may_lack_service(&self, name: Option<&str>, tags: &[String]) -> bool {
        let is_selected = |service: &Service| {
            name.is_none_or(|name| service.has_name(name)) && tags.iter().all(|tag| service.has_tag(tag))
        };
        let selects_all = name.is_none() && tags.is_empty();
        self.knowledge.services.is_unconfirmed()
            && !selects_all
            && !self.nodes().flat_map(Instance::all_of).any(|it| is_selected(it.service))
    }

    /// The slots of [`Self::nodes`].
    pub fn slots(&self) -> &[Slot] {
        &self.order
    }

    /// The node in a slot, if there is one.
    pub fn at(&self, slot: Slot) -> Option<&Arc<Node>> {
        self.slots.get(slot)
    }

    /// The slots whose node was added, changed or removed since an older version. It takes microseconds.
    pub fn changes_since(&self, older: &Self) -> Vec<Slot> {
        self.slots.differences(&older.slots)
    }

    fn node(&self, slot: Slot) -> &Node {
        self.at(slot).expect("the order has only slots with a node")
    }

    /// The position of a node in `order`, or else where to insert it.
    fn position(&self, id: &Name) -> Result<usize, usize> {
        let name = lossy(id.as_bytes());
        self.order.binary_search_by(|&slot| {
            let node = self.node(slot);
            (&node.name, &node.id).cmp(&(&name, id))
        })
    }
}

/// The round-trip time from the node `local` to a member, if there is an estimate.
pub fn round_trip(local: &str, member: &str, round_trips: &RoundTrips) -> Option<Duration> {
    if member == local {
        return Some(Duration::ZERO);
    }
    round_trips.get(member).copied()
}
