//! The file system operations of append-only files. Tests replace their implementation to simulate failures.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::store::files;
use crate::store::files::access::copy_access;

/// A file system. Appended data survives the process. Only synced data under a synced name survives a power
/// failure.
pub(crate) trait Disk {
    /// An open file. Writes append to it. After an error, any part of the bytes may have been written.
    type File: Read + Write;

    /// Resolves symbolic links.
    fn target(&mut self, path: &Path) -> PathBuf;
    fn exists(&mut self, path: &Path) -> bool;
    /// Opens a file for reading from the start and appending at the end. Creates it if it is missing.
    fn open(&mut self, path: &Path) -> io::Result<Self::File>;
    /// Creates a file to append to, which the same users can access as `like`. Fails if it exists. The error
    /// is [`io::ErrorKind::Unsupported`] if this process cannot create such a file, as when `like` has
    /// another owner.
    fn create(&mut self, path: &Path, like: &Self::File) -> io::Result<Self::File>;
    fn truncate(&mut self, file: &mut Self::File, len: u64) -> io::Result<()>;
    /// Waits until the content of a file is on the disk.
    fn sync(&mut self, file: &mut Self::File) -> io::Result<()>;
    /// Renames a file atomically, replacing an existing one.
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&mut self, path: &Path) -> io::Result<()>;
    /// Waits until the name of a file is on the disk.
    fn sync_name(&mut self, path: &Path) -> io::Result<()>;
    /// Locks a file for this process. Returns false if another process is known to have locked it.
    fn try_lock(&mut self, file: &Self::File) -> bool;
}

/// The real file system.
#[derive(Debug)]
pub(crate) struct FileSystem;

impl Disk for FileSystem {
    type File = File;

    fn target(&mut self, path: &Path) -> PathBuf {
        fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
    }

    fn exists(&mut self, path: &Path) -> bool {
        fs::symlink_metadata(path).is_ok()
    }

    fn open(&mut self, path: &Path) -> io::Result<File> {
        if fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir()) {
            // A device or pipe can neither be read again nor replaced.
            return Err(io::Error::other("not a regular file"));
        }
        files::with_mode(0o644).read(true).append(true).create(true).open(path)
    }

    fn create(&mut self, path: &Path, like: &File) -> io::Result<File> {
        let file = files::create_private(path)?;
        let Err(error) = copy_access(like, &file) else { return Ok(file) };

        let _ = fs::remove_file(path);
        if files::allows_overwrite(error.kind()) {
            return Err(io::Error::new(io::ErrorKind::Unsupported, error));
        }
        Err(error)
    }

    fn truncate(&mut self, file: &mut File, len: u64) -> io::Result<()> {
        file.set_len(len)
    }

    fn sync(&mut self, file: &mut File) -> io::Result<()> {
        file.sync_all()
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_name(&mut self, path: &Path) -> io::Result<()> {
        files::sync_directory(path)
    }

    fn try_lock(&mut self, file: &File) -> bool {
        // On other systems than Unix, a lock would also prevent other processes from reading.
        !cfg!(unix) || !matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock))
    }
}

/// What the operator can do about a failed write.
pub(super) fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free space on its disk",
        io::ErrorKind::PermissionDenied => "allow this process to write to the file and its directory",
        io::ErrorKind::ReadOnlyFilesystem => "mount its file system read-write",
        io::ErrorKind::NotFound => "create its directory",
        _ => "check its disk",
    }
}
