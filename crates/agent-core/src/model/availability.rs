//! Whether a member and its services are in service, with the reason if they are not.

use serfdom_client::remote::health::HealthStatus::{Drained, Failing, Unreachable};
use serfdom_client::remote::queries::{Availability, Problem};
use serfdom_discovery::deploy::listing::describe_failure;
use serfdom_discovery::deploy::{Deployment, Stage};
use serfdom_discovery::health::FAILING_TAG;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::{CheckResult, Service};

pub(crate) fn availability_of(node: &Node) -> Availability {
    let instances = node.services.iter().map(|service| (service.lower_name(), service_problem(service)));
    let failures = node.services.iter().filter_map(|it| Some((it.lower_name(), deploy_failure(it)?)));
    let has_failed = |service: &Service| Deployment::of(service).is_some_and(|it| it.stage == Stage::Failed);
    let not_installed = node.services.iter().filter(|it| has_failed(it)).map(|it| it.lower_name());

    let mut availability = Availability::new(member_problem(node), instances);
    availability.deploy_failures = failures.collect();
    availability.not_installed = not_installed.collect();
    availability
}

/// What a deploy must know although the instance's problem doesn't show it: the failure of a standby.
fn deploy_failure(service: &Service) -> Option<String> {
    Deployment::of(service).filter(|it| it.stage == Stage::Running && service.is_drained)?;
    let check = service.checks.iter().find(|check| check.counts_as_failure())?;
    Some(format!("service '{}': {}", service.id, failure(check)))
}

fn member_problem(node: &Node) -> Option<Problem> {
    // The tag follows the checks with a delay. The member is out of service while either fails.
    let check = node.checks().find(CheckResult::counts_as_failure);
    let status = Problem::first(node.verdict().with(Failing, check.is_some()))?;

    let reason = match (status, &node.outage, check) {
        (Unreachable, Some(outage), _) => format!("the member is unreachable: {}", outage.reason),
        (Failing, _, Some(check)) if node.is_available() && !node.has_failing_check() => {
            return Some(Problem::suspicion(failure(&check)));
        }
        (Failing, _, Some(check)) => failure(&check),
        _ => return Some(Problem::of_member(status, node.tags.get(FAILING_TAG).unwrap_or_default())),
    };
    Some(Problem::new(status, reason))
}

fn service_problem(service: &Service) -> Option<Problem> {
    let check = service.checks.iter().find(|check| check.counts_as_failure());
    let status = service.verdict().with(Failing, check.is_some()).first(&[Drained, Failing])?;

    let id = &service.id;
    let reason = match check {
        Some(check) if status == Failing => format!("service '{id}': {}", failure(check)),
        _ => format!("service '{id}' is {status}"),
    };
    let is_suspicion = status == Failing && !service.verdict().has(Failing);
    Some(if is_suspicion { Problem::suspicion(reason) } else { Problem::new(status, reason) })
}

fn failure(CheckResult { name, error, .. }: &CheckResult) -> String {
    describe_failure(name, error)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serfdom::Status;
    use serfdom_discovery::deploy::META_KEY;
    use serfdom_discovery::service::announcement::Announcement;

    use super::*;

    fn member(tags: &[(&str, &str)], services: &[Service]) -> Availability {
        let tags = tags.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        let node = Node::new("a".into(), [10, 0, 0, 1].into(), Status::Alive, tags);
        let announcement = Announcement {
            services: services.iter().cloned().map(Into::into).collect(),
            node_checks: Vec::new(),
            drain_reason: String::new(),
        };
        availability_of(&node.with_announcement(announcement))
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
    fn service_whose_own_deploy_has_failed_is_no_loss() {
        let held = |text: &str| {
            let meta = BTreeMap::from([(META_KEY.to_owned(), text.to_owned())]).into();
            member(&[], &[Service { is_drained: true, meta, ..web("web") }])
        };
        let before = member(&[], &[web("web")]);

        assert!(losses(&before, &held("failed v2 20")).is_empty());
        assert_eq!(losses(&before, &held("deploying v2 20")), ["service 'web' is drained"]);
    }

    #[test]
    fn instance_may_return_with_another_id() {
        let before = member(&[], &[web("web-v1")]);

        assert!(losses(&before, &member(&[], &[web("web-v2")])).is_empty());
        assert_eq!(losses(&before, &member(&[], &[])), ["an instance of 'web' is no longer registered"]);
    }
}
