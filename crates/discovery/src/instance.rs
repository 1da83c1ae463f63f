//! An instance: a service together with its member. Both decide whether it receives traffic.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::Status;

use crate::health::HealthStatus::{self, Drained, Failed, Failing, Leaving, Passing, Unreachable};
use crate::node::Node;
use crate::outages::{Rank, withdrawn};
use crate::service::Service;

/// One service of one member.
#[derive(Clone, Copy, Debug)]
pub struct Instance<'a> {
    pub node: &'a Node,
    pub service: &'a Service,
    /// Whether the [outage guard](withdrawn) has taken it out of rotation.
    pub is_withdrawn: bool,
}

/// How far a service can rely on an instance, from the least to the most. Only `spare` instances count towards a minimum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Fitness {
    /// Its member is down or unreachable, a check has failed, or it has left the rotation with a closed port.
    #[default]
    Down,
    /// An operator or a deploy has taken it out.
    Drained,
    /// It has left the rotation as a suspect, but may only be busy.
    MayServe,
    /// It is a suspect that stays in rotation, because too few others would remain.
    Serving,
    /// It is in rotation and passes its checks, so it can stand in for any other one.
    Spare,
}

impl<'a> Instance<'a> {
    /// The instances of a member, before the outage guard applies. A member that has left has none.
    pub fn all_of(node: &'a Node) -> impl Iterator<Item = Self> {
        Self::of(node, node.services.iter().map(Arc::as_ref))
    }

    /// Like [`Self::all_of`], for some of its services.
    pub fn of(node: &'a Node, services: impl IntoIterator<Item = &'a Service>) -> impl Iterator<Item = Self> {
        let services = (node.status != Status::Left).then_some(services).into_iter().flatten();
        services.map(move |service| Self { node, service, is_withdrawn: false })
    }

    /// The address for clients. It is usually an IP address or a host name, but Consul's clients can register
    /// any text.
    pub fn address(&self) -> String {
        self.service.free_address().map_or_else(|| self.service.address_on(self.node.ip), str::to_owned)
    }

    /// `HOST:PORT`. `None` without a port, or if the address is neither an IP address nor a host name.
    pub fn endpoint(&self) -> Option<String> {
        if self.service.free_address().is_some() { None } else { self.service.endpoint_on(self.node.ip) }
    }

    /// The current weight for a proxy. The weight 0 is the smallest share in DNS, but an error in nginx.
    pub fn weight(&self) -> u16 {
        current_weight(self.node, self.service).max(1)
    }

    /// The first reason why the instance should receive no traffic.
    pub fn status(&self) -> HealthStatus {
        let is_withdrawn_suspect = self.is_withdrawn && self.node.doubts(self.service);
        let verdict = self.node.verdict_of(self.service).with(Failing, is_withdrawn_suspect);
        verdict.first(&[Failed, Leaving, Drained, Failing, Unreachable]).unwrap_or(Passing)
    }

    /// `None` unless its member is unreachable, it is suspect, or it only listens on loopback.
    pub fn rank(&self) -> Option<Rank> {
        self.node.rank_of(self.service)
    }

    /// The one answer about its health that deploys, drains, weights and the list of problems go by.
    pub fn fitness(&self) -> Fitness {
        if self.status().is_intended() {
            return Fitness::Drained;
        }
        if !self.is_in_service() || self.node.outage.is_some() {
            return Fitness::Down;
        }

        match self.is_withdrawn {
            true if self.is_closed() || self.is_out_on_loopback() => Fitness::Down,
            true => Fitness::MayServe,
            false if self.node.suspects(self.service) => Fitness::Serving,
            false => Fitness::Spare,
        }
    }

    /// Whether its port refuses connections.
    pub fn is_closed(&self) -> bool {
        self.node.is_port_closed(self.service)
    }

    /// Whether it helps to keep a [local answer](crate::locality) local. That doesn't depend on the other instances.
    pub fn is_dependable(&self) -> bool {
        self.is_in_service() && self.rank().is_none()
    }

    /// Whether it only listens on loopback, and other instances have taken its place.
    pub fn is_out_on_loopback(&self) -> bool {
        self.is_withdrawn && self.service.details().is_loopback_only
    }

    /// Whether the instance is fit for traffic, leaving aside whether it is unreachable or suspect.
    pub fn is_in_service(&self) -> bool {
        self.node.verdict_of(self.service).is_in_service()
    }

    /// Whether the instance is in rotation: it is in service, and the outage guard has not withdrawn it.
    pub fn is_available(&self) -> bool {
        self.is_in_service() && !self.is_withdrawn
    }
}

/// The weight of a service on this member, which depends on whether a check warns.
pub fn current_weight(node: &Node, service: &Service) -> u16 {
    if node.warns_of(service) { service.warning_weight() } else { service.weight }
}

/// Applies the [outage guard](withdrawn) to each service of a selection, which must be sorted by member.
pub fn apply_guard(selection: &mut [Instance<'_>]) {
    if selection.iter().all(|instance| instance.rank().is_none()) {
        return;
    }

    let mut by_service = BTreeMap::<String, Vec<usize>>::new();
    for (at, instance) in selection.iter().enumerate().filter(|(_, instance)| instance.is_in_service()) {
        by_service.entry(instance.service.lower_name()).or_default().push(at);
    }

    for positions in by_service.into_values() {
        for at in withdrawn(positions.into_iter().map(|at| (at, selection[at].rank()))) {
            selection[at].is_withdrawn = true;
        }
    }
}
