//! The catalog: the members for DNS, templates, service discovery and the conditions of event handlers.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::time::Duration;

use serfdom::Member;

use super::names::{Candidate, make_unique};
use super::node::Node;
use super::outages::Outages;
use super::selector::Selector;

/// The reason for the operator while the agent has no full member list.
pub const AWAITS_JOIN: &str = "the agent has found no other member yet";

/// Estimated round-trip times from the local node, by member name.
pub type RoundTrips = HashMap<String, Duration>;

/// The members of a cluster at one time.
#[derive(Debug)]
pub(crate) struct Catalog {
    local: String,
    nodes: Vec<Node>,
    outages: Outages,
    awaits_join: bool,
}

impl Catalog {
    pub(crate) fn new(local: String, members: &[Member], awaits_join: bool) -> Self {
        let mut nodes: Vec<Node> = members.iter().filter_map(Node::of).collect();
        nodes.sort_by(|a, b| a.name.cmp(&b.name));

        let candidates = nodes
            .iter_mut()
            .map(|node| Candidate { is_alive: node.is_alive(), hostname: &mut node.hostname });
        make_unique(candidates.collect());

        Self { local, nodes, outages: Outages::default(), awaits_join }
    }

    pub(crate) fn with_outages(self, outages: Outages) -> Self {
        Self { outages, ..self }
    }

    /// The unreachable members. Service discovery applies them to each selection. Event handlers ignore them.
    pub(crate) fn outages(&self) -> &Outages {
        &self.outages
    }

    /// The name of the local node.
    pub(crate) fn local_name(&self) -> &str {
        &self.local
    }

    pub(crate) fn local_node(&self) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == self.local)
    }

    /// All members that have an IP address, with any status, sorted by name.
    pub(crate) fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The [available](Node::is_available) members that match the selector, unreachable ones included.
    pub(crate) fn available<'a>(&'a self, selector: &'a Selector) -> impl Iterator<Item = &'a Node> {
        self.nodes.iter().filter(|node| node.is_available() && selector.matches(&node.tags))
    }

    /// Whether the agent has no full member list of its cluster yet. The nodes may then be incomplete.
    pub(crate) fn awaits_join(&self) -> bool {
        self.awaits_join
    }
}

/// The round-trip time from the node `local` to a member, if there is an estimate.
pub(crate) fn round_trip(local: &str, member: &str, round_trips: &RoundTrips) -> Option<Duration> {
    if member == local {
        return Some(Duration::ZERO);
    }
    round_trips.get(member).copied()
}
