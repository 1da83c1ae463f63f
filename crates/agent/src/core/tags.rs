//! The node's own tags, and the files that keep them: `tags_file`, or else a file for a drain beside the snapshot.

mod drain_file;

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serfdom::proto::serf::TagsTooLong;
use serfdom::{NodeState, Serf, Tags};

use self::drain_file::DrainFile;
use crate::checks::all_failing;
use crate::config::{Config, tags};
use crate::model::health::{DRAINED, DRAINED_TAG, with_failing};
use crate::model::tags::fit;

/// The current tags. All changes go through this store. A change is checked before any part of it is applied.
pub(crate) struct TagStore {
    tags_file: Option<PathBuf>,
    drain_file: Option<DrainFile>,
    state: Mutex<State>,
    /// Locked while a change is saved and announced, so that the files and the announced tags agree.
    publishing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The tags of the operator. Only these are saved.
    tags: Tags,
    /// The names of the failing checks.
    failing: String,
    /// The names of all checks. The tags leave room for them.
    reserved: String,
    /// The tag `drained` in the configuration.
    configured_drain: Option<String>,
    /// Whether the drain file must exist, if that has changed since it was stored.
    unstored_drain: Option<bool>,
}

impl TagStore {
    /// Creates a store with the configured tags and the drain of the last run. The error is the text for the operator.
    pub(crate) fn restore(config: &Config) -> Result<Self, String> {
        let tags = config.node.tags.clone();
        let mut state = State { tags, reserved: all_failing(&config.checks), ..State::default() };
        let (mut tags_file, mut drain_file) = (None, None);
        if config.settings.tags_file.is_empty() {
            state.configured_drain = state.tags.get(DRAINED_TAG).cloned();
            drain_file = config.node.snapshot_path.as_deref().map(DrainFile::beside);
        } else {
            tags_file = Some(PathBuf::from(&config.settings.tags_file));
        }

        if let Some(file) = drain_file.as_ref().filter(|file| file.exists()) {
            state.tags.insert(DRAINED_TAG.into(), DRAINED.into());
            check_size(&state.tags, &state.reserved).map_err(|error| {
                let remedy = format!("shorten the tags, or delete {file} to start in service");
                format!("Failed to restore the drain: {error}\n    ({remedy})")
            })?;
            log::info!(target: "agent", "restored the drain from {file}; `serf drain off` ends it");
        }
        Ok(Self { tags_file, drain_file, state: Mutex::new(state), publishing: Default::default() })
    }

    /// The tags of the first announcement, with these failing checks.
    pub(crate) fn at_start(&self, failing: String) -> Tags {
        let mut state = self.state();
        state.failing = failing;
        with_failing(&state.tags, &state.failing)
    }

    /// Deletes and then sets tags: checks their size, saves them, then announces them. If the change concerns the
    /// drain, it returns a list of warnings, which is empty if a restart keeps the result.
    ///
    /// The error is the text for the operator. Tags that are too long or cannot be saved change nothing.
    pub(crate) async fn change(
        &self,
        serf: &Serf,
        delete: &[String],
        set: Tags,
    ) -> Result<Option<Vec<String>>, String> {
        let _publishing = self.publishing.lock().await;
        // Such a node would reject the tags after they are saved.
        if serf.state() != NodeState::Alive {
            return Err("the agent is shutting down".into());
        }

        let changes_drain = set.contains_key(DRAINED_TAG) || delete.iter().any(|key| key == DRAINED_TAG);
        let tags = self.state().with_change(delete, set)?;
        let is_drained = tags.get(DRAINED_TAG).is_some_and(|value| value == DRAINED);
        if let Some(path) = self.tags_file.clone() {
            let tags = tags.clone();
            // On a blocking thread, so that a slow disk does not stop the node.
            let saved = tokio::task::spawn_blocking(move || tags::save(&path, &tags)).await;
            saved.map_err(|e| e.to_string())??;
        }
        self.state().tags = tags;

        let mut warnings = None;
        if changes_drain {
            self.state().unstored_drain = Some(is_drained);
            let stored = self.store_drain().await;
            warnings = Some(Vec::from_iter(self.restart_warning(is_drained, stored)));
        }
        self.announce(serf).await?;
        Ok(warnings)
    }

