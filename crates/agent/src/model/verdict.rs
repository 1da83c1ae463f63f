//! What is wrong with a member, a service and an instance. Only this file turns their facts into problems.
//! A view picks one with [`Verdict::first`].

use serfdom_client::remote::health::HealthStatus::{Drained, Failing, Unreachable};
use serfdom_client::remote::health::Verdict;

use super::node::Node;
use super::service::Service;

impl Node {
    /// The problems of the member. Its checks count as its tag names them.
    pub(crate) fn verdict(&self) -> Verdict {
        (Verdict::of_status(self.status) | self.tagged).with(Unreachable, self.outage.is_some())
    }

    /// The problems of the instance of one of its services.
    pub(crate) fn verdict_of(&self, service: &Service) -> Verdict {
        // Such an instance follows the tags alone, like the answers for its tags.
        if service.is_from_tags {
            return self.verdict();
        }
        self.verdict().without(Failing).with(Failing, self.has_failing_check()) | service.verdict()
    }

    /// Whether the member is in service, unless it is unreachable.
    pub(crate) fn is_available(&self) -> bool {
        self.verdict().is_in_service()
    }
}

impl Service {
    /// The problems of the service, without those of its member.
    pub(crate) fn verdict(&self) -> Verdict {
        Verdict::default().with(Drained, self.is_drained).with(Failing, self.is_failing())
    }
}
