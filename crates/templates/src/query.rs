//! What a template asks of its cluster, and the rows of the answers. `serf render` exchanges these types with agents of
//! other versions, so a released field never changes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serfdom::StateError;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::locality::Locality;
use serfdom_discovery::names::may_be_derived;
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::{Outage, Rank};
use serfdom_discovery::selector::Selector;
use serfdom_discovery::service::Service;

use crate::view::Entry;

/// A shared value. `None` if it is not UTF-8.
pub(crate) type Text = Option<Arc<str>>;

/// What a function of a template needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub enum Query {
    Members,
    Instances {
        name: Option<String>,
        tag: Option<String>,
        member_tags: Vec<(String, String)>,
        only_available: bool,
    },
    Value {
        key: String,
    },
    Values {
        prefix: String,
    },
}

/// One item of the answer to a query.
#[derive(Deserialize, Serialize)]
pub(crate) enum Row {
    Member(MemberRow),
    Instance(Box<InstanceRow>),
    Value(String, Text),
}

#[derive(PartialEq, Deserialize, Serialize)]
pub(crate) struct MemberRow {
    pub(crate) entry: Entry,
    pub(crate) outage: Option<Outage>,
    /// Present if a check of the node is suspect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) suspicion: Option<Rank>,
}

#[derive(PartialEq, Deserialize, Serialize)]
pub(crate) struct InstanceRow {
    pub(crate) member: MemberRow,
    pub(crate) service: Service,
    pub(crate) status: String,
    pub(crate) is_available: bool,
    /// Present if it is unreachable or suspect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rank: Option<Rank>,
}

/// The body of the call `templates-begin`.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub struct Needs {
    pub may_use_values: bool,
}

/// What every rendering knows before its first question.
#[derive(Deserialize, Serialize)]
pub struct Head {
    pub(crate) name: String,
    pub(crate) local: Option<MemberRow>,
    pub(crate) locality: Locality,
    pub(crate) members: usize,
    pub(crate) awaits_join: bool,
    pub(crate) has_stale_values: bool,
}

/// The body of the call `templates-ask`.
#[derive(Deserialize, Serialize)]
pub enum Question {
    /// For an item of `needs`.
    Count(Selector),
    /// One page of rows. [`Query::Values`] gets none, because only a list shows many values at one moment.
    Rows { query: Query, skip: usize },
}

#[derive(Default, Deserialize, Serialize)]
pub struct Answer {
    /// The count, or the number of rows on all pages.
    pub(crate) total: usize,
    pub(crate) rows: Vec<Row>,
}

/// Asks an agent, and blocks until it has answered.
pub(crate) type Asker = Arc<dyn Fn(Question) -> Result<Answer, AskError> + Send + Sync>;

/// Why a question has no answer. Other processes receive only its text.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, thiserror::Error)]
#[serde(from = "String", into = "String")]
pub enum AskError {
    #[error(
        "unknown keyword argument '{0}': no member has this tag; for a tag of the service, write tag=\"v2\""
    )]
    UnknownTag(String),
    #[error(transparent)]
    Values(#[from] StateError),
    /// No template can see this, because it lacks the name of the function.
    #[error("they were not requested")]
    Unrequested,
    /// The reason that the agent, a connection or a pipe has given.
    #[error("{0}")]
    Unavailable(String),
}

impl From<String> for AskError {
    fn from(reason: String) -> Self {
        Self::Unavailable(reason)
    }
}

impl From<AskError> for String {
    fn from(error: AskError) -> Self {
        error.to_string()
    }
}

impl MemberRow {
    pub(crate) fn of(node: &Node) -> Self {
        Self {
            entry: Entry::of_node(node),
            outage: node.outage.as_deref().cloned(),
            suspicion: node.suspicion(),
        }
    }
}

impl InstanceRow {
    pub(crate) fn of(instance: &Instance<'_>) -> Self {
        Self {
            member: MemberRow::of(instance.node),
            // Templates do not show the checks.
            service: Service {
                checks: Box::default(),
                weight: instance.weight(),
                ..instance.service.clone()
            },
            status: instance.status().as_str().to_owned(),
            is_available: is_usable(instance),
            rank: instance.rank(),
        }
    }
}

/// Whether an instance is available, and has an address that a configuration file can take.
pub(crate) fn is_usable(instance: &Instance<'_>) -> bool {
    instance.is_available() && instance.service.free_address().is_none()
}

/// A template may pass the field `name` of an instance back, which can be a derived name.
pub(crate) fn is_named(service: &Service, name: &str) -> bool {
    service.has_name(name) || (may_be_derived(name) && service.safe_name() == name)
}
