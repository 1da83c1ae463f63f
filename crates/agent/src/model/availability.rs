//! Whether a member and its services are in service, with the reason if they are not.

use serfdom::Status;
use serfdom_client::remote::queries::{Availability, Problem};

use super::health::FAILING_TAG;
use super::node::Node;
use super::service::{CheckResult, Service};

pub(crate) fn availability_of(node: &Node) -> Availability {
    let problem = if !node.is_alive() {
        Some(Problem::absence(node.status == Status::Failed))
    } else if node.health.is_drained {
        Some(Problem::drained())
    } else if let Some(outage) = &node.outage {
        Some(Problem::fault(format!("the member is unreachable: {}", outage.reason)))
    } else if let Some(check) = node.checks().find(|check| check.is_failing) {
        Some(Problem::fault(failure(&check)))
    } else {
        // The tag follows the checks with a delay, and takes the member out until then.
        node.tags.get(FAILING_TAG).and_then(Problem::of_failing_tag)
    };

    let instances = node.services.iter().map(|service| (service.lower_name(), service_problem(service)));
    Availability::new(problem, instances)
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
    fn instance_may_return_with_another_id() {
        let before = member(&[], &[web("web-v1")]);

        assert!(losses(&before, &member(&[], &[web("web-v2")])).is_empty());
        assert_eq!(losses(&before, &member(&[], &[])), ["an instance of 'web' is no longer registered"]);
    }
}
