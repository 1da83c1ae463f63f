//! What is wrong with a member, a service and an instance. Only this file turns their facts into problems. A
//! caller that shows only one problem picks it with [`Verdict::first`].

use crate::health::HealthStatus::{Drained, Failing, Unreachable};
use crate::health::Verdict;
use crate::node::Node;
use crate::service::Service;

impl Node {
    /// The problems of the member. Its checks count as failing only if its tag `failing` names them.
    pub fn verdict(&self) -> Verdict {
        (Verdict::of_status(self.status) | self.tagged).with(Unreachable, self.outage.is_some())
    }

    /// The problems of the instance of one of its services.
    pub fn verdict_of(&self, service: &Service) -> Verdict {
        // A service from the tags follows the tag `failing`, like a lookup by tags. That tag lacks the checks
        // in Consul's format, so add them.
        if service.is_from_tags {
            return self.verdict().with(Failing, self.consul_checks().any(|check| check.is_failing));
        }
        self.verdict().without(Failing).with(Failing, self.has_failing_check()) | service.verdict()
    }

    /// Whether the member or one of its services has a failing check or a drain.
    pub fn is_affected(&self) -> bool {
        !self.tagged.is_empty()
            || self.has_failing_check()
            || self.services.iter().any(|it| !it.verdict().is_empty())
    }

    /// Whether a check of one of its services, or of the node, warns.
    pub fn warns_of(&self, service: &Service) -> bool {
        service.is_warning() || self.checks().any(|check| check.is_warning)
    }

    /// Whether the member is alive, not drained and not failing, leaving aside whether it is unreachable.
    pub fn is_available(&self) -> bool {
        self.verdict().is_in_service()
    }
}

impl Service {
    /// The problems of the service, without those of its member.
    pub fn verdict(&self) -> Verdict {
        Verdict::default().with(Drained, self.is_drained).with(Failing, self.is_failing())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::HealthStatus::{self, Failed};
    use crate::service::CheckResult;
    use crate::testing::{catalog_with_outages, node};

    fn problems(verdict: Verdict) -> Vec<HealthStatus> {
        verdict.problems().collect()
    }

    #[test]
    fn instance_has_the_problems_of_its_member_and_of_its_service() {
        let line = "a 10.0.0.1 failed drained=true | web 80 failing";
        let catalog = catalog_with_outages(&[line], &["a 1 silent"]);
        let node = catalog.local_node().expect("the member");

        assert_eq!(problems(node.verdict()), [Failed, Drained, Unreachable]);
        assert_eq!(problems(node.services[0].verdict()), [Failing]);
        assert_eq!(problems(node.verdict_of(&node.services[0])), [Failed, Drained, Failing, Unreachable]);
    }

    #[test]
    fn announced_result_overrides_the_tag_only_for_announced_services() {
        let node = node("a 10.0.0.1 alive failing=disk service=db port=1 | web 80");
        let mut announcement = node.announcement();
        announcement.node_checks.push(CheckResult { name: "disk".into(), ..CheckResult::default() });
        let node = node.with_announcement(announcement);
        let [announced, of_tags] = &node.services[..] else { panic!("two services") };

        assert!(node.verdict_of(announced).is_empty());
        assert_eq!(problems(node.verdict_of(of_tags)), [Failing]);
        assert!(!node.is_available());
    }
}
