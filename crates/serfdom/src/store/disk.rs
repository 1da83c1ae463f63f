//! The file system operations of append-only files. Tests replace their implementation to simulate failures.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::store::files;
use crate::store::files::access::copy_access;
use crate::store::files::aside::{is_same_file, keep_aside};
use crate::store::files::rename::rename;
use crate::store::files::sync::{sync_directory, sync_file};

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
    /// Creates a file to append to, which only this user can access. Fails if it exists.
    fn create_private(&mut self, path: &Path) -> io::Result<Self::File>;
    /// The length of an open file. `None` if `path` no longer leads to it.
    fn len_at(&mut self, path: &Path, file: &Self::File) -> io::Result<Option<u64>>;
    /// Gives a file the further name `PATH.LABEL-N`, and returns it. The file must not be written afterwards.
    fn keep_aside(&mut self, path: &Path, label: &str) -> io::Result<PathBuf>;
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

    fn create_private(&mut self, path: &Path) -> io::Result<File> {
        files::create_private(path)
    }

    fn len_at(&mut self, path: &Path, file: &File) -> io::Result<Option<u64>> {
        let named = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            named => named?,
        };

        let open = file.metadata()?;
        let has_same_len = named.len() == open.len();
        let is_same = is_same_file(&named, &open).unwrap_or(has_same_len);
        Ok(is_same.then_some(open.len()))
    }

    fn keep_aside(&mut self, path: &Path, label: &str) -> io::Result<PathBuf> {
        keep_aside(path, label)
    }

    fn truncate(&mut self, file: &mut File, len: u64) -> io::Result<()> {
        file.set_len(len)
    }

    fn sync(&mut self, file: &mut File) -> io::Result<()> {
        sync_file(file)
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        rename(from, to)
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_name(&mut self, path: &Path) -> io::Result<()> {
        sync_directory(path)
    }

    fn try_lock(&mut self, file: &File) -> bool {
        // On other systems than Unix, a lock would also prevent other processes from reading.
        !cfg!(unix) || !matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock))
    }
}

/// Opens a file only for reading.
pub(crate) fn open_read_only(path: &Path) -> io::Result<File> {
    // Opening a pipe would wait for its writer.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    File::open(path)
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
