//! Drains and restarts the agent of any member, sets the weights of its services, and reads the versions of the agents.
//!
//! Each function takes the name of a member, or `None` for the client's own agent. That agent passes the call
//! to the member. Until the member answers, the agent reads no other request from the connection.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
#[doc(inline)]
pub use serfdom_discovery::maintenance::{AppliedWeight, ErrorKind, MaintenanceError, REASON_MAX};

use super::call::{Call, CallError, send};
use super::wire::{MaintenanceCall, MemberDrain, MemberWeight, RestartRequest};
use crate::{Client, operations};

operations! {
    pub MemberStatus(MaintenanceCall<()>) -> Result<AgentStatus, MaintenanceError> = MAINTENANCE_STATUS;
    pub RestartMember(MaintenanceCall<RestartRequest>) -> Result<(), MaintenanceError> = MAINTENANCE_RESTART;
    pub DrainMember(MaintenanceCall<MemberDrain>) -> Result<Option<String>, MaintenanceError> = MAINTENANCE_DRAIN;
    pub SetWeight(MaintenanceCall<MemberWeight>) -> Result<AppliedWeight, MaintenanceError> = MAINTENANCE_WEIGHT;
    pub MemberVersions(()) -> BTreeMap<String, String> = MAINTENANCE_VERSIONS;
}

/// The outer error is about the client's agent, the inner one about the member.
pub type MaintenanceResult<T> = Result<Result<T, MaintenanceError>, CallError>;

/// The state of a running agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct AgentStatus {
    /// A random number that changes with each start of the agent.
    pub run_id: u64,
    /// The version of Serfdom.
    pub version: String,
    /// What the agent waits for, as in `/readyz`. `None` if it is ready.
    pub not_ready: Option<String>,
    /// Whether a restart is under way.
    pub is_restarting: bool,
    /// Why the last restart has started the old program again, if it has.
    pub restart_failure: Option<String>,
    /// The ports of its services that have a TCP listener beyond loopback, for `serf doctor`.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub listening_ports: BTreeSet<u16>,
}

/// Returns the state of a member's agent.
///
/// # Errors
///
/// The client's agent does not have the call, or the connection has failed.
pub async fn status(client: &Client, member: Option<&str>) -> MaintenanceResult<AgentStatus> {
    call_member::<MemberStatus, _>(client, member, ()).await
}

/// Makes an agent replace itself with the program on its disk. Returns when the agent has checked that program and its
/// configuration. The restart is complete when [`status`] returns another `run_id`.
///
/// An agent with another `run_id` does nothing, so a repeated call causes no second restart.
///
/// # Errors
///
/// The same as for [`status`]. The restart of the client's own agent can close the connection before the
/// response.
pub async fn restart(client: &Client, member: Option<&str>, run_id: u64) -> MaintenanceResult<()> {
    call_member::<RestartMember, _>(client, member, RestartRequest { run_id }).await
}

/// Drains a member, or its service with this ID. `reason` has at most [`REASON_MAX`] bytes. An empty one keeps the
/// current reason. Returns a warning if a restart undoes the drain.
///
/// The agent refuses with [`ErrorKind::BelowMinimum`] if the drain of another member would take a service below its
/// minimum. [`drain_allowing_outage`] skips that check.
///
/// # Errors
///
/// The same as for [`status`].
pub async fn drain(
    client: &Client,
    member: Option<&str>,
    service: Option<&str>,
    reason: &str,
) -> MaintenanceResult<Option<String>> {
    let (service, reason) = (service.map(str::to_owned), reason.to_owned());
    let body = MemberDrain { service, drained: true, reason, allow_outage: false };
    call_member::<DrainMember, _>(client, member, body).await
}

/// Like [`drain`], even if a service then falls below its minimum.
///
/// # Errors
///
/// The same as for [`status`].
pub async fn drain_allowing_outage(
    client: &Client,
    member: Option<&str>,
    service: Option<&str>,
    reason: &str,
) -> MaintenanceResult<Option<String>> {
    let (service, reason) = (service.map(str::to_owned), reason.to_owned());
    let body = MemberDrain { service, drained: true, reason, allow_outage: true };
    call_member::<DrainMember, _>(client, member, body).await
}

/// Ends the drain of a member, or of its service with this ID. Returns a warning if a restart undoes that.
///
/// # Errors
///
/// The same as for [`status`].
pub async fn undrain(
    client: &Client,
    member: Option<&str>,
    service: Option<&str>,
) -> MaintenanceResult<Option<String>> {
    let service = service.map(str::to_owned);
    let body = MemberDrain { service, drained: false, reason: String::new(), allow_outage: false };
    call_member::<DrainMember, _>(client, member, body).await
}

/// Overrides the weight of a member's service with this ID. `None` restores the weight of its definition. With the
/// weight 0, the service counts as drained.
///
/// The agent refuses with [`ErrorKind::BelowMinimum`] if the weight 0 on another member would take the service below
/// its minimum. [`set_weight_allowing_outage`] skips that check.
///
/// # Errors
///
/// The same as for [`status`].
pub async fn set_weight(
    client: &Client,
    member: Option<&str>,
    service: &str,
    weight: Option<u16>,
) -> MaintenanceResult<AppliedWeight> {
    let body = MemberWeight { service: service.to_owned(), weight, allow_outage: false };
    call_member::<SetWeight, _>(client, member, body).await
}

/// Like [`set_weight`], even if the service then falls below its minimum.
///
/// # Errors
///
/// The same as for [`status`].
pub async fn set_weight_allowing_outage(
    client: &Client,
    member: Option<&str>,
    service: &str,
    weight: Option<u16>,
) -> MaintenanceResult<AppliedWeight> {
    let body = MemberWeight { service: service.to_owned(), weight, allow_outage: true };
    call_member::<SetWeight, _>(client, member, body).await
}

/// The versions of Serfdom that the members announce, by name. HashiCorp's agents and embedded nodes are left out.
///
/// # Errors
///
/// The same as for [`status`].
pub async fn versions(client: &Client) -> Result<BTreeMap<String, String>, CallError> {
    send::<MemberVersions>(client, &()).await.map_err(unsupported_if_unknown)
}

async fn call_member<C, T>(client: &Client, member: Option<&str>, body: T) -> Result<C::Response, CallError>
where
    C: Call<Request = MaintenanceCall<T>, Response: DeserializeOwned>,
    T: Serialize,
{
    let request = MaintenanceCall { member: member.map(str::to_owned), body };
    send::<C>(client, &request).await.map_err(unsupported_if_unknown)
}

/// An older Serfdom agent rejects these calls with an error text. This turns that error into `Unsupported`,
/// which is what HashiCorp's agent gives.
fn unsupported_if_unknown(error: CallError) -> CallError {
    if error.is_unknown_call() { CallError::Unsupported } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_later_version_is_a_rejection() {
        let error: MaintenanceError =
            serde_json::from_str(r#"{"kind": "new", "message": "m"}"#).expect("JSON");

        assert_eq!((error.kind, error.message.as_str()), (ErrorKind::Rejected, "m"));
    }
}
