//! Whether a member and its services are in service, with the reason if they are not.

use serde::{Deserialize, Serialize};
use serfdom::{Status, Tags};
use serfdom_client::message::Member;

use super::health::{FAILING_TAG, Health};
use super::node::Node;
use super::service::{CheckResult, Service};

/// Whether a member and each of its services are in service at one time.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Availability {
    /// `None` if the member is in service.
    problem: Option<Problem>,
    instances: Vec<InstanceState>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct InstanceState {
    /// The name of the service, in lower case.
    service: String,
    problem: Option<Problem>,
}

/// Why a member or an instance is out of service.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// A phrase for operators. It contains text of other members, which is not escaped.
    pub reason: String,
    /// Whether the cause is a command: a drain, a leave, or the removal of a service.
    pub is_intended: bool,
}

impl Problem {
    fn fault(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_intended: false }
    }

    fn intended(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_intended: true }
    }
}

impl Availability {
    pub(crate) fn of(node: &Node) -> Self {
        let problem = if !node.is_alive() {
            Some(absence(node.status == Status::Failed))
        } else if node.health.is_drained {
            Some(Problem::intended(DRAINED))
        } else if let Some(outage) = &node.outage {
            Some(Problem::fault(format!("the member is unreachable: {}", outage.reason)))
        } else if let Some(check) = node.checks().find(|check| check.is_failing) {
            Some(Problem::fault(failure(&check)))
        } else {
            // The tag follows the checks with a delay, and takes the member out until then.
            node.tags.get(FAILING_TAG).and_then(tag_problem)
        };

        let state = |service: &Service| InstanceState {
            service: service.lower_name(),
            problem: service_problem(service),
        };
        Self { problem, instances: node.services.iter().map(state).collect() }
    }

    /// Uses only the status and the tags, which are all that HashiCorp's agent has.
    #[must_use]
    pub fn of_member(member: &Member) -> Self {
        let tags: Tags =
            member.tags.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();

        let problem = if member.status != "alive" {
            Some(absence(member.status == "failed"))
        } else if Health::of(&tags).is_drained {
            Some(Problem::intended(DRAINED))
        } else {
            tags.get(FAILING_TAG).and_then(|names| tag_problem(names))
        };
        Self { problem, instances: Vec::new() }
    }

    /// The availability of a member that is not listed.
    #[must_use]
    pub fn absent() -> Self {
        Self { problem: Some(Problem::fault("the member is not listed")), instances: Vec::new() }
    }

    /// Whether the member is alive, reachable and not drained, and passes its own checks.
    #[must_use]
    pub fn is_in_service(&self) -> bool {
        self.problem.is_none()
    }

    /// What was in service `before`, and is not now. Instances count by their service, because a deploy may change
    /// their IDs.
    #[must_use]
    pub fn losses_since(&self, before: &Self) -> Vec<Problem> {
        if !before.is_in_service() {
            return Vec::new();
        }
        if let Some(problem) = &self.problem {
            return vec![problem.clone()];
        }

        let mut losses = Vec::new();
        for InstanceState { service, .. } in &before.instances {
            if self.available(service) >= before.available(service) {
                continue;
            }
            let problem = self.instances_of(service).find_map(|instance| instance.problem.clone());
            let removed = || Problem::intended(format!("an instance of '{service}' is no longer registered"));
            losses.push(problem.unwrap_or_else(removed));
        }
        losses
    }

    fn instances_of(&self, service: &str) -> impl Iterator<Item = &InstanceState> {
        self.instances.iter().filter(move |instance| instance.service == service)
    }

    fn available(&self, service: &str) -> usize {
        self.instances_of(service).filter(|instance| instance.problem.is_none()).count()
    }
}

const DRAINED: &str = "the member is drained";

fn absence(has_failed: bool) -> Problem {
    if has_failed {
        Problem::fault("the member has failed")
    } else {
        Problem::intended("the member has left")
    }
}

fn tag_problem(names: &str) -> Option<Problem> {
    if names.is_empty() {
        None
    } else {
        Some(Problem::fault(format!("the member has {FAILING_TAG}={names}")))
    }
}

fn service_problem(service: &Service) -> Option<Problem> {
    let id = &service.id;
    if service.is_drained {
        return Some(Problem::intended(format!("service '{id}' is drained")));
    }

    let check = service.checks.iter().find(|check| check.is_failing)?;
    Some(Problem::fault(format!("service '{id}': {}", failure(check))))
}

fn failure(CheckResult { name, error, .. }: &CheckResult) -> String {
    if error.is_empty() { format!("check '{name}' fails") } else { format!("check '{name}' fails: {error}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::service::announcement::Announcement;

    fn member(tags: &[(&str, &str)], services: &[Service]) -> Availability {
        let tags = tags.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        let node = Node::new("a".into(), [10, 0, 0, 1].into(), Status::Alive, tags);
        let announcement =
            Announcement { services: services.into(), node_checks: Vec::new(), drain_reason: String::new() };
        Availability::of(&node.with_announcement(announcement))
    }

    fn web(id: &str) -> Service {
        Service { id: id.into(), ..Service::new("web", 80) }
    }

    fn losses(before: &Availability, now: &Availability) -> Vec<String> {
        now.losses_since(before).into_iter().map(|problem| problem.reason).collect()
    }

    #[test]
    fn only_what_was_in_service_can_be_lost() {
        let healthy = member(&[], &[web("web")]);
        let drained_service = member(&[], &[Service { is_drained: true, ..web("web") }]);
        let failing = member(&[("failing", "disk")], &[web("web")]);

        assert_eq!(losses(&healthy, &drained_service), ["service 'web' is drained"]);
        assert_eq!(losses(&healthy, &failing), ["check 'disk' fails"]);
        assert_eq!(losses(&healthy, &Availability::absent()), ["the member is not listed"]);
        assert!(losses(&drained_service, &drained_service).is_empty());
        assert!(losses(&failing, &drained_service).is_empty());
    }

    #[test]
    fn instance_may_return_with_another_id() {
        let before = member(&[], &[web("web-v1")]);

        assert!(losses(&before, &member(&[], &[web("web-v2")])).is_empty());
        assert_eq!(losses(&before, &member(&[], &[])), ["an instance of 'web' is no longer registered"]);
    }
}
