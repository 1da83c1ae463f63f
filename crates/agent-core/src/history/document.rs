//! The history as JSON, for the command line and the HTTP API.

use serde::Serialize;
use serfdom_client::Text;
use serfdom_client::message::{HistoryEntry, HistoryResponse, MemberState};
use utoipa::ToSchema;

/// The latest changes that an agent has seen. Invalid UTF-8 in names is replaced by U+FFFD.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
#[schema(as = History)]
pub struct HistoryDocument {
    /// The changes, the oldest first.
    entries: Vec<EntryDocument>,
    /// Number of entries of all members that the agent has dropped at its limits.
    dropped: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<StateDocument>,
}

/// One change of a member or of a site, or an action such as a deploy.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
#[schema(as = HistoryEntry)]
struct EntryDocument {
    /// When the agent saw the change, in its time zone.
    #[schema(format = DateTime)]
    time: String,
    /// Name of the member, or of the agent's node for a site. A name of more than 256 bytes is shortened.
    node: String,
    /// `joined`, `restarted`, `unreachable`, `reachable`, `flapping`, `failed`, `left`, `forced-out`, `removed`,
    /// `excluded`, `check-failing`, `check-passing`, `drained`, `undrained` or `stalled`. For a service: `service-registered`,
    /// `service-deregistered`, `service-failing`, `service-passing`, `service-drained` or `service-undrained`. For a
    /// site: `site-lost` or `site-returned`. For an action: `deploy`, `query`, `event`, `weight-changed`, `reloaded`,
    /// `reload-rejected`, `values-changed`, `role-changed`, `invited`, `revoked` or `key-rotated`.
    change: String,
    /// For a change of the member's state: `joined`, `answered`, `flapping`, `silent`, `refused`, `reported`, `left`,
    /// `forced`, `expired` or `site`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    /// The node that has declared the member unreachable or failed, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    reporter: Option<String>,
    /// The member on which the action was requested, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    sender: Option<String>,
    /// Name of the service that has changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    /// ID of that service on its member.
    #[serde(skip_serializing_if = "Option::is_none")]
    service_id: Option<String>,
    /// Name of the check that has changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<String>,
    /// Name of the site that is lost or has returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    site: Option<String>,
    /// Number of members that the loss of that site has made unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<u64>,
    /// Duration of a stall.
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds: Option<f64>,
    /// Tells apart some entries with the same `change`: `first` for the join of a new member, `removed` for a
    /// `service-passing` whose check is gone, `failed` for a deploy, and `received` for a query or an event that only this
    /// agent has recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    variant: Option<String>,
    /// Name of a query or an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The first 64 bytes of its payload, in quotes, and followed by `...` if there are more.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<String>,
    /// The reason as a phrase for operators, such as the error of a check. May be empty.
    reason: String,
}

/// The current state of the requested member. Absent if it has been removed.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
#[schema(as = MemberState)]
struct StateDocument {
    /// `alive`, `leaving`, `left` or `failed`.
    status: String,
    /// Whether the member is out of rotation because it does not answer, or flaps.
    unreachable: bool,
    /// When `status` or `unreachable` last changed.
    #[schema(format = DateTime)]
    since: String,
    /// The cause of that change, with the words of an entry.
    cause: String,
    /// The node that has declared the member unreachable or failed, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    reporter: Option<String>,
    /// The cause as a phrase for operators.
    reason: String,
    /// Names of the member's failing checks.
    failing: Vec<String>,
    /// Whether the member is drained.
    drained: bool,
}

impl HistoryDocument {
    /// Converts a history from the RPC protocol.
    #[must_use]
    pub fn of(history: &HistoryResponse) -> Self {
        Self {
            entries: history.entries.iter().map(EntryDocument::of).collect(),
            dropped: history.dropped,
            current: history.current.as_ref().map(StateDocument::of),
        }
    }
}

impl EntryDocument {
    fn of(entry: &HistoryEntry) -> Self {
        Self {
            time: entry.time.to_string(),
            node: entry.node.to_string(),
            change: entry.change.to_string(),
            cause: entry.cause.as_ref().map(Text::to_string),
            reporter: entry.reporter.as_ref().map(Text::to_string),
            sender: entry.sender.as_ref().map(Text::to_string),
            service: entry.service.as_ref().map(Text::to_string),
            service_id: entry.service_id.as_ref().map(Text::to_string),
            check: entry.check.as_ref().map(Text::to_string),
            site: entry.site.as_ref().map(Text::to_string),
            members: entry.members,
            seconds: entry.seconds,
            variant: entry.variant.as_ref().map(Text::to_string),
            name: entry.name.as_ref().map(Text::to_string),
            payload: entry.payload.as_ref().map(Text::to_string),
            reason: entry.reason.to_string(),
        }
    }
}

impl StateDocument {
    fn of(state: &MemberState) -> Self {
        Self {
            status: state.status.to_string(),
            unreachable: state.unreachable,
            since: state.since.to_string(),
            cause: state.cause.to_string(),
            reporter: state.reporter.as_ref().map(Text::to_string),
            reason: state.reason.to_string(),
            failing: state.failing.iter().map(Text::to_string).collect(),
            drained: state.drained,
        }
    }
}
