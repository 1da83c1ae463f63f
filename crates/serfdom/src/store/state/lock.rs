//! The lock of a data directory.

use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::store::disk::open_read_only;
use crate::store::files;
use crate::store::files::aside::is_same_file;
use crate::store::state::error::DataDirError;

/// An empty file. The state file cannot carry the lock, because a rewrite replaces it.
pub(super) const LOCK_FILE: &str = "lock";

/// The lock of a directory. The system releases it if the process dies.
pub(super) struct Lock {
    file: File,
    path: PathBuf,
    metadata: Metadata,
}

impl Lock {
    pub(super) fn acquire(directory: &Path) -> Result<Self, DataDirError> {
        let path = directory.join(LOCK_FILE);
        // A node that cannot write must still notice another one.
        let file = open_private(&path).or_else(|error| open_read_only(&path).map_err(|_| error));
        let file = file.map_err(DataDirError::at(&path))?;
        let metadata = file.metadata().map_err(DataDirError::at(&path))?;

        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse { path: directory.to_owned() }),
            Err(TryLockError::Error(error)) if error.kind() == ErrorKind::Unsupported => {
                log::warn!(target: "serf", "{} cannot be locked: ensure that no other node uses it", path.display());
            }
            Err(TryLockError::Error(error)) => return Err(DataDirError::Io { path, error }),
        }
        Ok(Self { file, path, metadata })
    }

    /// Whether the file was deleted or replaced. The lock then stops no other node.
    pub(super) fn is_lost(&self) -> bool {
        match fs::metadata(&self.path) {
            Ok(found) => is_same_file(&found, &self.metadata) == Some(false),
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is just starting has a copy of the descriptor.
        let _ = self.file.unlock();
    }
}

/// Opens a file. A missing one is created, for this user only.
pub(super) fn open_private(path: &Path) -> io::Result<File> {
    files::with_mode(0o600).read(true).write(true).create(true).truncate(false).open(path)
}
