//! Whether a member and its services are in service, with the reason if they are not.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serfdom_discovery::deploy::proof::Proof;
use serfdom_discovery::health::Verdict;

use crate::message::Member;
use crate::remote::health::HealthStatus::{self, Drained, Failed, Failing, Leaving, Left, Unreachable};
use crate::remote::members::{FAILING_TAG, failing_checks, tagged_problems};

/// Whether a member and each of its services are in service at one time.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Availability {
    /// `None` if the member is in service.
    problem: Option<Problem>,
    instances: Vec<InstanceState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    run_id: Option<u64>,
    /// By service, the failing check of a drained instance. A deploy must notice that, and the `problem` doesn't show it.
    #[serde(default, rename = "failing_standbys", skip_serializing_if = "BTreeMap::is_empty")]
    #[doc(hidden)]
    pub deploy_failures: BTreeMap<String, String>,
    /// The services that a failed installation keeps out of rotation. That is the concern of their own deploy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[doc(hidden)]
    pub not_installed: BTreeSet<String>,
    /// What a test has found out about the instances with a `deploy` command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub proofs: Vec<Proof>,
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
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_suspicion: bool,
}

/// Constructors and rules that the agent uses too.
#[doc(hidden)]
impl Problem {
    /// Creates a problem. `status` decides whether it counts as intended.
    pub fn new(status: HealthStatus, reason: String) -> Self {
        Self { reason, is_intended: status.is_intended(), is_suspicion: false }
    }

    /// Creates the problem of a member or an instance whose checks are suspect, but have not failed.
    pub fn suspicion(reason: String) -> Self {
        Self { reason, is_intended: false, is_suspicion: true }
    }

    /// Whether it comes from [`Self::suspicion`].
    pub fn is_suspicion(&self) -> bool {
        self.is_suspicion
    }

    /// Picks the problem that [`Availability`] reports, out of all that is wrong with a member.
    pub fn first(verdict: Verdict) -> Option<HealthStatus> {
        verdict.first(&[Failed, Leaving, Left, Drained, Unreachable, Failing])
    }

    /// Describes a member's problem. `failing_checks` is the value of its tag `failing`.
    pub fn of_member(status: HealthStatus, failing_checks: &str) -> Self {
        let reason = match status {
            Failed => "the member has failed".to_owned(),
            Leaving | Left => "the member has left".to_owned(),
            Failing => format!("the member has {FAILING_TAG}={failing_checks}"),
            _ => format!("the member is {status}"),
        };
        Self::new(status, reason)
    }
}

impl Availability {
    /// Used by the agent. Each item of `instances` is the name of a service in lower case, and the problem of
    /// that instance.
    #[doc(hidden)]
    pub fn new(problem: Option<Problem>, instances: impl Iterator<Item = (String, Option<Problem>)>) -> Self {
        let instances = instances.map(|(service, problem)| InstanceState { service, problem }).collect();
        Self {
            problem,
            instances,
            run_id: None,
            deploy_failures: BTreeMap::new(),
            not_installed: BTreeSet::new(),
            proofs: Vec::new(),
        }
    }

    /// Adds the run ID. An agent does this only when it reports its own availability.
    #[doc(hidden)]
    #[must_use]
    pub fn with_run_id(self, run_id: u64) -> Self {
        Self { run_id: Some(run_id), ..self }
    }

    /// What a test has found out about the instances of a service, for `serf deploy`.
    #[doc(hidden)]
    pub fn proofs_of(&self, service: &str) -> impl Iterator<Item = &Proof> {
        self.proofs.iter().filter(move |proof| proof.service.eq_ignore_ascii_case(service))
    }

    /// Describes a failing check of a service, for `serf deploy`. `service` must be in lower case.
    #[doc(hidden)]
    #[must_use]
    pub fn failure_of(&self, service: &str) -> Option<&String> {
        let mut problems = self.instances_of(service).filter_map(|instance| instance.problem.as_ref());
        let failure = problems.find(|problem| !problem.is_intended).map(|problem| &problem.reason);
        failure.or_else(|| self.deploy_failures.get(service))
    }

    /// Judges a member by its status and its tags alone, which is all that HashiCorp's agent reports.
    #[must_use]
    pub fn of_member(member: &Member) -> Self {
        let verdict = Verdict::of_status(member.status()) | tagged_problems(member);
        let problem =
            Problem::first(verdict).map(|status| Problem::of_member(status, &failing_checks(member)));
        Self::new(problem, std::iter::empty())
    }

    /// Leaves only the problems that are more than a suspicion.
    #[doc(hidden)]
    pub fn forget_suspicions(&mut self) {
        self.problem.take_if(|problem| problem.is_suspicion);
        for instance in &mut self.instances {
            instance.problem.take_if(|problem| problem.is_suspicion);
        }
    }

    /// The availability of a member that is not listed.
    #[must_use]
    pub fn absent() -> Self {
        let problem = Problem::new(Failed, "the member is not listed".to_owned());
        Self::new(Some(problem), std::iter::empty())
    }

    /// Whether the member is alive, reachable and not drained, and passes its own checks.
    #[must_use]
    pub fn is_in_service(&self) -> bool {
        self.problem.is_none()
    }

    /// Why the member is out of service. `None` if it is in service.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }

    /// A random number that changes with each start of the member's agent. Only the member's own replies have it.
    /// `None` if the member or the client's agent runs Serfdom 0.1.0.
    #[must_use]
    pub fn run_id(&self) -> Option<u64> {
        self.run_id
    }

    /// The problems of whatever was in service `before`, and no longer is. Instances are counted per service
    /// rather than matched by ID, because a deploy may change their IDs. A service that its own
    /// `serf deploy` has failed to install is no loss.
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
            if self.available(service) >= before.available(service) || self.not_installed.contains(service) {
                continue;
            }
            let problem = self.instances_of(service).find_map(|instance| instance.problem.clone());
            let removed = || Problem {
                reason: format!("an instance of '{service}' is no longer registered"),
                is_intended: true,
                is_suspicion: false,
            };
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
