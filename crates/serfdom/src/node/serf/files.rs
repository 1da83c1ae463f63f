//! The files of a Serf node: opened at the start, and written while it runs.

use std::path::PathBuf;
use std::sync::Arc;

use serfdom_proto::serf::snapshot::{Replay, Snapshot};

use crate::config::Config;
use crate::runtime::Runtime;
use crate::store::flush::Flush;
use crate::store::keyring::KeyringWriter;
use crate::store::snapshot::{SnapshotError, SnapshotWriter};

/// The files of a node that is starting.
pub(super) struct OpenFiles {
    snapshot: Option<SnapshotWriter>,
    /// The content of the snapshot file.
    restored: Option<Snapshot>,
    keyring_path: Option<PathBuf>,
}

/// The writers of the files that a node has.
pub(super) struct FileWriters {
    pub(super) snapshot: Option<SnapshotWriter>,
    pub(super) keyring: Option<KeyringWriter>,
}

/// Opens and reads the snapshot file, if the node has one. A node never reads its keyring file.
pub(super) async fn open(config: &Config) -> Result<OpenFiles, SnapshotError> {
    let mut files = OpenFiles { snapshot: None, restored: None, keyring_path: config.keyring_file.clone() };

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

    pub(super) fn has_keyring(&self) -> bool {
        self.keyring_path.is_some()
    }

    /// Starts the task that writes the keyring file. Call it when the start of the node can no longer fail.
    pub(super) fn into_writers(self, runtime: &Arc<dyn Runtime>) -> FileWriters {
        let keyring = self.keyring_path.map(|path| KeyringWriter::start(path, runtime));
        FileWriters { snapshot: self.snapshot, keyring }
    }
}

impl FileWriters {
    /// What a shutdown waits for.
    pub(super) fn flushes(&self) -> Vec<Flush> {
        let snapshot = self.snapshot.as_ref().map(SnapshotWriter::flush);
        let keyring = self.keyring.as_ref().map(KeyringWriter::flush);
        snapshot.into_iter().chain(keyring).collect()
    }
}
