//! The format in which the state of the local node passes to the next agent at a restart.
//!
//! The two agents may differ in version, so a reader ignores unknown fields and has defaults for missing ones. Times are
//! relative: no report can arrive between the two agents, so no clock runs there.

use std::collections::BTreeMap;
use std::ops::Not;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serfdom_proto::serf::Tags;

use crate::check::service::Origin;
use crate::check::state::State;
use crate::definition::{Definition, Formats, InvalidDefinition, Json, Source};
use crate::service::placement::Layout;

/// The tags, drains, services and check states of a node. It has the definitions of checks, which may be secret.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct HandedLocal {
    pub(super) tags: HandedTags,
    pub(super) drain_reason: String,
    pub(super) node_checks: HandedNodeChecks,
    /// The registered and the configured services, by ID.
    pub(super) services: BTreeMap<String, HandedService>,
    pub(super) layout: Layout,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deploy_run: Option<u32>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct HandedTags {
    /// The tags in effect, including `drained` but without `failing`.
    pub(super) current: Tags,
    /// The tags of the configuration. Empty with a tags file.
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
    pub(super) state: State,
    /// The last error with the output of its command, which only this node shows.
    pub(super) output: Option<String>,
    pub(super) next_attempt_in: Option<Duration>,
    /// A hash of the check's definition. If that has changed, the check makes its next attempt at once.
    pub(super) fingerprint: u64,
}

#[derive(Clone, derive_more::Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct HandedService {
    /// The definition as the user wrote it. It is decoded later, so that a key of a newer version affects
    /// only its own service.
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
    /// Whether a deploy kept it out of rotation.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_held: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_loopback_only: bool,
    pub(super) drain_reason: String,
    /// By name.
    pub(super) checks: BTreeMap<String, HandedCheck>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct HandedCheck {
    pub(super) state: State,
    pub(super) next_attempt_in: Option<Duration>,
    /// The rest of the `ttl` of the last report.
    pub(super) expires_in: Option<Duration>,
    /// How long the check has been failing, which counts toward `remove_after`.
    pub(super) failing_for: Option<Duration>,
}

impl HandedService {
    /// A service without a drain and without states of checks.
    pub(super) fn of(definition: &Definition) -> Self {
        let (Source::Native(json) | Source::Consul(json)) = &definition.source;
        Self {
            definition: json.decode().unwrap_or_default(),
            is_consul: matches!(definition.source, Source::Consul(_)),
            added_checks: definition.added.iter().flat_map(|added| added.source.decode::<Value>()).collect(),
            is_registered: definition.origin == Origin::Client,
            ..Self::default()
        }
    }

    pub(super) fn definition(&self, formats: &dyn Formats) -> Result<Definition, InvalidDefinition> {
        let json = Json::of(&self.definition);
        let source = if self.is_consul { Source::Consul(json) } else { Source::Native(json) };
        let origin = if self.is_registered { Origin::Client } else { Origin::Configuration };

        let added = self.added_checks().iter().map(|check| formats.check(check)).collect::<Result<_, _>>()?;
        formats.service(&source, origin)?.with_added(added)
    }

    pub(super) fn added_checks(&self) -> Vec<Json> {
        self.added_checks.iter().map(Json::of).collect()
    }
}
