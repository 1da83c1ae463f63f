//! The node's own tags, and the files that keep them: `tags_file`, or else a file for a drain beside the snapshot.

mod drain_file;
mod local;

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serfdom::{NodeState, Serf, Tags};
use tokio::task::spawn_blocking;

use self::drain_file::DrainFile;
use self::local::LocalTags;
pub use self::local::TagsError;
use crate::checks::all_failing;
use crate::config::service::allow_services;
use crate::config::{self, Config};
use crate::model::health::{DRAINED, DRAINED_TAG, Health};
use crate::model::tags::fit;
use crate::support::files::FileError;

/// The current tags. All changes go through this store. A change is checked before any part of it is applied.
pub(crate) struct TagStore {
    tags_file: Option<PathBuf>,
    drain_file: Option<DrainFile>,
    local: Mutex<LocalTags>,
    /// Locked while a change is saved and announced, so that the files and the announced tags agree.
    publishing: tokio::sync::Mutex<()>,
}

/// What a successful change concerned.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Changed {
    OtherTags,
    /// The change has set or deleted the tag of the drain. There is a warning if a restart undoes that.
    Drain {
        warning: Option<String>,
    },
}

/// The tags leave no room for the drain that this file stores.
#[derive(Debug)]
pub(crate) struct RestoreError {
    pub(crate) path: PathBuf,
    pub(crate) source: TagsError,
}

impl TagStore {
    /// Creates a store with the configured tags and the drain of the last run.
    pub(crate) fn restore(config: &Config) -> Result<Self, RestoreError> {
        let tags = config.node.serf.tags.clone();
        let checks = all_failing(&config.checks);

        if !config.settings.tags_file.is_empty() {
            let tags_file = PathBuf::from(&config.settings.tags_file);
            return Ok(Self::new(LocalTags::from_file(tags, checks), Some(tags_file), None));
        }

        let mut local = LocalTags::from_configuration(tags, checks);
        let drain_file = config.node.snapshot_path.as_deref().map(DrainFile::beside);
        if let Some(file) = &drain_file
            && file.exists()
        {
            let path = file.path();
            local.restore_drain().map_err(|source| RestoreError { path: path.to_owned(), source })?;
            if !config.services.is_empty() && !local.allows_services() {
                return Err(RestoreError { path: path.to_owned(), source: TagsError::NoRoomForServices });
            }
            log::info!(target: "agent", "restored the drain from {}; `serf drain off` ends it", path.display());
        }
        Ok(Self::new(local, None, drain_file))
    }

    fn new(local: LocalTags, tags_file: Option<PathBuf>, drain_file: Option<DrainFile>) -> Self {
        Self { tags_file, drain_file, local: Mutex::new(local), publishing: tokio::sync::Mutex::new(()) }
    }

    /// The tags of the first announcement, with these failing checks.
    pub(crate) fn at_start(&self, failing: String) -> Tags {
        let mut local = self.local();
        local.set_failing(failing);
        local.announced()
    }

    /// Deletes and then sets tags: checks their size, saves them, then announces them. Tags that are too long or
    /// cannot be saved change nothing. Tags have a lower limit while the node `has_services`.
    pub(super) async fn change(
        &self,
        serf: &Serf,
        delete: &[String],
        set: Tags,
        has_services: impl FnOnce() -> bool,
    ) -> Result<Changed, TagsError> {
        let _publishing = self.publishing.lock().await;
        // Such a node would reject the tags after they are saved.
        if serf.state() != NodeState::Alive {
            return Err(TagsError::ShuttingDown);
        }

        let changes_drain = set.contains_key(DRAINED_TAG) || delete.iter().any(|key| key == DRAINED_TAG);
        let tags = self.local().with_change(delete, set)?;
        if has_services() && !self.local().allows_services_with(&tags) {
            return Err(TagsError::NoRoomForServices);
        }
        let is_drained = Health::of(&tags).is_drained;
        self.save(&tags).await?;
        self.local().commit(tags);

        let mut changed = Changed::OtherTags;
        if changes_drain {
            self.local().mark_drain_unstored(is_drained);
            let stored = self.store_drain().await;
            changed = Changed::Drain { warning: self.restart_warning(is_drained, stored) };
        }
        self.announce(serf).await?;
        Ok(changed)
    }

