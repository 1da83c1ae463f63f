//! An instance: a service together with its member. Both decide whether it receives traffic.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serfdom::Status;

use super::Service;
use crate::model::node::Node;
use crate::model::outages::withdrawn;

/// One service of one member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Instance<'a> {
    pub(crate) node: &'a Node,
    pub(crate) service: &'a Service,
    /// Whether its member is unreachable, and the guard lets it leave the selection.
    is_withdrawn: bool,
}

/// The first reason why an instance should receive no traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InstanceStatus {
    /// Its member has failed.
    Failed,
    /// Its member is leaving.
    Leaving,
    /// The service or its member is drained.
    Drained,
    /// A check of the service or of its member fails.
    Failing,
    /// Its member does not answer. The guard may keep the instance available.
    Unreachable,
    /// There is no such reason.
    Passing,
}

impl InstanceStatus {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Leaving => "leaving",
            Self::Drained => "drained",
            Self::Failing => "failing",
            Self::Unreachable => "unreachable",
            Self::Passing => "passing",
        }
    }
}

impl<'a> Instance<'a> {
    /// The instances of a member, without the guard. A member that has left has none.
    pub(crate) fn all_of(node: &'a Node) -> impl Iterator<Item = Self> {
        let services = if node.status == Status::Left { &[] } else { &node.services[..] };
        services.iter().map(move |service| Self { node, service, is_withdrawn: false })
    }

    /// It is that of the member if the service has a host name.
    pub(crate) fn ip(&self) -> IpAddr {
        self.service.address.unwrap_or(self.node.ip)
    }

    /// The host name, or else the IP address.
    pub(crate) fn address(&self) -> String {
        self.service.address_on(self.node.ip)
    }

    /// `HOST:PORT`, or `None` for a service without a port.
    pub(crate) fn endpoint(&self) -> Option<String> {
        self.service.endpoint_on(self.node.ip)
    }

    pub(crate) fn status(&self) -> InstanceStatus {
        let Self { node, service, .. } = self;
        // Such an instance follows the tags alone, like the answers for its tags.
        let is_node_failing =
            if service.is_from_tags { node.health.is_failing } else { node.has_failing_check() };

        if node.status == Status::Failed {
            InstanceStatus::Failed
        } else if !node.is_alive() {
            InstanceStatus::Leaving
        } else if node.health.is_drained || service.is_drained {
            InstanceStatus::Drained
        } else if is_node_failing || service.is_failing() {
            InstanceStatus::Failing
        } else if node.outage.is_some() {
            InstanceStatus::Unreachable
        } else {
            InstanceStatus::Passing
        }
    }

    /// Whether the instance is available, unless its member is unreachable.
    pub(crate) fn is_in_service(&self) -> bool {
        matches!(self.status(), InstanceStatus::Passing | InstanceStatus::Unreachable)
    }

    /// Whether service discovery publishes the instance in the selection that it is from.
    pub(crate) fn is_available(&self) -> bool {
        self.is_in_service() && !self.is_withdrawn
    }
}

/// Applies the guard against unreachable members to each service of a selection, which is sorted by member.
pub(crate) fn withdraw_unreachable(selection: &mut [Instance<'_>]) {
    if selection.iter().all(|instance| instance.node.outage.is_none()) {
        return;
    }

    let mut by_service = BTreeMap::<String, Vec<usize>>::new();
    for (at, instance) in selection.iter().enumerate().filter(|(_, instance)| instance.is_in_service()) {
        by_service.entry(instance.service.lower_name()).or_default().push(at);
    }

    for positions in by_service.into_values() {
        for at in withdrawn(positions.into_iter().map(|at| (at, selection[at].node.rank()))) {
            selection[at].is_withdrawn = true;
        }
    }
}
