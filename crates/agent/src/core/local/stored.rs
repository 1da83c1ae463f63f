//! What must survive a restart: the registered services as written, drains, weights and reports. [`Document`] is the
//! format of `services.json`. A line of `services.log` is a [`Stored`] with the services that have changed.

mod format_1;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Not;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serfdom::text::json::describe;
use serfdom_discovery::service::CheckStatus;

use super::error::ReadError;
use crate::checks::outcome::Outcome;
use crate::checks::service::Origin;
use crate::config::ServiceSettings;
use crate::config::consul::check::ConsulCheck;
use crate::config::consul::definition::ConsulService;
use crate::config::consul::status::ConsulStatus;
use crate::config::service::{Definition, Written, owner_name};
use crate::support::text::list;

/// The newest format of both files. Each format adds keys, and a document has the lowest one that has all its keys.
const FORMAT: u32 = 3;

/// The stored state of the node, or a change of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Stored {
    /// By ID, configured ones too. The node has the empty ID. In a change, an empty service is removed.
    pub(super) services: BTreeMap<String, StoredService>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) node_drain_reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct StoredService {
    /// What a client has registered.
    #[serde(skip_serializing_if = "Option::is_none")]
    registered: Option<ServiceSettings>,
    /// What a client has registered through Consul's API.
    #[serde(skip_serializing_if = "Option::is_none")]
    consul: Option<ConsulService>,
    /// The checks that clients have added to a configured service or to the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) added_checks: Vec<ConsulCheck>,
    #[serde(rename = "drained", skip_serializing_if = "Not::not")]
    pub(super) is_drained: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) drain_reason: String,
    /// The weight that an operator has set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) weight: Option<u16>,
    /// The errors of the failing `ttl` checks, by name. No attempt could find them again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) failing: BTreeMap<String, String>,
    /// The last reports for the other `ttl` checks, by name, unless a registration has the same result.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) reports: BTreeMap<String, StoredReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct StoredReport {
    status: ConsulStatus,
    output: String,
}

/// The content of `services.json`. It has each field of [`StoredService`] for all services.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Document {
    format: u32,
    registered: Vec<ServiceSettings>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    consul: Vec<ConsulService>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    added_checks: BTreeMap<String, Vec<ConsulCheck>>,
    drained: BTreeSet<String>,
    failing: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    reports: BTreeMap<String, BTreeMap<String, StoredReport>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    drain_reasons: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    weights: Vec<StoredWeight>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    node_drain_reason: String,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct StoredWeight {
    id: String,
    weight: u16,
}

/// The part of `services.json` that all formats have, and the first line of `services.log`.
#[derive(Deserialize, Serialize)]
pub(super) struct Header {
    format: u32,
    /// In the log: the hash of the `services.json` that its changes follow.
    pub(super) follows: Option<u64>,
}

impl Header {
    pub(super) fn following(hash: u64) -> Self {
        Self { format: FORMAT, follows: Some(hash) }
    }

    /// Fails unless this program reads the format of the file at `path`.
    pub(super) fn decode(json: &[u8], path: &Path) -> Result<Self, ReadError> {
        let damaged = |cause: &str| ReadError::Damaged {
            path: path.to_owned(),
            source: serde::de::Error::custom(cause),
        };

        let header: Self = serde_json::from_slice(json)
            .map_err(|error| damaged(&describe(&String::from_utf8_lossy(json), &error)))?;
        match header.format {
            0 => Err(damaged("there is no format 0")),
            1..=FORMAT => Ok(header),
            found => Err(ReadError::Format { path: path.to_owned(), found, known: FORMAT }),
        }
    }
}

impl Document {
    fn lowest_format(&self) -> u32 {
        if !self.weights.is_empty() {
            3
        } else if self.added_checks.is_empty() && format_1::has_keys_of(&self.registered, &self.consul) {
            1
        } else {
            2
        }
    }
}

impl Stored {
    /// Reads the text of `services.json`.
    pub(super) fn decode(text: &str, path: &Path) -> Result<Self, ReadError> {
        Header::decode(text.as_bytes(), path)?;
        let document: Document = serde_json::from_str(text)
            .map_err(|source| ReadError::Damaged { path: path.to_owned(), source })?;

        let mut stored = Self { node_drain_reason: document.node_drain_reason, ..Self::default() };
        let native = document.registered.into_iter().map(Written::Native);
        for written in native.chain(document.consul.into_iter().map(Written::Consul)) {
            stored.service(written.id().to_owned()).set_registration(&written);
        }
        for (id, checks) in document.added_checks {
            stored.service(id).added_checks = checks;
        }
        for id in document.drained {
            stored.service(id).is_drained = true;
        }
        for (id, reason) in document.drain_reasons {
            stored.service(id).drain_reason = reason;
        }
        for StoredWeight { id, weight } in document.weights {
            stored.service(id).weight = Some(weight);
        }
        for (id, errors) in document.failing {
            stored.service(id).failing = errors;
        }
        for (id, reports) in document.reports {
            stored.service(id).reports = reports;
        }
        Ok(stored)
    }

