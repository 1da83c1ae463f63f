//! The calls of `serf deploy`, and of the minimum of a service.

use serde::{Deserialize, Serialize};
pub use serfdom_discovery::deploy::{Deployment, Failure, Plan, Progress, Release, Stage, check_version};

use super::queries::MemberError;
use super::wire::MemberCall;
use crate::operations;

operations! {
    /// Of the service with this name.
    pub GetPlan(String) -> Plan = DEPLOYS_PLAN;
    /// Starts the deploy on one member, or returns its progress.
    pub Install(MemberCall<ServiceRelease>) -> Result<Progress, MemberError> = DEPLOYS_INSTALL;
    /// Makes the release that of its service. Returns the version of a later deploy that has finished first.
    pub FinishDeploy(ServiceRelease) -> Option<String> = DEPLOYS_FINISH;
    /// Fails as a deploy of the service with this name would for lack of a right.
    pub CheckDeploy(String) -> () = DEPLOYS_CHECK;
    /// 0 removes the minimum of the service with this name.
    pub SetMinimum((String, usize)) -> () = DEPLOYS_MINIMUM;
    pub RecordOutcome(QueryOutcome) -> () = DEPLOYS_RECORD;
}

/// A release of the service with this name.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ServiceRelease {
    pub service: String,
    pub release: Release,
}

/// How a rolling query has ended on one member, for the history.
#[derive(Debug, Deserialize, Serialize)]
pub struct QueryOutcome {
    pub query: String,
    pub member: String,
    /// The service by which the query has selected its members.
    pub service: Option<String>,
    /// `None` after a success.
    pub failure: Option<String>,
}
