//! New files that are meant to take the place of another.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::access::copy_access;
use super::{create_private, sync, sync_directory};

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
        writer.sync_all()?;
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
        sync(&self.file)
    }

    /// Renames the file atomically, replacing an existing one.
    ///
    /// # Errors
    /// The system rejects the new name, for example because it is on another file system.
    pub fn rename(&self, to: &Path) -> io::Result<()> {
        fs::rename(&self.path, to)?;
        // Even if this fails, the file has its old or its new content after a power failure.
        let _ = sync_directory(to);
        Ok(())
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
    File::open(path).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
}
