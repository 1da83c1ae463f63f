//! The formats of the service files. [`Document`] is `services.json`, and a line of `services.log` is a [`FileState`] with
//! the services that have changed.

mod format_1;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Not;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serfdom::text::json::describe;
use serfdom_config::ServiceSettings;
use serfdom_config::consul::check::ConsulCheck;
use serfdom_config::consul::definition::ConsulService;
use serfdom_config::consul::status::ConsulStatus;
use serfdom_config::service::Written;
use serfdom_discovery::check::Outcome;
use serfdom_discovery::definition::{Json, owner_name};
use serfdom_discovery::local::stored::{Stored, StoredService};
use serfdom_discovery::service::CheckStatus;
use serfdom_support::text::list;

use super::error::ReadError;

/// The newest format of both files. Each format adds keys, and a document has the lowest one that has all its keys.
const FORMAT: u32 = 4;
/// The format of a log whose registrations have no `headers`.
const PLAIN_LOG_FORMAT: u32 = 3;

/// The stored state of the node, or a change of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileState {
    /// By ID, configured ones too. The node has the empty ID. In a change, an empty service is removed.
    pub(super) services: BTreeMap<String, FileService>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) node_drain_reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct FileService {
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
    pub(super) reports: BTreeMap<String, FileReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct FileReport {
    status: ConsulStatus,
    output: String,
}

/// The content of `services.json`. It has each field of [`FileService`] for all services.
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
    reports: BTreeMap<String, BTreeMap<String, FileReport>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    drain_reasons: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    weights: Vec<FileWeight>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    node_drain_reason: String,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct FileWeight {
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
    pub(super) fn following(hash: u64, format: u32) -> Self {
        Self { format, follows: Some(hash) }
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
        if self.registered.iter().any(has_headers) {
            4
        } else if !self.weights.is_empty() {
            3
        } else if self.added_checks.is_empty() && format_1::has_keys_of(&self.registered, &self.consul) {
            1
        } else {
            2
        }
    }
}

fn has_headers(service: &ServiceSettings) -> bool {
    service.checks.iter().any(|check| !check.headers.is_empty())
}

impl FileService {
    pub(super) fn is_registered(&self) -> bool {
        self.registered.is_some() || self.consul.is_some()
    }
}

impl FileState {
    /// The format of a log that can have these services.
    pub(super) fn log_format(&self) -> u32 {
        let mut registered = self.services.values().filter_map(|service| service.registered.as_ref());
        if registered.any(has_headers) { 4 } else { PLAIN_LOG_FORMAT }
    }

    /// Whether clients have stored anything but drains and reports.
    pub(super) fn has_registrations(&self) -> bool {
        self.services
            .values()
            .any(|it| it.is_registered() || !it.added_checks.is_empty() || it.weight.is_some())
    }

    /// Removes all but the drains of the node and of its configured services.
    pub(super) fn keep_only_drains(&mut self) {
        self.services.retain(|_, service| service.is_drained && !service.is_registered());
        for service in self.services.values_mut() {
            let drain_reason = mem::take(&mut service.drain_reason);
            *service = FileService { is_drained: true, drain_reason, ..FileService::default() };
        }
    }

    pub(super) fn of(stored: Stored) -> serde_json::Result<Self> {
        let mut services = BTreeMap::new();
        for (id, service) in stored.services {
            services.insert(id, FileService::of(service)?);
        }
        Ok(Self { services, node_drain_reason: stored.node_drain_reason })
    }

    pub(super) fn to_stored(&self) -> Stored {
        let services = self.services.iter().map(|(id, service)| (id.clone(), service.to_stored()));
        Stored { services: services.collect(), node_drain_reason: self.node_drain_reason.clone() }
    }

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
        for FileWeight { id, weight } in document.weights {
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
                document.weights.push(FileWeight { id: id.clone(), weight });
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

    fn service(&mut self, id: String) -> &mut FileService {
        self.services.entry(id).or_default()
    }

    /// Removes from a change what has no effect. Returns whether something is left.
    pub(super) fn reduce(&self, change: &mut Self) -> bool {
        let empty = FileService::default();
        change.services.retain(|id, service| self.services.get(id).unwrap_or(&empty) != service);
        !change.services.is_empty() || change.node_drain_reason != self.node_drain_reason
    }

    /// Applies a change. Returns the change that undoes it.
    pub(super) fn apply(&mut self, change: Self) -> Self {
        let node_drain_reason = mem::replace(&mut self.node_drain_reason, change.node_drain_reason);

        let mut services = BTreeMap::new();
        for (id, service) in change.services {
            let old = if service == FileService::default() {
                self.services.remove(&id)
            } else {
                self.services.insert(id.clone(), service)
            };
            services.insert(id, old.unwrap_or_default());
        }
        Self { services, node_drain_reason }
    }
}

impl FileService {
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

    pub(super) fn set_registration(&mut self, written: &Written) {
        (self.registered, self.consul) = match written {
            Written::Native(settings) => (Some(settings.clone()), None),
            Written::Consul(service) => (None, Some(service.clone())),
        };
    }

    fn of(stored: StoredService) -> serde_json::Result<Self> {
        let StoredService { registration, added_checks, is_drained, drain_reason, weight, reports } = stored;
        let added_checks = added_checks.iter().map(Json::decode).collect::<Result<_, _>>()?;
        let mut service = Self { added_checks, is_drained, drain_reason, weight, ..Self::default() };
        if let Some(source) = registration {
            service.set_registration(&Written::decode(&source)?);
        }

        for (name, Outcome { status, output, .. }) in reports {
            if status == CheckStatus::Failing {
                service.failing.insert(name, output);
            } else {
                service.reports.insert(name, FileReport { status: status.into(), output });
            }
        }
        Ok(service)
    }

    fn to_stored(&self) -> StoredService {
        let failing = self.failing.iter().map(|(name, error)| (name, CheckStatus::Failing, error));
        let others = self.reports.iter().map(|(name, report)| (name, report.status.into(), &report.output));
        let reports =
            failing.chain(others).map(|(name, status, output)| (name.clone(), Outcome::new(status, output)));

        StoredService {
            registration: self.registration().as_ref().map(Written::encode),
            added_checks: self.added_checks.iter().map(Json::of).collect(),
            is_drained: self.is_drained,
            drain_reason: self.drain_reason.clone(),
            weight: self.weight,
            reports: reports.collect(),
        }
    }
}
