//! The results under `/v1/health`, and the check `serfHealth`, which says whether a member answers.
//!
//! That check is critical as soon as a member is unreachable, long before it is declared failed. The guard limits this
//! to half of the instances of a selection, as it does in DNS. A suspect check is critical under the same guard.

use std::collections::HashMap;

use serde::Serialize;
use serfdom::Name;
use serfdom_agent_core::model::selection::Errors;
use serfdom_client::remote::health::HealthStatus::{Drained, Failed, Failing, Leaving, Left, Unreachable};
use serfdom_config::consul::status::ConsulStatus;
use serfdom_config::consul::status::ConsulStatus::{Critical, Passing};
use serfdom_discovery::instance::Instance;
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::withdrawn;
use serfdom_discovery::service::{CheckResult, Service};

use crate::answer::Answer;
use crate::catalog::definitions;
use crate::error::ApiResult;
use crate::filter::shapes;
use crate::objects::{CheckObject, NodeObject, ServiceObject, node_checks, service_checks};
use crate::selection::View;

/// An instance with its node and all its checks.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entry<'a> {
    node: NodeObject<'a>,
    service: ServiceObject<'a>,
    checks: Vec<CheckObject<'a>>,
}

impl<'a> Entry<'a> {
    pub(crate) fn new(instance: Instance<'a>, datacenter: &'a str, errors: Errors) -> Self {
        let Instance { node, service, .. } = instance;
        let is_kept = instance.is_available();
        let mut checks = node_checks(node, is_kept, errors);
        checks.push(serf_health(node, is_kept));
        checks.extend(service_checks(&node.name, service, is_kept, errors));

        Self { checks, ..Self::without_checks(node, service, datacenter) }
    }

    fn without_checks(node: &'a Node, service: &'a Service, datacenter: &'a str) -> Self {
        Self {
            node: NodeObject::new(node, datacenter),
            service: ServiceObject::new(service),
            checks: Vec::new(),
        }
    }
}

pub(crate) fn service(view: &View<'_>, name: &str) -> ApiResult<Answer> {
    let filter = view.filter(shapes::HEALTH_ENTRY)?;

    // The guard must not count on instances that the client does not get.
    let is_passing_only = view.options.is_passing_only;
    let is_candidate = |node: &Node, service: &Service| {
        service.has_name(name) && !(is_passing_only && node.warns_of(service))
    };
    // But a filter for checks reads what the guard decides, so it cannot come first.
    let is_after_guard = filter.reads("Checks");
    let instances = view.instances(|node, service| {
        let entry = || Entry::without_checks(node, service, view.datacenter());
        is_candidate(node, service) && (is_after_guard || filter.matches(entry))
    });

    let mut entries = Vec::with_capacity(instances.len());
    for instance in instances {
        let entry = Entry::new(instance, view.datacenter(), view.errors());
        if is_after_guard && !filter.matches(|| &entry) {
            continue;
        }
        if !is_passing_only || entry.checks.iter().all(|check| check.status == Passing) {
            entries.push(entry);
        }
    }
    Ok(view.answer(&entries))
}

pub(crate) fn checks(view: &View<'_>, name: &str) -> ApiResult<Answer> {
    let instances = view.instances(|_, service| service.has_name(name));
    let checks = instances
        .iter()
        .flat_map(|it| service_checks(&it.node.name, it.service, it.is_available(), view.errors()));
    answer_checks(view, checks.collect())
}

pub(crate) fn state(view: &View<'_>, status: &str) -> ApiResult<Answer> {
    let mut checks = all_checks(view, view.nodes());
    let wanted = ConsulStatus::parse(status);
    checks.retain(|check| status == "any" || Some(check.status) == wanted);

    let answer = answer_checks(view, checks)?;
    Ok(if status == "any" {
        answer.also_following(&definitions(&view.instances(|_, _| true)))
    } else {
        answer
    })
}

pub(crate) fn node(view: &View<'_>, name: &str) -> ApiResult<Answer> {
    answer_checks(view, all_checks(view, view.node(name).into_iter().collect()))
}

fn answer_checks(view: &View<'_>, checks: Vec<CheckObject<'_>>) -> ApiResult<Answer> {
    Ok(view.answer(&view.filter(shapes::CHECK)?.select(checks)))
}

/// The checks of these members and of their services.
fn all_checks<'a>(view: &View<'a>, nodes: Vec<&'a Node>) -> Vec<CheckObject<'a>> {
    let is_doubtful = |node: &&Node| {
        node.rank().is_some()
            || node.consul_checks().any(CheckResult::is_suspect)
            || node.services.iter().any(|it| node.doubts(it))
    };
    let kept = if nodes.iter().any(is_doubtful) { kept_members(view) } else { HashMap::new() };

    let mut checks = Vec::new();
    for node in nodes {
        let services = kept.get(&node.id);
        let mut serf_health = serf_health(node, services.is_some());
        if let Some(services) = services.filter(|services| node.outage.is_some() && !services.is_empty()) {
            // This also raises the index when the guard decides otherwise for one of the services.
            serf_health.output = format!("{}: {}", serf_health.output, services.join(", ")).into();
        }

        checks.extend(node_checks(node, services.is_some(), view.errors()));
        checks.push(serf_health);
        for service in &node.services {
            let is_kept = services.is_some_and(|services| services.contains(&service.id.as_str()));
            checks.extend(service_checks(&node.name, service, is_kept, view.errors()));
        }
    }
    checks
}

/// The members that the guard keeps, each with the IDs of its unreachable or suspect instances that stay in rotation. A
/// client that reads lists of checks drops all instances of a critical member, so one kept instance keeps its member.
fn kept_members<'a>(view: &View<'a>) -> HashMap<&'a Name, Vec<&'a str>> {
    let catalog = view.catalog;
    let mut kept = HashMap::<_, Vec<_>>::new();
    for instance in catalog.instances(|node, _| view.includes(node)) {
        if instance.rank().is_some() && instance.is_available() {
            kept.entry(&instance.node.id).or_default().push(instance.service.id.as_str());
        }
    }

    // For a member without instances in service, the selection is the datacenter.
    let alive = || catalog.nodes().filter(|node| node.is_alive() && view.includes(node));
    let withdrawn = withdrawn(alive().map(|node| (&node.id, node.rank())));
    for node in alive().filter(|node| !withdrawn.contains(&node.id)) {
        if !Instance::all_of(node).any(|instance| instance.is_in_service()) {
            kept.insert(&node.id, Vec::new());
        }
    }
    kept
}

/// `is_kept` says whether the guard keeps the member if it is unreachable.
fn serf_health(node: &Node, is_kept: bool) -> CheckObject<'_> {
    // Drains and failing checks are checks of their own.
    let problem =
        node.verdict().without(Drained).without(Failing).first(&[Failed, Leaving, Left, Unreachable]);
    let (status, output) = match problem {
        None => (Passing, "The member is alive".into()),
        Some(Unreachable) if is_kept => {
            (Passing, "The member is unreachable, but too few others would remain".into())
        }
        Some(Failed) => (Critical, "The member has failed".into()),
        Some(Left) => (Critical, "The member is leaving".into()),
        Some(problem) => (Critical, format!("The member is {problem}").into()),
    };
    let check = CheckObject::of_node(&node.name, "serfHealth", "Serf Health Status", status);
    CheckObject { output, ..check }
}
