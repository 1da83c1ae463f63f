//! The format in which the state of the local node passes to the next agent at a restart.
//!
//! The two agents may differ in version, so a reader ignores unknown fields and has defaults for missing ones. Times are
//! relative: no report can arrive between the two agents, so no clock runs there.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serfdom::Tags;
use serfdom_discovery::service::placement::Layout;

use crate::checks::service::Origin;
use crate::checks::state::HandedState;
use crate::config::ServiceSettings;
use crate::config::consul::check::ConsulCheck;
use crate::config::consul::definition::ConsulService;
use crate::config::service::{Definition, NODE_ID, Written};

/// The tags, drains, services and check states of a node. It has the definitions of checks, which may be secret.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Handover {
    pub(super) tags: HandedTags,
    pub(super) drain_reason: String,
    pub(super) node_checks: HandedNodeChecks,
    /// By ID, configured ones too.
    pub(super) services: BTreeMap<String, HandedService>,
    pub(super) layout: Layout,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct HandedTags {
    /// With the drain, and without the tag `failing`.
    pub(super) current: Tags,
    /// Those of the configuration. Empty with a tags file.
    pub(super) configured: Tags,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct HandedNodeChecks {
    /// By name.
    pub(super) checks: BTreeMap<String, HandedNodeCheck>,
    /// The value of the tag `failing`.
    pub(super) tag: String,
    /// The time until that tag may change again.
    pub(super) tag_changes_in: Option<Duration>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct HandedNodeCheck {
    pub(super) state: HandedState,
    /// The last error with the output of its command, which only this node shows.
    pub(super) output: Option<String>,
    pub(super) next_attempt_in: Option<Duration>,
    /// A hash of the definition. A check with another one makes its next attempt at once.
    pub(super) fingerprint: u64,
}

#[derive(Clone, derive_more::Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct HandedService {
    /// As written. It is decoded later, so that a key of a newer version affects only its own service.
    #[debug(skip)]
    definition: Value,
    /// Whether the definition has Consul's format.
    is_consul: bool,
    /// The checks that clients have added. They are decoded later too.
    #[debug(skip)]
    added_checks: Vec<Value>,
    pub(super) is_registered: bool,
    pub(super) weight: Option<u16>,
    pub(super) is_drained: bool,
    pub(super) drain_reason: String,
    /// By name.
    pub(super) checks: BTreeMap<String, HandedCheck>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct HandedCheck {
    pub(super) state: HandedState,
    pub(super) next_attempt_in: Option<Duration>,
    /// The rest of the `ttl` of the last report.
    pub(super) expires_in: Option<Duration>,
    /// The time that counts toward `remove_after`.
    pub(super) failing_for: Option<Duration>,
}

impl HandedService {
    /// A service without a drain and without states of checks.
    pub(super) fn of(definition: &Definition) -> Self {
        let (written, is_consul) = match &definition.written {
            Written::Native(settings) => (serde_json::to_value(settings), false),
            Written::Consul(service) => (serde_json::to_value(service), true),
        };
        Self {
            definition: written.unwrap_or_default(),
            is_consul,
            added_checks: definition.added.iter().flat_map(serde_json::to_value).collect(),
            is_registered: definition.origin == Origin::Client,
            ..Self::default()
        }
    }

    /// The error is the reason why this agent cannot use the definition.
    pub(super) fn definition(&self) -> Result<Definition, String> {
        let written = if self.is_consul {
            ConsulService::deserialize(&self.definition).map(Written::Consul)
        } else {
            ServiceSettings::deserialize(&self.definition).map(Written::Native)
        };
        let written = written.map_err(|error| error.to_string())?;

        let origin = if self.is_registered { Origin::Client } else { Origin::Configuration };
        let definition = match written {
            Written::Consul(node) if node.id == NODE_ID => Definition::of_node(node.checks),
            written => Definition::new(written, origin),
        };

        let added = self.added_checks()?;
        definition.and_then(|definition| definition.with_added(added)).map_err(|error| error.to_string())
    }

    pub(super) fn added_checks(&self) -> Result<Vec<ConsulCheck>, String> {
        let decode = |check: &Value| ConsulCheck::deserialize(check).map_err(|error| error.to_string());
        self.added_checks.iter().map(decode).collect()
    }
}
