//! The names and the JSON bodies of calls, which the client and the agent share.
//!
//! [`CALL_STATUS`](crate::message::CALL_STATUS) describes how a call travels. A released name or body never changes.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
pub use serfdom_discovery::maintenance::{MemberDrain, MemberWeight};

use super::durability::Durability;

/// The names of the calls, in the form `SUBJECT-VERB`.
pub mod name {
    pub const AGENT_RELOAD: &str = "agent-reload";

    pub const DEPLOYS_PLAN: &str = "deploys-plan";
    pub const DEPLOYS_LIST: &str = "deploys-list";
    pub const DEPLOYS_CHECK: &str = "deploys-check";
    pub const DEPLOYS_BEGIN: &str = "deploys-begin";
    pub const DEPLOYS_INSTALL: &str = "deploys-install";
    pub const DEPLOYS_REINSTALL: &str = "deploys-reinstall";
    pub const DEPLOYS_REJECT: &str = "deploys-reject";
    pub const DEPLOYS_FINISH: &str = "deploys-finish";
    pub const DEPLOYS_MINIMUM: &str = "deploys-minimum";
    pub const DEPLOYS_RECORD: &str = "deploys-record";

    pub const HEALTH_MEMBER: &str = "health-member";
    pub const HEALTH_PROBLEMS: &str = "health-problems";
    pub const HEALTH_COMPLETE_PROBLEMS: &str = "health-complete-problems";

    pub const MESSAGES_CHECK: &str = "messages-check";

    pub const JOBS_CHOOSE: &str = "jobs-choose";

    pub const KEYS_ROTATE: &str = "keys-rotate";
    pub const KEYS_WAIT: &str = "keys-wait";

    pub const SERVICES_IN_ROTATION: &str = "services-in-rotation";
    pub const SERVICES_CANDIDATES: &str = "services-candidates";
    pub const MAINTENANCE_STATUS: &str = "maintenance-status";
    pub const MAINTENANCE_RESTART: &str = "maintenance-restart";
    pub const MAINTENANCE_RELOAD: &str = "maintenance-reload";
    pub const MAINTENANCE_DRAIN: &str = "maintenance-drain";
    pub const MAINTENANCE_WEIGHT: &str = "maintenance-weight";
    pub const MAINTENANCE_VERSIONS: &str = "maintenance-versions";

    pub const PROBLEMS_LIST: &str = "problems-list";
    pub const PROBLEMS_REPORT_CONTAINERS: &str = "problems-report-containers";

    pub const QUERIES_WATCH: &str = "queries-watch";
    pub const QUERIES_PROGRESS: &str = "queries-progress";
    pub const QUERIES_TEST: &str = "queries-test";
    pub const QUERIES_AVAILABILITY: &str = "queries-availability";

    pub const SERVICES_LIST: &str = "services-list";
    pub const SERVICES_INSTANCES: &str = "services-instances";
    pub const SERVICES_FIND: &str = "services-find";
    pub const SERVICES_GROUPS: &str = "services-groups";
    pub const SERVICES_ANNOUNCED: &str = "services-announced";
    /// Opens a watch, whose pages [`VALUES_NEXT`] returns.
    pub const SERVICES_OPEN: &str = "services-open";
    pub const SERVICES_REGISTER: &str = "services-register";
    pub const SERVICES_DEREGISTER: &str = "services-deregister";
    pub const SERVICES_FORGET: &str = "services-forget";
    pub const SERVICES_REPORT: &str = "services-report";
    pub const SERVICES_DRAIN: &str = "services-drain";

    pub const SNAPSHOT_SERVICES: &str = "snapshot-services";
    pub const SNAPSHOT_LOCALITY: &str = "snapshot-locality";

    pub const TEMPLATES_BEGIN: &str = "templates-begin";
    pub const TEMPLATES_ASK: &str = "templates-ask";
    pub const TEMPLATES_WAIT: &str = "templates-wait";
    pub const TEMPLATES_REPORT: &str = "templates-report";
    pub const TEMPLATES_FORGET: &str = "templates-forget";
    pub const TEMPLATES_COMMAND: &str = "templates-command";

    pub const TRUST_STATUS: &str = "trust-status";
    pub const TRUST_ACCESS: &str = "trust-access";
    pub const TRUST_ADD: &str = "trust-add";
    pub const TRUST_UNSIGNED: &str = "trust-unsigned";
    pub const TRUST_DIGEST: &str = "trust-digest";
    pub const TRUST_ADMIN: &str = "trust-admin";
    pub const TRUST_RETAINED: &str = "trust-retained";

    pub const VALUES_GET: &str = "values-get";
    pub const VALUES_WRITE: &str = "values-write";
    pub const VALUES_DELETE_PREFIX: &str = "values-delete-prefix";
    pub const VALUES_OPEN: &str = "values-open";
    pub const VALUES_NEXT: &str = "values-next";
    // Released clients and agents reject unknown fields, so a call that needs new options gets a new name.
    pub const VALUES_GET_VERSION: &str = "values-get-version";
    pub const VALUES_OPEN_VERSIONS: &str = "values-open-versions";
    pub const VALUES_RESTORE: &str = "values-restore";

    pub const VALUES_HISTORY: &str = "values-history";
    pub const VALUES_BEGIN_REVERT: &str = "values-begin-revert";
    pub const VALUES_REVERT_PREFIX: &str = "values-revert-prefix";
    pub const VALUES_CHECK_COPIES: &str = "values-check-copies";
    pub const VALUES_FLUSH: &str = "values-flush";

