//! The node's own tags, and the file that keeps them if `tags_file` is configured.

use std::path::PathBuf;

use serfdom::proto::serf::{META_MAX, PROTOCOL_VERSION_MAX, TagsTooLong};
use serfdom::{Serf, Tags};
use serfdom_proto::wire::tags::encode_pairs;
use tokio::sync::Mutex;

use crate::catalog::{DRAINED_TAG, FAILING_TAG};
use crate::config::tags;

/// The current tags. All changes go through this store. It is locked during a whole change, so that the file and the
/// announced tags agree.
pub(crate) struct TagStore(Mutex<State>);

struct State {
    path: Option<PathBuf>,
    /// The tags of the operator. Only these are saved.
    tags: Tags,
    /// The names of the failing checks.
    failing: String,
    /// The names of all checks. The tags leave room for them.
    reserved: String,
    /// The tag `drained` in the configuration.
    configured_drain: Option<String>,
}

impl TagStore {
    /// Creates a store with the tags that the node has at its start. `failing` names all checks.
    pub(crate) fn new(path: Option<PathBuf>, tags: Tags, failing: String) -> Self {
        let configured_drain = tags.get(DRAINED_TAG).cloned();
        Self(Mutex::new(State { path, tags, configured_drain, reserved: failing.clone(), failing }))
    }

    /// Changes the tags: checks their size, saves them to the file, then announces them.
    /// The error is the text for the operator. Tags that are too long or cannot be saved change nothing.
    pub(crate) async fn set(&self, serf: &Serf, make: impl FnOnce(Tags) -> Tags) -> Result<(), String> {
        let mut state = self.0.lock().await;
        let tags = make(state.tags.clone());
        if !fit(&tags) {
            return Err(TagsTooLong.to_string());
        }
        if [&state.reserved, &state.failing].iter().any(|names| !fit(&with_failing(&tags, names))) {
            return Err(format!("{TagsTooLong}, with the room for the names of failing checks"));
        }
        if let (Some(path), tags) = (state.path.clone(), tags.clone()) {
            // On a blocking thread, so that a slow disk does not stop the node.
            let saved = tokio::task::spawn_blocking(move || tags::save(&path, &tags)).await;
            saved.map_err(|e| e.to_string())??;
        }
        state.tags = tags;
        announce(serf, &state).await
    }

    /// Applies a reloaded configuration: the names of all checks, and the tags unless a file stores them. The result
    /// of `serf drain` stays, unless the configured value of its tag has changed.
    pub(crate) async fn reload(&self, serf: &Serf, tags: Option<Tags>, checks: String) -> Result<(), String> {
        let mut state = self.0.lock().await;
        state.reserved = checks;
        let Some(mut tags) = tags else { return Ok(()) };
        let configured = tags.get(DRAINED_TAG).cloned();
        let keeps_drain = std::mem::replace(&mut state.configured_drain, configured.clone()) == configured;
        drop(state);
        let change = |current: Tags| {
            if keeps_drain {
                tags.remove(DRAINED_TAG);
                tags.extend(current.get(DRAINED_TAG).map(|value| (DRAINED_TAG.into(), value.clone())));
            }
            if current != tags {
                log::info!(target: "agent", "applying the tags of the configuration");
            }
            tags
        };
        self.set(serf, change).await
    }

    /// Announces the names of the failing checks. It needs no disk, so it also works if the disk is full.
    pub(crate) async fn set_failing(&self, serf: &Serf, failing: String) -> Result<(), String> {
        let mut state = self.0.lock().await;
        state.failing = failing;
        announce(serf, &state).await
    }
}

async fn announce(serf: &Serf, state: &State) -> Result<(), String> {
    serf.set_tags(with_failing(&state.tags, &state.failing)).await.map_err(|e| e.to_string())
}

/// Adds the tag for failing checks, unless `failing` is empty.
pub(crate) fn with_failing(tags: &Tags, failing: &str) -> Tags {
    let mut tags = tags.clone();
    tags.extend((!failing.is_empty()).then(|| (FAILING_TAG.to_owned(), failing.to_owned())));
    tags
}

/// Whether the tags are within the size limit of the protocol.
pub(crate) fn fit(tags: &Tags) -> bool {
    encode_pairs(PROTOCOL_VERSION_MAX, tags.iter()).len() <= META_MAX
}
