//! The content of `services.json`: the registered services as written, and what else must survive a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::error::ReadError;
use crate::checks::outcome::Outcome;
use crate::config::ServiceSettings;
use crate::config::consul::definition::ConsulService;
use crate::config::consul::status::ConsulStatus;
use crate::config::service::{Definition, Written};

/// The format that this program writes, and the newest that it reads.
const FORMAT: u32 = 1;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Stored {
    format: u32,
    /// The services that clients have registered.
    pub(super) registered: Vec<ServiceSettings>,
    /// The services that clients have registered through Consul's API.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    consul: Vec<ConsulService>,
    /// The IDs of the drained services, configured ones too.
    pub(super) drained: BTreeSet<String>,
    /// The errors of the failing `ttl` checks, by ID and name. No attempt could find them again.
    pub(super) failing: BTreeMap<String, BTreeMap<String, String>>,
    /// The last reports for the other `ttl` checks, by ID and name, unless a registration has the same result.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) reports: BTreeMap<String, BTreeMap<String, StoredReport>>,
    /// The reasons of the drains that have one, by ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) drain_reasons: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) node_drain_reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct StoredReport {
    status: ConsulStatus,
    output: String,
}

/// The part of the file that all formats have.
#[derive(Deserialize)]
struct Header {
    format: u32,
}

impl Default for Stored {
    fn default() -> Self {
        Self {
            format: FORMAT,
            registered: Vec::new(),
            consul: Vec::new(),
            drained: BTreeSet::new(),
            failing: BTreeMap::new(),
            reports: BTreeMap::new(),
            drain_reasons: BTreeMap::new(),
            node_drain_reason: String::new(),
        }
    }
}

impl Stored {
    /// Reads the text of the file at `path`.
    pub(super) fn decode(text: &str, path: &Path) -> Result<Self, ReadError> {
        let damaged = |source| ReadError::Damaged { path: path.to_owned(), source };

        let Header { format } = serde_json::from_str(text).map_err(damaged)?;
        if format == 0 {
            return Err(damaged(serde::de::Error::custom("there is no format 0")));
        }
        if format > FORMAT {
            return Err(ReadError::Format { path: path.to_owned(), found: format, known: FORMAT });
        }
        serde_json::from_str(text).map_err(damaged)
    }

    /// The registered services of both formats.
    pub(super) fn services(&self) -> impl Iterator<Item = Written> {
        let native = self.registered.iter().cloned().map(Written::Native);
        native.chain(self.consul.iter().cloned().map(Written::Consul))
    }

    /// Adds a service, or replaces the one with its ID.
    pub(super) fn set(&mut self, definition: &Definition) {
        let id = definition.id();
        self.registered.retain(|settings| settings.effective_id() != id);
        self.consul.retain(|service| service.id != id);
        self.insert(definition);
    }

    /// Adds a service whose ID is free. The lists stay sorted by ID.
    pub(super) fn insert(&mut self, definition: &Definition) {
        let id = definition.id();
        match &definition.written {
            Written::Native(settings) => {
                let index = self.registered.partition_point(|other| other.effective_id() < id);
                self.registered.insert(index, settings.clone());
            }
            Written::Consul(service) => {
                let index = self.consul.partition_point(|other| other.id.as_str() < id);
                self.consul.insert(index, service.clone());
            }
        }
    }
}

impl From<Outcome> for StoredReport {
    fn from(outcome: Outcome) -> Self {
        Self { status: outcome.status.into(), output: outcome.output }
    }
}

impl StoredReport {
    pub(super) fn outcome(&self) -> Outcome {
        Outcome::new(self.status.into(), &self.output)
    }
}
