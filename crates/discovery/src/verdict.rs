//! What is wrong with a member, a service and an instance. Only this file turns their facts into problems. A
//! caller that shows only one problem picks it with [`Verdict::first`].

use crate::health::HealthStatus::{Drained, Failing, Unreachable};
use crate::health::Verdict;
use crate::node::Node;
use crate::outages::Rank;
use crate::service::suspicion::Symptom;
use crate::service::{CheckResult, Service};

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

    /// Its rank for the outage guard in a selection of members. `None` unless it is unreachable, or a check of the
    /// node is suspect.
    pub fn rank(&self) -> Option<Rank> {
        Rank::worst(self.outage.iter().map(|outage| outage.rank).chain(self.suspicion()))
    }

    /// Like [`Self::rank`], for the suspicions alone. The member's service is the one at its tag `port`.
    pub fn suspicion(&self) -> Option<Rank> {
        // The checks in Consul's format only apply to services, even once they have failed.
        let setting_tag = self.announced_checks.iter().filter(|check| check.details.is_none());
        Rank::worst(suspicions(setting_tag, |port| self.port("") == Some(port)))
    }

    /// Like [`Self::rank`], for the instance of one of its services.
    pub fn rank_of(&self, service: &Service) -> Option<Rank> {
        let on_loopback =
            service.details().is_loopback_only.then(|| Rank::of_suspect(Symptom::Refused, true));
        let of_member = self.outage.iter().map(|outage| outage.rank);
        Rank::worst(of_member.chain(self.suspicions_of(service)).chain(on_loopback))
    }

    /// Whether a check of one of its services, or of the node, has found the port of that service closed.
    pub fn is_port_closed(&self, service: &Service) -> bool {
        self.suspicions_of(service).any(Rank::serves_nobody)
    }

    fn suspicions_of<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = Rank> {
        // A container can have the same port number as the machine.
        let is_on_node = service.address.is_none_or(|ip| ip == self.ip);
        let of_node = suspicions(&self.announced_checks, move |port| is_on_node && port == service.port);
        of_node.chain(suspicions(&service.checks, |port| port == service.port))
    }

    /// Whether a check of one of its services, or of the node, is suspect.
    pub fn suspects(&self, service: &Service) -> bool {
        self.announced_checks.iter().chain(&service.checks).any(|check| check.suspicion.is_some())
    }

    /// Whether the member's own announcement gives one of its services a rank.
    pub fn doubts(&self, service: &Service) -> bool {
        self.suspects(service) || service.details().is_loopback_only
    }

    /// Whether the member or one of its services has a drain, or a check that counts as a failure.
    pub fn is_affected(&self) -> bool {
        let has_failure = |checks: &[CheckResult]| checks.iter().any(CheckResult::counts_as_failure);
        !self.tagged.is_empty()
            || has_failure(&self.announced_checks)
            || self.services.iter().any(|service| service.is_drained || has_failure(&service.checks))
    }

    /// Whether a check of one of its services, or of the node, warns.
    pub fn warns_of(&self, service: &Service) -> bool {
        service.is_warning() || self.checks().any(|check| check.is_warning)
    }

    /// Whether the member is alive, not drained and not failing, leaving aside whether it is unreachable or suspect.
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

fn suspicions<'a>(
    checks: impl IntoIterator<Item = &'a CheckResult>,
    is_own_port: impl Fn(u16) -> bool,
) -> impl Iterator<Item = Rank> {
    checks.into_iter().filter_map(move |check| {
        let suspicion = check.suspicion.as_ref()?;
        let is_port_closed =
            suspicion.closed_ports.iter().chain(&suspicion.crashed_ports).any(|&port| is_own_port(port));
        Some(Rank::of_suspect(suspicion.symptom, is_port_closed))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::HealthStatus::{self, Failed};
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
