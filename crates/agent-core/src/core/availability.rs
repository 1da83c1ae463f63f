//! Whether this node is in service, from its own state. Other members receive that state with a delay.

use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::stream;
use futures_util::stream::StreamExt;
use serfdom::Serf;
use serfdom_checks::attempt;
use serfdom_client::remote::queries::Availability;
use serfdom_discovery::check::Check;
use serfdom_discovery::check::service::ServiceCheck;
use serfdom_discovery::definition::NODE_ID;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::announcement::Announcement;
use serfdom_discovery::service::{CheckResult, CheckStatus};
use tokio::sync::Mutex;

use super::local::handle::LocalNode;
use super::proofs::{self, Attempt};
use crate::model::availability::availability_of;

/// Most attempts of the checks of services that one test makes at a time.
const ATTEMPTS_MAX: usize = 256;

pub(crate) struct LocalAvailability {
    serf: Serf,
    local: LocalNode,
    /// The lock allows one test at a time, which limits the processes and the connections.
    testing: Mutex<()>,
}

/// A failed attempt of a check.
struct FailedCheck {
    /// The ID of the service. `None` for a check of the node.
    service: Option<String>,
    check: String,
    error: String,
}

impl LocalAvailability {
    pub(super) fn new(serf: &Serf, local: &LocalNode) -> Self {
        Self { serf: serf.clone(), local: local.clone(), testing: Mutex::new(()) }
    }

    /// The availability by the last results of the checks.
    pub(crate) fn current(&self) -> Availability {
        self.with(self.local.announcement())
    }

    /// Like [`Self::current`], but the checks must also pass one more attempt: the last regular one may precede a
    /// restart of the application. These attempts do not change the state of a check.
    pub(crate) async fn test(&self) -> Availability {
        let _testing = self.testing.lock().await;

        let of_node = join_all(self.local.node_checks().into_iter().map(attempt_of_node));
        let service_checks = self.local.checks_in_service().into_iter();
        let attempts =
            stream::iter(service_checks.map(|(id, check)| attempt_of_service(id, check)).collect::<Vec<_>>());
        let of_services = attempts.buffer_unordered(ATTEMPTS_MAX).collect::<Vec<_>>();
        let (of_node, of_services) = tokio::join!(of_node, of_services);

        let attempts: Vec<Attempt> = of_services.into_iter().flatten().collect();
        let services = self.local.announcement().services;
        let proofs = proofs::gather(&services, &attempts, &self.local, &self.serf).await;

        let mut announcement = self.local.announcement();
        for failure in of_node.into_iter().flatten().chain(attempts.into_iter().filter_map(failure_of)) {
            if let Some(result) = result_of(&mut announcement, &failure) {
                result.is_failing = true;
                result.error = failure.error;
            }
        }
        let mut availability = self.with(announcement);
        availability.proofs = proofs;
        availability
    }

    fn with(&self, announcement: Announcement) -> Availability {
        match self.serf.local_member().as_ref().and_then(Node::of) {
            Some(node) => availability_of(&node.with_announcement(announcement)),
            None => Availability::absent(),
        }
    }
}

async fn attempt_of_node(check: Check) -> Option<FailedCheck> {
    let error = attempt(&check).await.into_result().err()?;
    let error = check.test.without_output(&error).to_owned();
    Some(FailedCheck { service: None, check: check.name, error })
}

async fn attempt_of_service(id: String, check: ServiceCheck) -> Option<Attempt> {
    let outcome = attempt(check.attempts()?).await;
    Some(Attempt { id, check, outcome })
}

fn failure_of(Attempt { id, check, outcome }: Attempt) -> Option<FailedCheck> {
    if outcome.status != CheckStatus::Failing {
        return None;
    }
    let error = check.public_error(&outcome.output);
    Some(FailedCheck { service: (id != NODE_ID).then_some(id), check: check.name, error })
}

/// `None` if the check was removed during its attempt.
fn result_of<'a>(announcement: &'a mut Announcement, failure: &FailedCheck) -> Option<&'a mut CheckResult> {
    let results = match &failure.service {
        Some(id) => {
            &mut Arc::make_mut(announcement.services.iter_mut().find(|service| service.id == *id)?).checks[..]
        }
        None => &mut announcement.node_checks[..],
    };
    results.iter_mut().find(|result| result.name == failure.check)
}
