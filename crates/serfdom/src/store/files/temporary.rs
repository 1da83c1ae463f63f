//! New files that are meant to take the place of another.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use super::access::copy_access;
use super::rename::rename;
use super::sync::{sync_directory, sync_file, sync_if_supported};
use super::{allows_overwrite, create_private};

/// A new file that is meant to take the place of another. Dropping it removes the file, unless it has been
/// renamed.
#[derive(Debug)]
pub struct TemporaryFile {
    path: PathBuf,
    /// Open for reading only, so that the file can be executed. Its lock shows that the file is in use.
    file: File,
}

impl TemporaryFile {
    /// Creates a file that only its owner can access, and waits until its content is on the disk.
    ///
    /// # Errors
    /// The path exists, or the file cannot be created or written.
    pub fn create(path: PathBuf, content: &[u8]) -> io::Result<Self> {
        let mut writer = create_private(&path)?;
        let file = File::open(&path).inspect_err(|_| drop(fs::remove_file(&path)))?;
        // On other systems than Unix, a lock would prevent writing.
        if cfg!(unix) {
            let _ = file.try_lock_shared();
        }
        let temporary = Self { path, file };

        writer.write_all(content)?;
        sync_file(&writer)?;
        Ok(temporary)
    }

    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The file, open for reading.
    pub fn as_file(&self) -> &File {
        &self.file
    }

    /// Gives the file the owner, group and mode of another one, and on Linux also its ACL and security label.
    /// Does nothing outside of Unix.
    ///
    /// # Errors
    /// The other file cannot be opened, or its access cannot be copied. Renaming this file would then change
    /// who can read the other one.
    pub fn copy_access_from(&self, old: &Path) -> io::Result<()> {
        if !cfg!(unix) {
            return Ok(());
        }

        let old = File::open(old).or_else(|_| OpenOptions::new().write(true).open(old))?;
        copy_access(&old, &self.file)?;
        sync_if_supported(&self.file)
    }

    /// Renames the file atomically, replacing an existing one.
    ///
    /// # Errors
    /// The system rejects the new name, for example because it is on another file system. Or the directory
    /// cannot be synced: the file then has its new name, and [`allows_overwrite`] is false for the error.
    pub fn rename(&self, to: &Path) -> io::Result<()> {
        rename(&self.path, to)?;

        match sync_directory(to) {
            Err(error) if allows_overwrite(error.kind()) => Err(io::Error::other(error)),
            result => result,
        }
    }

    /// Removes the temporary files that killed processes have left in a directory. `is_temporary` selects
    /// them by name. On Unix, a file stays if its process still uses it. Errors are ignored.
    pub fn remove_abandoned(directory: &Path, is_temporary: impl Fn(&str) -> bool) {
        let Ok(entries) = fs::read_dir(directory) else { return };

        for entry in entries.flatten() {
            let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
            if is_file && is_temporary(&entry.file_name().to_string_lossy()) && !is_locked(&entry.path()) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

fn is_locked(path: &Path) -> bool {
    let Ok(reader) = File::open(path) else { return false };
    match reader.try_lock() {
        Ok(()) => false,
        Err(TryLockError::WouldBlock) => true,
        Err(TryLockError::Error(error)) if error.kind() == ErrorKind::Unsupported => false,
        // NFS locks only a file that is open for writing. Such a file cannot be executed, so this comes second.
        Err(TryLockError::Error(_)) => match OpenOptions::new().write(true).open(path) {
            Ok(writer) => matches!(writer.try_lock(), Err(TryLockError::WouldBlock)),
            Err(_) => true,
        },
    }
}
