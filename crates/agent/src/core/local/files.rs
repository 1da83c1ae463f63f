//! The files that keep the state of the local node.
//!
//! | file | content |
//! |---|---|
//! | `services.json` in the data directory | the registered services, the drains of services, and reports |
//! | `tags_file` | the tags, with the drain of the node |
//! | without `tags_file`, the snapshot's path with `.drained` | none that is read: it exists while the node is drained |

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serfdom::Tags;
use tokio::task::spawn_blocking;

use super::actions::{Target, WriteError};
use super::error::{NoRoomForDrain, ReadError, TagsError};
use super::stored::Stored;
use super::tags::LocalTags;
use crate::checks::all_failing;
use crate::config::{self, Config};
use crate::support::files::{self, FileError};

const SERVICES_NAME: &str = "services.json";
const DRAIN_SUFFIX: &str = ".drained";
const DRAIN_CONTENT: &str = "The node starts drained while this file exists. `serf drain off` removes it.\n";

/// The paths of the files that this agent has. A write of another file does nothing.
pub(super) struct Files {
    services: Option<PathBuf>,
    tags: Option<PathBuf>,
    drain: Option<PathBuf>,
}

impl Files {
    pub(super) fn of(config: &Config) -> Self {
        let services = config.node.data_dir.as_ref().map(|directory| directory.join(SERVICES_NAME));
        if !config.settings.tags_file.is_empty() {
            return Self { services, tags: Some(PathBuf::from(&config.settings.tags_file)), drain: None };
        }

        let mut drain = config.node.snapshot_path.clone();
        if let Some(path) = &mut drain {
            path.as_mut_os_string().push(DRAIN_SUFFIX);
        }
        Self { services, tags: None, drain }
    }

    pub(super) fn targets(&self) -> Vec<Target> {
        let paths = [
            (Target::ServicesFile, &self.services),
            (Target::TagsFile, &self.tags),
            (Target::DrainFile, &self.drain),
        ];
        paths.into_iter().filter(|(_, path)| path.is_some()).map(|(target, _)| target).collect()
    }

    // Reading

    /// The tags of the configuration, which has read the tags file, with the drain of the last run.
    pub(super) fn read_tags(&self, config: &Config) -> Result<LocalTags, NoRoomForDrain> {
        let tags = config.node.serf.tags.clone();
        let checks = all_failing(&config.checks);
        if self.tags.is_some() {
            return Ok(LocalTags::from_file(tags, checks));
        }

        let mut tags = LocalTags::from_configuration(tags, checks);
        if let Some(path) = &self.drain
            && path.is_file()
        {
            tags.restore_drain().map_err(|source| NoRoomForDrain { path: path.clone(), source })?;
            if !config.services.is_empty() && !tags.allows_services() {
                return Err(NoRoomForDrain { path: path.clone(), source: TagsError::NoRoomForServices });
            }
            log::info!(target: "agent", "restored the drain from {}; `serf drain off` ends it", path.display());
        }
        Ok(tags)
    }

    /// A missing file has no services.
    pub(super) fn read_services(&self) -> Result<Stored, ReadError> {
        let Some(path) = &self.services else { return Ok(Stored::default()) };
        match files::read_text(path) {
            Ok(file) => Stored::decode(&file.text, path),
            Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(Stored::default()),
            Err(error) => Err(ReadError::File(error)),
        }
    }

    // Writing

    /// Only the agent's user can read the file: checks may have secrets.
    pub(super) async fn write_services(&self, stored: Stored) -> Result<(), WriteError> {
        on_blocking_thread(self.services.clone(), move |path| {
            let text = serde_json::to_string_pretty(&stored).map_err(io::Error::from);
            let replaced = text.and_then(|text| serfdom::files::replace(path, (text + "\n").as_bytes()));
            replaced.map_err(FileError::of("write", path))
        })
        .await
    }

    pub(super) async fn write_tags(&self, tags: Tags) -> Result<(), WriteError> {
        on_blocking_thread(self.tags.clone(), move |path| config::tags::save(path, &tags)).await
    }

    /// Creates or removes the file.
    pub(super) async fn write_drain(&self, is_drained: bool) -> Result<(), WriteError> {
        on_blocking_thread(self.drain.clone(), move |path| match (is_drained, path.is_file()) {
            (true, false) => {
                serfdom::files::replace(path, DRAIN_CONTENT.as_bytes()).map_err(FileError::of("write", path))
            }
            (false, true) => fs::remove_file(path).map_err(FileError::of("remove", path)),
            _ => Ok(()),
        })
        .await
    }
}

/// Writes a file so that a slow disk does not stop the node.
async fn on_blocking_thread<E: ToString + Send + 'static>(
    path: Option<PathBuf>,
    write: impl FnOnce(&Path) -> Result<(), E> + Send + 'static,
) -> Result<(), WriteError> {
    let Some(path) = path else { return Ok(()) };

    let file = path.clone();
    match spawn_blocking(move || write(&file)).await {
        Ok(written) => written.map_err(|error| WriteError::File(error.to_string())),
        Err(interrupted) => {
            Err(WriteError::File(FileError::of("write", &path)(interrupted.into()).to_string()))
        }
    }
}