    /// Holds back changes by clients, until the result is dropped.
    pub(super) async fn lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.publishing.lock().await
    }

    /// Whether the tags are short enough for a node with services.
    pub(super) fn allows_services(&self) -> bool {
        self.local().allows_services()
    }

    /// Like [`Self::allows_services`], for the tags after [`Self::reload`].
    pub(super) fn allows_services_after(&self, configured: Option<Tags>, checks: &str) -> bool {
        allow_services(&self.local().reloaded(configured), checks)
    }

    /// Applies a reloaded configuration; see [`LocalTags::reload`]. [`Self::publish`] must follow.
    pub(super) fn reload(&self, configured: Option<Tags>, checks: String) -> Result<(), TagsError> {
        self.local().reload(configured, checks)
    }

    /// Saves and announces the result of [`Self::reload`].
    pub(super) async fn publish(&self, serf: &Serf) -> Result<(), TagsError> {
        let _publishing = self.publishing.lock().await;
        // The error is logged, and does not affect the running node.
        let _ = self.store_drain().await;
        self.announce(serf).await
    }

    /// Announces the names of the failing checks. It needs no disk, so it also works if the disk is full.
    pub(super) async fn set_failing(&self, serf: &Serf, failing: String) -> Result<(), TagsError> {
        let _publishing = self.publishing.lock().await;
        self.local().set_failing(failing);
        self.announce(serf).await
    }

    fn local(&self) -> MutexGuard<'_, LocalTags> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn announce(&self, serf: &Serf) -> Result<(), TagsError> {
        let tags = self.local().announced();
        // Only checks that a reload has removed can exceed the room. The removal of their names announces all tags.
        if !fit(&tags) {
            return Ok(());
        }
        serf.set_tags(tags).await.map_err(TagsError::NotAnnounced)
    }

    /// Writes the tags file, if there is one.
    async fn save(&self, tags: &Tags) -> Result<(), TagsError> {
        let Some(path) = self.tags_file.clone() else { return Ok(()) };
        let tags = tags.clone();

        // On a blocking thread, so that a slow disk does not stop the node.
        match spawn_blocking(move || config::tags::save(&path, &tags)).await {
            Ok(saved) => saved.map_err(TagsError::NotSaved),
            Err(interrupted) => Err(TagsError::NotSaved(interrupted.to_string())),
        }
    }

    /// Updates the drain file. A failure does not prevent the drain: a full disk is a reason for one.
    async fn store_drain(&self) -> Result<(), FileError> {
        let Some(is_drained) = self.local().take_unstored_drain() else { return Ok(()) };
        let Some(file) = &self.drain_file else { return Ok(()) };

        let stored = file.store(is_drained).await;
        stored.inspect_err(|error| log::warn!(target: "agent", "failed to store the drain: {error}"))
    }

    /// Describes how a restart changes the drain, if it does.
    fn restart_warning(&self, is_drained: bool, stored: Result<(), FileError>) -> Option<String> {
        let starts_drained = self.local().is_drain_configured();
        let has_file = self.tags_file.is_some() || self.drain_file.is_some();
        let reason = match (is_drained, starts_drained) {
            (true, true) => return None,
            (false, true) => format!("its configuration has the tag {DRAINED_TAG}={DRAINED}"),
            (true, false) if !has_file => "set data_dir, snapshot_path or tags_file to keep it".to_owned(),
            _ => stored.err()?.to_string(),
        };

        let result =
            if is_drained { "the drain will not survive" } else { "the node will be drained again after" };
        Some(format!("{result} a restart of the agent: {reason}"))
    }
}
