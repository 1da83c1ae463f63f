//! The file in the data directory with the registered services, and with what else must survive a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::checks::outcome::Outcome;
use crate::config::ServiceSettings;
use crate::config::consul::definition::ConsulService;
use crate::config::service::Written;
use crate::support::files::{self, FileError};
use crate::support::text::printable;

const NAME: &str = "services.json";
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
    /// The last reports for the other `ttl` checks, if they warn or have Consul's definition, by ID and name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) reports: BTreeMap<String, BTreeMap<String, Outcome>>,
    /// The reasons of the drains that have one, by ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) drain_reasons: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) node_drain_reason: String,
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
    /// The registered services of both formats.
    pub(super) fn services(&self) -> impl Iterator<Item = Written> {
        let native = self.registered.iter().cloned().map(Written::Native);
        native.chain(self.consul.iter().cloned().map(Written::Consul))
    }

    pub(super) fn contains(&self, service: &Written) -> bool {
        match service {
            Written::Native(settings) => self.registered.contains(settings),
            Written::Consul(service) => self.consul.contains(service),
        }
    }

    /// Adds a service whose ID is free. The lists stay sorted by ID.
    pub(super) fn insert(&mut self, service: &Written) {
        let id = service.id();
        match service {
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

    pub(super) fn remove(&mut self, id: &str) {
        self.registered.retain(|settings| settings.effective_id() != id);
        self.consul.retain(|service| service.id != id);
    }
}

/// The part of the file that all formats have.
#[derive(Deserialize)]
struct Header {
    format: u32,
}

/// The file exists, but cannot be used.
#[derive(Debug)]
pub(crate) struct ReadError {
    pub(crate) path: PathBuf,
    pub(crate) reason: String,
}

pub(super) struct ServicesFile(PathBuf);

impl ServicesFile {
    pub(super) fn in_directory(directory: &Path) -> Self {
        Self(directory.join(NAME))
    }

    /// A missing file has no services.
    pub(super) fn read(&self) -> Result<Stored, ReadError> {
        let stored = match files::read_text(&self.0) {
            Ok(file) => self.decode(&file.text),
            Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(Stored::default()),
            Err(error) => Err(error.to_string()),
        };
        stored.map_err(|reason| ReadError { path: self.0.clone(), reason })
    }

    fn decode(&self, text: &str) -> Result<Stored, String> {
        let path = self.0.display();
        let damaged =
            |error: serde_json::Error| format!("{path} is damaged: {}", printable(&error.to_string()));

        let Header { format } = serde_json::from_str(text).map_err(damaged)?;
        if format != FORMAT {
            return Err(format!(
                "{path} has format {format}, and this program reads format {FORMAT}: run the program that wrote it"
            ));
        }
        serde_json::from_str(text).map_err(damaged)
    }

    /// Replaces the file, and returns when it is on the disk. Only the agent's user can read it: checks may have secrets.
    pub(super) async fn write(&self, stored: Stored) -> Result<(), FileError> {
        let path = self.0.clone();
        let write = move || {
            let content = serde_json::to_string_pretty(&stored)? + "\n";
            serfdom::files::replace(&path, content.as_bytes())
        };

        // On a blocking thread, so that a slow disk does not stop the node.
        let written = spawn_blocking(write).await.unwrap_or_else(|interrupted| Err(interrupted.into()));
        written.map_err(FileError::of("write", &self.0))
    }
}
