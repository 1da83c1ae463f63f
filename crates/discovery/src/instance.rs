//! An instance: a service together with its member. Both decide whether it receives traffic.

use std::collections::BTreeMap;
use std::sync::Arc;

use serfdom_proto::serf::Status;

use crate::health::HealthStatus::{self, Drained, Failed, Failing, Leaving, Passing, Unreachable};
use crate::node::Node;
use crate::outages::{Rank, withdrawn};
use crate::service::{CheckResult, Service};

/// One service of one member.
#[derive(Clone, Copy, Debug)]
pub struct Instance<'a> {
    pub node: &'a Node,
    pub service: &'a Service,
    /// Whether the [outage guard](withdrawn) has taken it out of rotation.
    pub is_withdrawn: bool,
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

    /// Whether it counts towards a minimum. One that only the outage guard keeps in rotation doesn't.
    pub fn is_dependable(&self) -> bool {
        self.is_in_service() && self.rank().is_none()
    }

    /// Whether nothing proves that it can't serve. A suspect that times out or gives errors may only be busy.
    pub fn may_serve(&self) -> bool {
        let is_refused = self.service.checks.iter().any(CheckResult::is_refused);
        self.is_in_service() && self.node.outage.is_none() && !is_refused && !self.is_out_on_loopback()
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
