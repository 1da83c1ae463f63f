//! The calls behind `serf deploy`, and the call that sets a service's minimum number of instances.

use serde::{Deserialize, Serialize};
use serfdom_discovery::deploy::Intent;
use serfdom_discovery::deploy::listing::Listing;
pub use serfdom_discovery::deploy::{Deployment, Failure, Plan, Progress, Release, Stage, check_version};

use super::queries::MemberError;
use super::services::InstanceDocument;
use super::wire::MemberCall;
use crate::operations;

operations! {
    /// Returns the deployed version and the minimum of the named service.
    pub GetPlan(String) -> Plan = DEPLOYS_PLAN;
    /// Returns the listing and the instances of the named service, both from one version of the catalog.
    /// Fails if the service has neither a version nor an instance.
    pub ListDeploy(String) -> (Listing, Vec<InstanceDocument>) = DEPLOYS_LIST;
    /// Begins a deploy of the named service by storing its intent. If a later deploy has got there first,
    /// returns the version of that deploy instead.
    pub BeginDeploy((String, Intent)) -> Option<String> = DEPLOYS_BEGIN;
    /// Starts the deploy on one member, or returns its progress.
    pub Install(MemberCall<ServiceRelease>) -> Result<Progress, MemberError> = DEPLOYS_INSTALL;
    /// Like [`Install`], but installs the version even if the member has it from an earlier deploy.
    pub Reinstall(MemberCall<ServiceRelease>) -> Result<Progress, MemberError> = DEPLOYS_REINSTALL;
    /// Tells a member that its instance has not stayed healthy with the release. The string is the reason.
    pub Reject(MemberCall<(ServiceRelease, String)>) -> Result<Progress, MemberError> = DEPLOYS_REJECT;
    /// Finishes a deploy by storing the release as the service's version. If a later deploy has got there
    /// first, returns the version of that deploy instead. The flag is set for a forced deploy to all instances.
    pub FinishDeploy((ServiceRelease, bool)) -> Option<String> = DEPLOYS_FINISH;
    /// Checks that the client may deploy the named service, and changes nothing.
    pub CheckDeploy(String) -> () = DEPLOYS_CHECK;
    /// Sets how many instances of the named service should be in rotation. 0 removes the minimum.
    pub SetMinimum((String, usize)) -> () = DEPLOYS_MINIMUM;
    pub RecordOutcome(QueryOutcome) -> () = DEPLOYS_RECORD;
}

/// A release, with the name of its service.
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
    /// Why the query has failed on the member. `None` if it has succeeded.
    pub failure: Option<String>,
}
