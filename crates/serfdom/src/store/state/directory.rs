//! The data directory: its creation, its lock, and the state file in it.

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::unix::fs::DirBuilderExt;
use std::path::{self, Path};

use crate::store::disk::FileSystem;
use crate::store::files;
use crate::store::state::error::DataDirError;
use crate::store::state::file::StateFile;

const STATE_FILE: &str = "state.log";
/// An empty file. The state file cannot carry the lock, because a rewrite replaces it.
const LOCK_FILE: &str = "lock";

/// A data directory that no other node can open until this is dropped.
pub(crate) struct DataDir {
    pub(super) state: StateFile<FileSystem>,
    _lock: Lock,
}

impl DataDir {
    /// Creates what is missing, locks the directory, and reads the state file.
    pub(super) fn open(path: &Path) -> Result<Self, DataDirError> {
        let directory = path::absolute(path).map_err(DataDirError::at(path))?;
        create(&directory).map_err(DataDirError::at(&directory))?;
        let lock = Lock::acquire(&directory)?;

        let path = directory.join(STATE_FILE);
        if !path.exists() {
            open_private(&path).map_err(DataDirError::at(&path))?;
        }
        let state = StateFile::open(FileSystem, &path).map_err(|error| DataDirError::of_file(path, error))?;
        Ok(Self { state, _lock: lock })
    }
}

/// Creates a directory and its parents, for this user only. An existing directory keeps its mode.
fn create(directory: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = directory.ancestors().take_while(|path| !path.exists()).collect();

    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700);
    match builder.recursive(true).create(directory) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Err(ErrorKind::NotADirectory.into()),
        result => result?,
    }

    missing.into_iter().try_for_each(files::sync_directory)
}

fn open_private(path: &Path) -> io::Result<File> {
    files::with_mode(0o600).read(true).write(true).create(true).truncate(false).open(path)
}

/// The lock of a directory. The system releases it if the process dies.
struct Lock(File);

impl Lock {
    fn acquire(directory: &Path) -> Result<Self, DataDirError> {
        let path = directory.join(LOCK_FILE);
        let file = open_private(&path).map_err(DataDirError::at(&path))?;

        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse { path: directory.to_owned() }),
            Err(TryLockError::Error(error)) if error.kind() == ErrorKind::Unsupported => {
                log::warn!(target: "serf", "{} cannot be locked: ensure that no other node uses it", path.display());
            }
            Err(TryLockError::Error(error)) => return Err(DataDirError::Io { path, error }),
        }
        Ok(Self(file))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is just starting has a copy of the descriptor.
        let _ = self.0.unlock();
    }
}
