//! The checks and drains of members and of their services, as one flat list for the command line.

use serfdom_client::remote::health::HealthStatus::{Drained, Failing, Passing};
use serfdom_client::remote::health::{HealthItem, HealthStatus};
use serfdom_discovery::deploy::{Deployment, Stage};
use serfdom_discovery::health::Verdict;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::{CheckResult, Service};

/// The items of a node, and then those of each service. A drain precedes the checks.
pub(crate) fn health_items(node: &Node) -> Vec<HealthItem> {
    let mut subject = HealthItem::default();
    subject.node = node.name.clone();
    subject.addr = node.gossip_address().to_string();

    let mut items = problem_items(&subject, node.tagged, &node.drain_reason);
    items.extend(node.checks().map(|check| check_item(&subject, &check)));
    for service in &node.services {
        items.extend(service_items(subject.clone(), service));
    }
    items
}

fn service_items(mut subject: HealthItem, service: &Service) -> Vec<HealthItem> {
    subject.service = Some(service.name.to_string());
    subject.service_id = Some(service.id.to_string());
    subject.weight_override = service.details().weight_override;
    subject.is_held = Deployment::of(service).is_some_and(|deployment| deployment.stage != Stage::Running);

    let mut items = problem_items(&subject, service.verdict(), &service.details().drain_reason);
    items.extend(service.checks.iter().map(|check| check_item(&subject, check)));
    if items.is_empty() {
        items.push(item(&subject, Passing, ""));
    }
    items
}

/// Failing checks are items of their own.
fn problem_items(subject: &HealthItem, verdict: Verdict, drain_reason: &str) -> Vec<HealthItem> {
    let problems = verdict.without(Failing).problems();
    problems
        .map(|problem| item(subject, problem, if problem == Drained { drain_reason } else { "" }))
        .collect()
}

fn check_item(subject: &HealthItem, check: &CheckResult) -> HealthItem {
    let status = if check.counts_as_failure() { Failing } else { check.status().into() };
    let reason = if status != Passing || check.is_suspect() { check.error.as_str() } else { "" };

    let mut item = item(subject, status, reason);
    item.check = Some(check.name.to_string());
    item
}

fn item(subject: &HealthItem, status: HealthStatus, reason: &str) -> HealthItem {
    let mut item = subject.clone();
    item.status = status.to_string();
    item.reason = reason.to_owned();
    item
}