    /// The text of `services.json`.
    pub(super) fn encode(&self) -> serde_json::Result<String> {
        let mut document =
            Document { node_drain_reason: self.node_drain_reason.clone(), ..Document::default() };

        for (id, service) in self.services.clone() {
            document.registered.extend(service.registered);
            document.consul.extend(service.consul);
            if !service.added_checks.is_empty() {
                document.added_checks.insert(id.clone(), service.added_checks);
            }
            if !service.failing.is_empty() {
                document.failing.insert(id.clone(), service.failing);
            }
            if !service.reports.is_empty() {
                document.reports.insert(id.clone(), service.reports);
            }
            if !service.drain_reason.is_empty() {
                document.drain_reasons.insert(id.clone(), service.drain_reason);
            }
            if let Some(weight) = service.weight {
                document.weights.push(StoredWeight { id: id.clone(), weight });
            }
            if service.is_drained {
                document.drained.insert(id);
            }
        }

        document.format = document.lowest_format();
        Ok(serde_json::to_string_pretty(&document)? + "\n")
    }

    /// A phrase for each reason why version 0.1.0 would refuse this state or lose a part of it.
    pub(super) fn rollback_notes(&self) -> Vec<String> {
        let mut owners = BTreeMap::<String, Vec<String>>::new();
        for (id, service) in &self.services {
            for obstacle in service.rollback_obstacles() {
                owners.entry(obstacle).or_default().push(owner_name(id));
            }
        }
        owners.iter().map(|(obstacle, owners)| format!("{obstacle} {}", list(owners))).collect()
    }

    fn service(&mut self, id: String) -> &mut StoredService {
        self.services.entry(id).or_default()
    }

    /// Removes from a change what has no effect. Returns whether something is left.
    pub(super) fn reduce(&self, change: &mut Self) -> bool {
        let empty = StoredService::default();
        change.services.retain(|id, service| self.services.get(id).unwrap_or(&empty) != service);
        !change.services.is_empty() || change.node_drain_reason != self.node_drain_reason
    }

    /// Applies a change. Returns the change that undoes it.
    pub(super) fn apply(&mut self, change: Self) -> Self {
        let node_drain_reason = mem::replace(&mut self.node_drain_reason, change.node_drain_reason);

        let mut services = BTreeMap::new();
        for (id, service) in change.services {
            let old = if service == StoredService::default() {
                self.services.remove(&id)
            } else {
                self.services.insert(id.clone(), service)
            };
            services.insert(id, old.unwrap_or_default());
        }
        Self { services, node_drain_reason }
    }
}

impl StoredService {
    pub(super) fn registration(&self) -> Option<Written> {
        self.consul.clone().map(Written::Consul).or_else(|| self.registered.clone().map(Written::Native))
    }

    /// What version 0.1.0 would do. The name of the service completes each phrase.
    fn rollback_obstacles(&self) -> Vec<String> {
        let keys = format_1::newer_keys(self.registered.as_slice(), self.consul.as_slice());
        let mut obstacles: Vec<_> =
            keys.iter().map(|key| format!("would not start with '{key}' in")).collect();

        if !self.added_checks.is_empty() {
            obstacles.push("would not start with the checks that clients have added to".to_owned());
        }
        if self.weight.is_some() {
            obstacles.push("would not start with the weight that is set for".to_owned());
        }
        if !self.consul.as_ref().is_none_or(format_1::accepts_texts_of) {
            obstacles.push("would reject a name, ID, address, tag or metadata, and so drop".to_owned());
        }
        obstacles
    }

    /// Takes what clients have written of a definition.
    pub(super) fn set_definition(&mut self, definition: &Definition) {
        if definition.origin == Origin::Client {
            self.set_registration(&definition.written);
        }
        self.added_checks.clone_from(&definition.added);
    }

    pub(super) fn set_registration(&mut self, written: &Written) {
        (self.registered, self.consul) = match written {
            Written::Native(settings) => (Some(settings.clone()), None),
            Written::Consul(service) => (None, Some(service.clone())),
        };
    }

    /// Whether it has a drain, a weight, a report or an added check.
    pub(super) fn has_state(&self) -> bool {
        self.is_drained
            || self.weight.is_some()
            || !self.failing.is_empty()
            || !self.reports.is_empty()
            || !self.added_checks.is_empty()
    }

    /// The last report for the `ttl` check of this name.
    pub(super) fn outcome(&self, name: &str) -> Option<Outcome> {
        match self.reports.get(name) {
            Some(report) => Some(Outcome::new(report.status.into(), &report.output)),
            None => self.failing.get(name).map(|error| Outcome::new(CheckStatus::Failing, error)),
        }
    }
}

impl From<Outcome> for StoredReport {
    fn from(outcome: Outcome) -> Self {
        Self { status: outcome.status.into(), output: outcome.output }
    }
}
