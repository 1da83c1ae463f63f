//! What a template asks of its cluster, and the rows of the answers.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serfdom_discovery::instance::Instance;
use serfdom_discovery::names::may_be_derived;
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::Outage;
use serfdom_discovery::service::Service;

use crate::model::view::Entry;

/// A shared value. `None` if it is not UTF-8.
pub(crate) type Text = Option<Arc<str>>;

/// What a function of a template needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(super) enum Query {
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
pub(super) enum Row {
    Member(MemberRow),
    Instance(Box<InstanceRow>),
    Value(String, Text),
}

#[derive(PartialEq, Deserialize, Serialize)]
pub(super) struct MemberRow {
    pub(super) entry: Entry,
    pub(super) outage: Option<Outage>,
}

#[derive(PartialEq, Deserialize, Serialize)]
pub(super) struct InstanceRow {
    pub(super) member: MemberRow,
    pub(super) service: Service,
    pub(super) status: String,
    pub(super) is_available: bool,
}

impl MemberRow {
    pub(super) fn of(node: &Node) -> Self {
        Self { entry: Entry::of_node(node), outage: node.outage.as_deref().cloned() }
    }
}

impl InstanceRow {
    pub(super) fn of(instance: &Instance<'_>) -> Self {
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
        }
    }
}

/// Whether an instance is available, and has an address that a configuration file can take.
pub(super) fn is_usable(instance: &Instance<'_>) -> bool {
    instance.is_available() && instance.service.free_address().is_none()
}

/// A template may pass the field `name` of an instance back, which can be a derived name.
pub(super) fn is_named(service: &Service, name: &str) -> bool {
    service.has_name(name) || (may_be_derived(name) && service.safe_name() == name)
}
