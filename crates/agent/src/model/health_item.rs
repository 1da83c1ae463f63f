//! The checks and drains of members and of their services, as one flat list for the command line.

use serde::{Deserialize, Serialize};
use serfdom_client::message::Member;

use super::health::{DRAINED, DRAINED_TAG, FAILING_TAG};
use super::members::address;
use super::node::Node;
use super::service::{CheckResult, Service};

/// A check, a drain, or a service that has neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct HealthItem {
    /// The name of the member.
    pub node: String,
    /// The gossip address of the member, as `IP:PORT`.
    pub addr: String,
    /// The name of the service. `None` for a check or a drain of the whole node.
    pub service: Option<String>,
    /// The ID of that service on its member.
    pub service_id: Option<String>,
    /// The name of the check. `None` for a drain, and for a service without checks.
    pub check: Option<String>,
    /// `passing`, `warning`, `failing` or `drained`.
    pub status: String,
    /// The last error of a check that fails or warns, or the reason of a drain. It may be empty.
    pub reason: String,
}

impl HealthItem {
    /// Whether this is a check that fails.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.status == "failing"
    }

    /// Whether this is a drain.
    #[must_use]
    pub fn is_drain(&self) -> bool {
        self.status == "drained"
    }

    /// The drain and the failing checks that the tags of a member name. HashiCorp's agents have only these.
    #[must_use]
    pub fn of_tags(member: &Member) -> Vec<Self> {
        let is_drained = member.tags.get(DRAINED_TAG).is_some_and(|value| *value == DRAINED);
        let failing = member.tags.get(FAILING_TAG).map(ToString::to_string).unwrap_or_default();
        if !is_drained && failing.is_empty() {
            return Vec::new();
        }

        let subject = Self { node: member.name.to_string(), addr: address(member), ..Self::default() };
        let mut items = Vec::from_iter(is_drained.then(|| subject.drain("")));
        for name in failing.split(',').filter(|name| !name.is_empty()) {
            items.push(subject.check(&CheckResult {
                name: name.into(),
                is_failing: true,
                ..CheckResult::default()
            }));
        }
        items
    }

    /// The items of a node, and then those of each service. A drain precedes the checks.
    pub(crate) fn all_of(node: &Node, addr: String) -> Vec<Self> {
        let subject = Self { node: node.name.clone(), addr, ..Self::default() };

        let mut items = Vec::from_iter(node.health.is_drained.then(|| subject.drain(&node.drain_reason)));
        items.extend(node.checks().map(|check| subject.check(&check)));
        for service in &node.services {
            items.extend(subject.service_items(service));
        }
        items
    }

    fn service_items(&self, service: &Service) -> Vec<Self> {
        let subject = Self {
            service: Some(service.name.to_string()),
            service_id: Some(service.id.to_string()),
            ..self.clone()
        };

        let mut items =
            Vec::from_iter(service.is_drained.then(|| subject.drain(&service.details().drain_reason)));
        items.extend(service.checks.iter().map(|check| subject.check(check)));
        if items.is_empty() {
            items.push(Self { status: "passing".into(), ..subject });
        }
        items
    }

    fn drain(&self, reason: &str) -> Self {
        Self { status: "drained".into(), reason: reason.into(), ..self.clone() }
    }

    fn check(&self, check: &CheckResult) -> Self {
        let reason = if check.is_failing || check.is_warning { check.error.clone() } else { String::new() };
        Self { check: Some(check.name.to_string()), status: check.status().into(), reason, ..self.clone() }
    }
}
