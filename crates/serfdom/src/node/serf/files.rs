//! The files of a Serf node: opened at the start, and written while it runs.

use std::path::PathBuf;
use std::sync::Arc;

use serfdom_proto::serf::snapshot::{Replay, Snapshot};
use serfdom_proto::serf::state::Stored;

use crate::config::Config;
use crate::node::error::StartError;
use crate::runtime::{self, Runtime};
use crate::store::flush::Flush;
use crate::store::keyring::KeyringWriter;
use crate::store::snapshot::SnapshotWriter;
use crate::store::state::{self, DataDir, StateWriter};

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
        let (directory, content) = state::open(path, &*runtime).await?;
        files.data_dir = Some(directory);
        files.stored_state = Some(content);
    }

    if let Some(path) = &config.snapshot_path {
        let replay = Replay::new(config.rejoin_after_leave);
        let (writer, content) = SnapshotWriter::open(path.clone(), replay).await?;
        files.snapshot = Some(writer);
        files.restored = Some(content);
    }
    Ok(files)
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

    pub(super) fn has_keyring(&self) -> bool {
        self.keyring_path.is_some()
    }

    /// Starts the tasks that write the keyring and the state. Call it when the start of the node can no longer fail.
    pub(super) fn into_writers(self, runtime: &Arc<dyn Runtime>) -> FileWriters {
        let keyring = self.keyring_path.map(|path| KeyringWriter::start(path, runtime));
        let state = self.data_dir.map(|directory| StateWriter::start(directory, runtime));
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
