//! Services as JSON, for the command line and the HTTP API.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::CheckResult;
use super::instance::Instance;

/// A service, with the number of its instances.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[schema(as = Service)]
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
}

/// One service of one member.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[schema(as = Instance)]
#[non_exhaustive]
pub struct InstanceDocument {
    /// The name of the service.
    pub name: String,
    /// Identifies the instance on its member.
    pub id: String,
    /// The name of the member.
    pub node: String,
    /// The IP address or host name of the service, or else the IP address of the member.
    pub addr: String,
    /// The port. A service with Consul's definition may have none.
    pub port: Option<u16>,
    /// Its share of the traffic, relative to the other instances.
    pub weight: u16,
    /// The tags of the service.
    pub tags: Vec<String>,
    /// The metadata of the service.
    pub meta: BTreeMap<String, String>,
    /// The first of these that applies: `failed`, `leaving`, `drained`, `failing`, `unreachable` or `passing`.
    pub status: String,
    /// Whether service discovery publishes it. That is so if it is passing, or if too many instances are unreachable.
    pub available: bool,
    /// The checks of the member, and then those of the service.
    pub checks: Vec<CheckDocument>,
}

/// A check that affects an instance.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[schema(as = Check)]
#[non_exhaustive]
pub struct CheckDocument {
    /// The name of the check.
    pub name: String,
    /// `node` or `service`.
    pub scope: String,
    /// `passing`, `warning` or `failing`.
    pub status: String,
    /// The last error of a check that fails or warns, if its member has announced one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl ServiceDocument {
    /// Summarizes instances by their service, sorted by name.
    pub(crate) fn all_of(instances: &[Instance<'_>]) -> Vec<Self> {
        let mut by_name = BTreeMap::new();
        for instance in instances {
            let name = instance.service.lower_name();
            let empty = |name: &String| Self {
                name: name.clone(),
                instances: 0,
                available: 0,
                tags: BTreeSet::new(),
            };
            let service = by_name.entry(name).or_insert_with_key(empty);

            service.instances += 1;
            service.available += usize::from(instance.is_available());
            service.tags.extend(instance.service.tags.iter().map(ToString::to_string));
        }
        by_name.into_values().collect()
    }
}

impl InstanceDocument {
    pub(crate) fn of(instance: &Instance<'_>) -> Self {
        let Instance { node, service, .. } = instance;
        let node_checks = node.checks().map(|check| CheckDocument::of(check, "node"));
        let own_checks = service.checks.iter().map(|check| CheckDocument::of(check.clone(), "service"));

        Self {
            name: service.name.to_string(),
            id: service.id.to_string(),
            node: node.name.clone(),
            addr: instance.address(),
            port: service.port(),
            weight: service.weight,
            tags: service.tags.iter().map(ToString::to_string).collect(),
            meta: service.meta.to_map(),
            status: instance.status().as_str().to_owned(),
            available: instance.is_available(),
            checks: node_checks.chain(own_checks).collect(),
        }
    }
}

impl CheckDocument {
    fn of(check: CheckResult, scope: &str) -> Self {
        let status = check.status();
        let CheckResult { name, is_failing, is_warning, error, .. } = check;
        let error = if error.is_empty() || !(is_failing || is_warning) { None } else { Some(error) };
        Self { name: name.into(), scope: scope.to_owned(), status: status.to_owned(), error }
    }
}
