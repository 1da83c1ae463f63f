//! The files that keep the state of the local node.
//!
//! | file | content |
//! |---|---|
//! | `services.json` and `services.log` in the data directory | the registered services, the drains of services, and reports |
//! | `last-report` in the data directory | none: its modification time is that of the last report for any `ttl` check |
//! | `tags_file` | the tags, with the drain of the node |
//! | without `tags_file`, the snapshot's path with `.drained` | none that is read: it exists while the node is drained |

use std::fs;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use serfdom::Tags;
use serfdom_config as config;
use serfdom_config::Config;
use serfdom_discovery::check::all_failing;
use serfdom_discovery::local::actions::{Target, WriteError};
use serfdom_discovery::local::stored::Stored;
use serfdom_discovery::local::tags::LocalTags;
use serfdom_support::files;
use serfdom_support::files::FileError;
use tokio::task::spawn_blocking;

use super::error::{NoRoomForDrain, ReadError, TagsError};
use super::service_files::ServiceFiles;
use super::stored::FileState;
use super::unused::UnusedFile;

const LAST_REPORT_NAME: &str = "last-report";
const DRAIN_SUFFIX: &str = ".drained";
const DRAIN_CONTENT: &str = "The node starts drained while this file exists. `serf drain off` removes it.\n";

/// The paths of the files that this agent has. A write of another file does nothing.
pub(super) struct Files {
    data_dir: Option<PathBuf>,
    /// `None` without a data directory, and until they are read.
    services: Option<Arc<Mutex<ServiceFiles>>>,
    tags: Option<PathBuf>,
    drain: Option<PathBuf>,
    /// Whether the data directory is a copy of another node's.
    is_copy: bool,
}

impl Files {
    pub(super) fn of(config: &Config) -> Self {
        let data_dir = config.node.data_dir.clone();
        let is_copy = serfdom::is_copied_data_dir(&config.node);
        if !config.settings.tags_file.is_empty() {
            let tags = Some(PathBuf::from(&config.settings.tags_file));
            return Self { data_dir, services: None, tags, drain: None, is_copy };
        }

        let mut drain = config.node.snapshot_path.clone();
        if let Some(path) = &mut drain {
            path.as_mut_os_string().push(DRAIN_SUFFIX);
        }
        Self { data_dir, services: None, tags: None, drain, is_copy }
    }

    pub(super) fn targets(&self) -> Vec<Target> {
        let paths = [
            (Target::ServicesFile, &self.data_dir),
            (Target::LastReportFile, &self.data_dir),
            (Target::TagsFile, &self.tags),
            (Target::DrainFile, &self.drain),
        ];
        paths.into_iter().filter(|(_, path)| path.is_some()).map(|(target, _)| target).collect()
    }

    // Reading

    /// The tags of the configuration, which has read the tags file, with the drain of the last run.
    pub(super) fn read_tags(
        &self,
        config: &Config,
        unused: &mut Vec<UnusedFile>,
    ) -> Result<LocalTags, NoRoomForDrain> {
        let is_in_data_dir = |path: &Path| config.node.data_dir.as_deref() == Some(files::directory_of(path));
        let tags = config.node.serf.tags.clone();
        let from_settings = config.node.serf.announced_tags(&Tags::new());
        let checks = all_failing(&config.checks);
        if let Some(path) = &self.tags {
            if is_in_data_dir(path)
                && let Some(error) = config::tags::damage(path)
            {
                unused.push(UnusedFile::damaged(path, &error.to_string()));
            }
            return Ok(LocalTags::from_file(tags, checks).with_settings(from_settings));
        }

        let mut tags = LocalTags::from_configuration(tags, checks).with_settings(from_settings);
        if let Some(path) = &self.drain
            && path.is_file()
        {
            tags.restore_drain()
                .map_err(|error| NoRoomForDrain { path: path.clone(), source: TagsError::of(error) })?;
            if !config.services.is_empty() && !tags.allows_services() {
                return Err(NoRoomForDrain { path: path.clone(), source: TagsError::NoRoomForServices });
            }
            log::info!(target: "agent", "restored the drain from {}; `serf drain off` ends it", path.display());
        }
        Ok(tags)
    }

    pub(super) fn read_services(&mut self, unused: &mut Vec<UnusedFile>) -> Result<Stored, ReadError> {
        let Some(data_dir) = &self.data_dir else { return Ok(Stored::default()) };

        let files = ServiceFiles::open(data_dir, self.is_copy, unused)?;
        let stored = files.stored().to_stored();
        self.services = Some(Arc::new(Mutex::new(files)));
        Ok(stored)
    }

    /// The time since the last report of an earlier run. `None` if the data directory does not have it.
    pub(super) fn read_report_age(&self) -> Option<Duration> {
        if self.is_copy {
            return None;
        }
        let time = fs::metadata(self.last_report()?).ok()?.modified().ok()?;
        // Release 0.1.0 takes reports without storing their time.
        if rollback_time(self.data_dir.as_ref()?).is_some_and(|rollback| rollback > time) {
            return None;
        }

        // A clock that was set back must not keep a dead instance in service.
        Some(time.elapsed().unwrap_or_else(|ahead| ahead.duration()))
    }

    fn last_report(&self) -> Option<PathBuf> {
        self.data_dir.as_ref().map(|directory| directory.join(LAST_REPORT_NAME))
    }

    // Writing

    /// It needs no `fsync`: an older time only makes a `ttl` end earlier.
    pub(super) async fn write_last_report(&self) -> Result<(), WriteError> {
        on_blocking_thread(self.last_report(), |path| {
            let touched = File::create(path).and_then(|file| file.set_modified(SystemTime::now()));
            touched.map_err(FileError::of("write", path))
        })
        .await
    }

    pub(super) async fn write_services(&self, change: Stored) -> Result<(), WriteError> {
        let change = FileState::of(change).map_err(|error| WriteError::File(error.to_string()))?;
        self.with_services(|files| files.write(change)).await
    }

    /// Merges `services.log` into `services.json`. A failure loses nothing, and is logged.
    pub(super) async fn merge_services(&self) {
        if let Err(error) = self.with_services(ServiceFiles::merge).await {
            log::warn!(target: "agent", "failed to store the services in one file: {error}");
        }
    }

    pub(super) async fn keep_services_aside(&self) -> Result<(), WriteError> {
        self.with_services(ServiceFiles::keep_aside).await
    }

    async fn with_services(
        &self,
        write: impl FnOnce(&mut ServiceFiles) -> Result<(), FileError> + Send + 'static,
    ) -> Result<(), WriteError> {
        let Some(files) = self.services.clone() else { return Ok(()) };
        let write = move |_: &Path| write(&mut files.lock().unwrap_or_else(PoisonError::into_inner));
        on_blocking_thread(self.data_dir.clone(), write).await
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

/// The modification time of a `state.log` that release 0.1.0 may have left. A rollback moves that file away, and 0.1.0
/// begins a new one, which is empty or has format 1. Any write of a later release changes the format.
fn rollback_time(data_dir: &Path) -> Option<SystemTime> {
    const FORMAT_1: &[u8] = b"serfdom state\n\x01\x00";

    let path = data_dir.join("state.log");
    let metadata = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
    let mut start = Vec::new();
    File::open(path).ok()?.take(FORMAT_1.len() as u64).read_to_end(&mut start).ok()?;

    if FORMAT_1.starts_with(&start) { metadata.modified().ok() } else { None }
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
