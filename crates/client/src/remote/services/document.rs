//! Services as JSON, for the command line and the HTTP API.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serfdom_discovery::deploy::{Deployment, META_KEY};
use serfdom_discovery::instance::Fitness;

use crate::remote::health::HealthStatus;

/// A service, with the number of its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema), schema(as = Service))]
#[non_exhaustive]
pub struct ServiceDocument {
    /// The name, in lower case.
    pub name: String,
    /// The number of instances, including those of failed members.
    pub instances: usize,
    /// The number of instances that service discovery publishes.
    pub available: usize,
    /// The tags of all instances, sorted.
    pub tags: BTreeSet<String>,
    /// The version of its last successful deploy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The number of instances that should be available, if an operator has set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum: Option<usize>,
}

/// One service of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema), schema(as = Instance))]
#[non_exhaustive]
pub struct InstanceDocument {
    /// The name of the service.
    pub name: String,
    /// Identifies the instance on its member.
    pub id: String,
    /// The name of the member.
    pub node: String,
    /// The site of the member. It is missing if the agent has no site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The IP address or host name of the service, or else the IP address of the member.
    pub addr: String,
    /// An address of Consul's API that is neither an IP address nor a host name, such as a URL. `addr` is then empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw_addr: Option<String>,
    /// The port. A service with Consul's definition may have none.
    pub port: Option<u16>,
    /// The instance's share of the traffic, relative to the other instances.
    pub weight: u16,
    /// The tags of the service.
    pub tags: Vec<String>,
    /// The metadata of the service.
    pub meta: BTreeMap<String, String>,
    /// The first of these that applies: `failed`, `leaving`, `drained`, `failing`, `unreachable` or `passing`.
    pub status: String,
    /// Whether service discovery publishes the instance. It does if the instance is passing, and also
    /// publishes unreachable instances when there are too many of them.
    pub available: bool,
    /// How far the service can rely on the instance.
    #[serde(default = "unknown_fitness")]
    pub fitness: Fitness,
    /// The checks of the member, and then those of the service.
    pub checks: Vec<CheckDocument>,
    /// The version that a deploy has installed, is installing, or has failed to install.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The state of the instance's deploy: `running`, `waiting`, `deploying` or `failed`. Absent if the
    /// service has no `deploy` command. In every state but `running`, the instance counts as `drained`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deploy: Option<String>,
}

/// An agent that sends no fitness must not make a command take its instances for spares, nor for no loss.
fn unknown_fitness() -> Fitness {
    Fitness::Serving
}

impl InstanceDocument {
    /// The deploy state and the version of the instance, parsed from its metadata.
    #[doc(hidden)]
    #[must_use]
    pub fn deployment(&self) -> Option<Deployment> {
        Deployment::parse(self.meta.get(META_KEY)?)
    }

    /// The field `status` as a type. `None` for a status of a later version.
    #[must_use]
    pub fn status(&self) -> Option<HealthStatus> {
        HealthStatus::from_word(&self.status)
    }
}

/// The number of instances of one service within some distance of the agent, such as its zone or its site.
/// Each group includes the smaller ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct GroupDocument {
    /// A name for operators, such as `zone ams-2`, `site ams`, `sites ams, fra` or `all`.
    pub name: String,
    /// The number of instances with any status.
    pub instances: usize,
    /// The number of instances that are available and reachable.
    pub available: usize,
    /// Whether the agent answers from this group when it is asked for local instances.
    pub in_use: bool,
}

/// A check that affects an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema), schema(as = Check))]
#[non_exhaustive]
pub struct CheckDocument {
    /// The name of the check.
    pub name: String,
    /// `node` or `service`.
    pub scope: String,
    /// `passing`, `warning` or `failing`.
    pub status: String,
    /// The error of a check that fails, warns or is suspect, if its member has announced one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether its latest attempts have failed, though not often enough to fail the check. Its status is then
    /// `failing`, unless the instance stays in rotation because too few others would remain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspect: bool,
    /// Whether it is suspect because its port refuses connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
}

impl CheckDocument {
    /// The field `status` as a type. `None` for a status of a later version.
    #[must_use]
    pub fn status(&self) -> Option<HealthStatus> {
        HealthStatus::from_word(&self.status)
    }
}

/// An item in a stream of changes. `node` and `id` together identify its instance.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema), schema(as = ServiceChange))]
#[non_exhaustive]
pub struct ChangeDocument {
    /// `added`, `changed` or `removed`. `synced` follows the instances that existed at the start of the stream.
    pub event: String,
    /// The instance after the change, or before its removal. `synced` has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceDocument>,
}

impl ChangeDocument {
    /// The item that ends the first list of instances.
    #[must_use]
    pub fn synced() -> Self {
        Self { event: "synced".to_owned(), instance: None }
    }

    /// The changes from one list of instances to another: first additions and changes, then removals.
    #[must_use]
    pub fn between(before: &[InstanceDocument], after: &[InstanceDocument]) -> Vec<Self> {
        let change = |event: &str, instance: &InstanceDocument| Self {
            event: event.to_owned(),
            instance: Some(instance.clone()),
        };
        let mut remaining: BTreeMap<_, _> = before.iter().map(|old| ((&old.node, &old.id), old)).collect();

        let mut changes = Vec::new();
        for new in after {
            match remaining.remove(&(&new.node, &new.id)) {
                None => changes.push(change("added", new)),
                Some(old) if old != new => changes.push(change("changed", new)),
                Some(_) => {}
            }
        }
        changes.extend(remaining.into_values().map(|old| change("removed", old)));
        changes
    }
}