    pub const VALUES_STATUS: &str = "values-status";
    pub const VALUES_ACCEPT: &str = "values-accept";
    pub const VALUES_MERGE: &str = "values-merge";
    pub const VALUES_DISCARD: &str = "values-discard";
    pub const VALUES_FORCE_DISCARD: &str = "values-force-discard";
    pub const VALUES_FORGET: &str = "values-forget";
}

/// How long a member waits for its handlers in [`name::QUERIES_PROGRESS`]. Short calls notice a restart of its agent.
pub const PROGRESS_WAIT: Duration = Duration::from_secs(1);

/// How long an agent waits for a member in [`name::MAINTENANCE_STATUS`]. It is short, because a restart can cut the call.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an agent waits for a member in [`name::MAINTENANCE_RESTART`]. The member checks its program and
/// its configuration for up to 30 s.
pub const RESTART_TIMEOUT: Duration = Duration::from_secs(35);
/// How long an agent waits for a member in [`name::MAINTENANCE_DRAIN`]. The member writes its files, and
/// waits until its tags have spread.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The start of the text with which an agent rejects a call that it does not have.
pub const UNKNOWN_CALL: &str = "this agent does not have the call";

/// The body of a maintenance call. The agent forwards `body` to the member, in a call of the same name.
#[derive(Debug, Deserialize, Serialize)]
pub struct MaintenanceCall<T> {
    /// The name of the member, or `None` for the agent itself.
    pub member: Option<String>,
    pub body: T,
}

/// What a member receives in [`name::MAINTENANCE_RESTART`].
#[derive(Debug, Deserialize, Serialize)]
pub struct RestartRequest {
    /// The run ID of the agent to restart. It changes with each start, so a repeated request does nothing.
    pub run_id: u64,
}

/// The body of [`name::MESSAGES_CHECK`]: an event or a query that a dry run would send.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PlannedMessage {
    pub is_query: bool,
    pub name: String,
    pub payload_bytes: u16,
    pub nodes: Vec<String>,
    pub tags: BTreeMap<String, String>,
    pub timeout: Duration,
}

/// The body of [`name::JOBS_CHOOSE`], with which `serf once` asks which member should run a job.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct JobRequest {
    pub name: String,
    /// The tags that a member needs to be chosen.
    pub tags: BTreeMap<String, String>,
    /// The minimum size of the majority.
    pub majority: usize,
}

/// The result of [`name::JOBS_CHOOSE`].
#[derive(Debug, Deserialize, Serialize)]
pub struct JobChoice {
    pub member: String,
    /// Whether the chosen member is the agent's own node. If so, it has confirmed that it has a majority.
    pub is_local: bool,
}

/// The body of [`name::KEYS_WAIT`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct WaitRequest {
    pub id: u64,
    pub steps: usize,
}

/// The body of a call for another member. The agent forwards `body` to it, in a call of the same name.
#[derive(Debug, Deserialize, Serialize)]
pub struct MemberCall<T> {
    pub member: String,
    pub timeout: Duration,
    pub body: T,
}

/// What a member receives in [`name::QUERIES_WATCH`]: the query whose result it should keep. Invalid UTF-8 is
/// replaced by U+FFFD.
#[derive(Debug, Deserialize, Serialize)]
pub struct WatchRequest {
    pub name: String,
    pub payload: String,
}

/// The body of [`name::SERVICES_REPORT`].
#[derive(Debug, Deserialize, Serialize)]
pub struct Report {
    pub id: String,
    pub check: Option<String>,
    pub result: Result<(), String>,
}

/// The body of [`name::SERVICES_DRAIN`].
#[derive(Debug, Deserialize, Serialize)]
pub struct Drain {
    pub id: String,
    pub drained: bool,
}

/// The body of [`name::VALUES_GET`], [`name::VALUES_GET_VERSION`] and [`name::VALUES_HISTORY`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct KeyRequest {
    pub key: String,
}

/// The body of [`name::VALUES_WRITE`] and [`name::VALUES_RESTORE`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct WriteRequest<T> {
    pub changes: Vec<T>,
    pub copies: Durability,
}

/// The body of [`name::VALUES_DELETE_PREFIX`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PrefixRequest {
    pub prefix: String,
    #[serde(default, skip_serializing_if = "Durability::is_default")]
    pub copies: Durability,
}

/// The body of [`name::VALUES_BEGIN_REVERT`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct KeyRevertRequest {
    pub key: String,
    pub is_dry_run: bool,
}

/// The body of [`name::VALUES_REVERT_PREFIX`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RevertRequest {
    pub prefix: String,
    /// Selects all deletions within this time before now. `None` selects the latest one.
    pub since: Option<Duration>,
    pub is_dry_run: bool,
    #[serde(default, skip_serializing_if = "Durability::is_default")]
    pub copies: Durability,
}

/// The body of [`name::VALUES_CHECK_COPIES`] and [`name::VALUES_FLUSH`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CopiesRequest {
    pub copies: Durability,
}

/// The body of [`name::VALUES_OPEN`] and [`name::VALUES_OPEN_VERSIONS`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OpenRequest {
    pub prefix: String,
    /// Whether to keep sending changes after the current values.
    pub is_watch: bool,
    /// Whether the values of a list have their writer and time. This is not in the JSON: the name of the call
    /// tells the agent.
    #[serde(skip)]
    pub has_versions: bool,
}

/// The result of [`name::VALUES_OPEN`].
#[derive(Debug, Deserialize, Serialize)]
pub struct Opened {
    pub reader: u64,
    pub is_caught_up: bool,
}

/// The body of [`name::VALUES_NEXT`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NextRequest {
    pub reader: u64,
}

/// The result of [`name::VALUES_NEXT`].
#[derive(Debug, Deserialize, Serialize)]
pub struct Page<T> {
    pub changes: Vec<T>,
    /// Whether the next page is ready.
    pub has_more: bool,
}
