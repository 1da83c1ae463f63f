//! The checks and drains of members and of their services.

use serde::{Deserialize, Serialize};
#[doc(inline)]
pub use serfdom_discovery::health::HealthStatus;

use super::call::{CallError, send};
use super::members::{address, failing_checks, tagged_problems};
use crate::message::Member;
use crate::{Client, operations};

operations! {
    pub MemberHealth(Option<String>) -> Vec<HealthItem> = HEALTH_MEMBER;
    pub Problems(()) -> Vec<HealthItem> = HEALTH_PROBLEMS;
    pub CompleteProblems(()) -> Vec<HealthItem> = HEALTH_COMPLETE_PROBLEMS;
}

/// One row of a member's health: a check, a drain, or a service that has neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct HealthItem {
    /// The name of the member.
    pub node: String,
    /// The gossip address of the member, as `IP:PORT`.
    pub addr: String,
    /// The name of the service. `None` for a check or a drain of the whole node.
    pub service: Option<String>,
    /// The ID of that service on its member.
    pub service_id: Option<String>,
    /// The weight that an operator has set for the service. A service with the weight 0 is listed as drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight_override: Option<u16>,
    /// Whether a deploy keeps the service out of rotation. If so, the service is listed as drained.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// The name of the check. `None` for a drain, and for a service without checks.
    pub check: Option<String>,
    /// `passing`, `warning`, `failing` or `drained`.
    pub status: String,
    /// The last error of a check that fails or warns, or the reason of a drain. It may be empty.
    pub reason: String,
}

impl HealthItem {
    /// The field `status` as a type. `None` for a status of a later version.
    #[must_use]
    pub fn status(&self) -> Option<HealthStatus> {
        HealthStatus::from_word(&self.status)
    }

    /// Whether this is a check that fails.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.status() == Some(HealthStatus::Failing)
    }

    /// Whether this is a drain.
    #[must_use]
    pub fn is_drain(&self) -> bool {
        self.status() == Some(HealthStatus::Drained)
    }

    /// The drain and the failing checks that the tags of a member name. For HashiCorp's agents, the tags are
    /// the only source.
    #[must_use]
    pub fn of_tags(member: &Member) -> Vec<Self> {
        let item = |status: HealthStatus, check: Option<&str>| Self {
            node: member.name.to_string(),
            addr: address(member),
            check: check.map(str::to_owned),
            status: status.to_string(),
            ..Self::default()
        };

        let mut items = Vec::new();
        for problem in tagged_problems(member).without(HealthStatus::Failing).problems() {
            items.push(item(problem, None));
        }
        for check in failing_checks(member).split(',').filter(|check| !check.is_empty()) {
            items.push(item(HealthStatus::Failing, Some(check)));
        }
        items
    }
}

/// Lists all checks, drains and services of a member, or else of the agent's own node.
///
/// # Errors
///
/// The member is unknown, or has failed or left, or its state has not arrived yet. Or the agent does not have the call,
/// or the connection has failed.
pub async fn of_member(client: &Client, name: Option<&str>) -> Result<Vec<HealthItem>, CallError> {
    send::<MemberHealth>(client, &name.map(str::to_owned)).await
}

/// Lists the failing checks and the drains of the live members that the agent has so far, sorted by member.
///
/// # Errors
///
/// The agent does not have the call, or the connection has failed.
pub async fn problems(client: &Client) -> Result<Vec<HealthItem>, CallError> {
    send::<Problems>(client, &()).await
}

/// Like [`problems`], but fails while the agent's view is incomplete, so you can trust an empty list.
///
/// # Errors
///
/// The same as for [`problems`]. Or the agent does not have the members and services of its cluster yet.
pub async fn complete_problems(client: &Client) -> Result<Vec<HealthItem>, CallError> {
    send::<CompleteProblems>(client, &()).await
}