    /// Applies a reloaded configuration: the names of all checks, and the tags unless a file stores them. The result
    /// of `serf drain` stays, unless the configured value of its tag has changed. An error changes nothing.
    /// [`Self::publish`] must follow.
    pub(crate) fn reload(&self, configured: Option<Tags>, checks: String) -> Result<(), String> {
        let mut state = self.state();
        let Some(mut tags) = configured else {
            check_size(&state.tags, &checks)?;
            state.reserved = checks;
            return Ok(());
        };

        let configured_drain = tags.get(DRAINED_TAG).cloned();
        let keeps_drain = configured_drain == state.configured_drain;
        if keeps_drain {
            tags.remove(DRAINED_TAG);
            tags.extend(state.tags.get(DRAINED_TAG).map(|value| (DRAINED_TAG.into(), value.clone())));
        }
        check_size(&tags, &checks)?;

        if tags != state.tags {
            log::info!(target: "agent", "applying the tags of the configuration");
        }
        if !keeps_drain {
            state.unstored_drain = Some(false);
        }
        state.tags = tags;
        state.reserved = checks;
        state.configured_drain = configured_drain;
        Ok(())
    }

    /// Saves and announces the result of [`Self::reload`].
    pub(crate) async fn publish(&self, serf: &Serf) -> Result<(), String> {
        let _publishing = self.publishing.lock().await;
        // The error is logged, and does not affect the running node.
        let _ = self.store_drain().await;
        self.announce(serf).await
    }

    /// Announces the names of the failing checks. It needs no disk, so it also works if the disk is full.
    pub(crate) async fn set_failing(&self, serf: &Serf, failing: String) -> Result<(), String> {
        let _publishing = self.publishing.lock().await;
        self.state().failing = failing;
        self.announce(serf).await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn announce(&self, serf: &Serf) -> Result<(), String> {
        let tags = {
            let state = self.state();
            with_failing(&state.tags, &state.failing)
        };
        // Only checks that a reload has removed can exceed the room. The removal of their names announces all tags.
        if !fit(&tags) {
            return Ok(());
        }
        serf.set_tags(tags).await.map_err(|e| e.to_string())
    }

    /// Updates the drain file. A failure does not prevent the drain: a full disk is a reason for one.
    async fn store_drain(&self) -> Result<(), String> {
        let unstored = self.state().unstored_drain.take();
        let (Some(file), Some(is_drained)) = (&self.drain_file, unstored) else { return Ok(()) };
        let stored = file.store(is_drained).await;
        stored.inspect_err(|error| log::warn!(target: "agent", "failed to store the drain: {error}"))
    }

    /// Describes how a restart changes the drain, if it does.
    fn restart_warning(&self, is_drained: bool, stored: Result<(), String>) -> Option<String> {
        let starts_drained = self.state().configured_drain.as_deref() == Some(DRAINED);
        let has_file = self.tags_file.is_some() || self.drain_file.is_some();
        let reason = match (is_drained, starts_drained) {
            (true, true) => return None,
            (false, true) => format!("its configuration has the tag {DRAINED_TAG}={DRAINED}"),
            (true, false) if !has_file => "set snapshot_path or tags_file to keep it".to_owned(),
            _ => stored.err()?,
        };
        let result =
            if is_drained { "the drain will not survive" } else { "the node will be drained again after" };
        Some(format!("{result} a restart of the agent: {reason}"))
    }
}

impl State {
    /// The tags after a change, if they are not too long.
    fn with_change(&self, delete: &[String], set: Tags) -> Result<Tags, String> {
        let mut tags = self.tags.clone();
        tags.retain(|key, _| !delete.contains(key));
        tags.extend(set);
        check_size(&tags, &self.reserved)?;
        check_size(&tags, &self.failing)?;
        Ok(tags)
    }
}

/// Checks that the tags leave room for the names of these checks. The error is the text for the operator.
fn check_size(tags: &Tags, checks: &str) -> Result<(), String> {
    if !fit(tags) {
        return Err(TagsTooLong.to_string());
    }
    if !fit(&with_failing(tags, checks)) {
        return Err(format!("{TagsTooLong}, with the room for the names of failing checks"));
    }
    Ok(())
}
