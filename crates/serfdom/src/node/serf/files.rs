//! The files of a Serf node: opened at the start, and written while it runs.

use std::path::PathBuf;
use std::sync::Arc;

use serfdom_proto::serf::snapshot::Snapshot;
use serfdom_proto::serf::state::Stored;
use serfdom_proto::serf::trust::TrustError;

use crate::config::Config;
use crate::node::error::StartError;
use crate::runtime::{self, Runtime};
use crate::store::flush::Flush;
use crate::store::keyring::KeyringWriter;
use crate::store::snapshot::SnapshotWriter;
use crate::store::state::{self, Claimant, DataDir, OnDamage, Options, Problems, StateWriter};

/// The files of a node that is starting.
#[derive(Default)]
pub(super) struct OpenFiles {
    snapshot: Option<SnapshotWriter>,
    /// The content of the snapshot file.
    restored: Option<Snapshot>,
    keyring_path: Option<PathBuf>,
    data_dir: Option<DataDir>,
    /// The content of the data directory.
    stored_state: Option<Stored>,
    problems: Problems,
}

/// The writers of the files that a node has.
pub(super) struct FileWriters {
    pub(super) snapshot: Option<SnapshotWriter>,
    pub(super) keyring: Option<KeyringWriter>,
    pub(super) state: Option<StateWriter>,
}

/// Opens and reads the data directory and the snapshot file, if the node has them.
/// A node never reads its keyring file.
pub(super) async fn open(config: &Config) -> Result<OpenFiles, StartError> {
    let mut files = OpenFiles { keyring_path: config.keyring_file.clone(), ..OpenFiles::default() };

    // This comes first, so that a second node with the same settings does not touch the snapshot.
    if let Some(path) = &config.data_dir {
        let runtime = config.runtime.clone().map_or_else(runtime::current, Ok)?;
        let (directory, content) = state::open(path, options(config), &*runtime).await?;
        files.problems.add_data_dir(directory.path(), directory.failure());
        files.problems.has_lock = directory.is_locked();
        files.data_dir = Some(directory);
        files.stored_state = Some(content);
    }

    let has_foreign_snapshot = files.data_dir.as_ref().is_some_and(DataDir::has_foreign_snapshot);
    if !has_foreign_snapshot && let Some(path) = &config.snapshot_path {
        let opening = SnapshotWriter::open(path.clone(), config.rejoin_after_leave, config.survives_bad_disk);
        let (writer, content) = opening.await?;
        files.problems.add_snapshot(path, writer.failure());
        files.snapshot = Some(writer);
        files.restored = Some(content);
    }
    Ok(files)
}

fn options(config: &Config) -> Options {
    Options {
        on_damage: if config.survives_bad_disk { OnDamage::KeepAside } else { OnDamage::Fail },
        claimant: claimant(config),
        snapshot_path: config.snapshot_path.clone(),
    }
}

fn claimant(config: &Config) -> Claimant {
    Claimant {
        name: config.serf.gossip.name.clone(),
        bind: config.bind.to_string(),
        label: config.serf.gossip.label.clone(),
        keys: config.serf.gossip.keys.clone(),
        has_join_addresses: config.serf.awaits_join || !config.join.is_empty(),
        has_running_original: config.has_running_original,
    }
}

/// Checks that the credential of a configuration fits its data directory, as far as that can be read. It changes nothing.
///
/// # Errors
/// The error that the start would have.
pub fn check_stored_trust(config: &Config) -> Result<(), TrustError> {
    match config.data_dir.as_deref().map(state::read) {
        Some(Ok((stored, _))) => config.serf.check_stored_state(&stored),
        _ => Ok(()),
    }
}

/// Whether the data directory is a copy of that of a node with another name. It changes nothing. Call it before
/// the start, which makes this node the owner of the directory.
pub fn is_copied_data_dir(config: &Config) -> bool {
    config.data_dir.as_ref().is_some_and(|path| state::is_copy(path, &claimant(config)))
}

/// The node that has last used the data directory, unless the directory is known to be a copy. It changes nothing.
#[cfg(feature = "services")]
pub fn last_owner(config: &Config) -> Option<state::LastOwner> {
    state::last_owner(config.data_dir.as_ref()?, &claimant(config))
}

/// The name under which the data directory was last used, if the node would count as renamed. It changes nothing.
#[cfg(feature = "services")]
pub fn former_name(config: &Config) -> Option<serfdom_proto::swim::Name> {
    last_owner(config).map(|owner| owner.name).filter(|name| *name != config.gossip.name)
}

impl OpenFiles {
    /// Takes the content of the snapshot file.
    pub(super) fn take_restored(&mut self) -> Option<Snapshot> {
        self.restored.take()
    }

    /// Takes the content of the data directory.
    pub(super) fn take_stored_state(&mut self) -> Option<Stored> {
        self.stored_state.take()
    }

    pub(super) fn problems(&self) -> Problems {
        self.problems.clone()
    }

    pub(super) fn has_keyring(&self) -> bool {
        self.keyring_path.is_some()
    }

    /// Starts the tasks that write the keyring and the state. Call it when the start of the node can no longer fail.
    pub(super) fn into_writers(self, runtime: &Arc<dyn Runtime>) -> FileWriters {
        let state = self.data_dir.map(|directory| StateWriter::start(directory, runtime));
        let observer = state.as_ref().map(StateWriter::key_observer);
        let keyring = self.keyring_path.map(|path| KeyringWriter::start(path, observer, runtime));
        FileWriters { snapshot: self.snapshot, keyring, state }
    }
}

impl FileWriters {
    /// What a shutdown waits for.
    pub(super) fn flushes(&self) -> Vec<Flush> {
        let snapshot = self.snapshot.as_ref().map(SnapshotWriter::flush);
        let keyring = self.keyring.as_ref().map(KeyringWriter::flush);
        let state = self.state.as_ref().map(StateWriter::flush);
        snapshot.into_iter().chain(keyring).chain(state).collect()
    }
}
