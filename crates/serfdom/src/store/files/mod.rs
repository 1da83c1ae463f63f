//! Atomic replacement of files that are rewritten while a node runs.
#![cfg_attr(not(unix), allow(unused_variables, unused_mut, reason = "modes and owners exist only on Unix"))]

pub(super) mod access;
pub(super) mod aside;
#[cfg(target_os = "linux")]
mod attributes;
pub(super) mod rename;
pub(super) mod sync;
mod temporary;

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
#[cfg(unix)]
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

pub use self::access::keep_owner;
pub use self::aside::{keep_aside, set_aside};
use self::sync::{directory_of, sync_directory, sync_if_supported};
pub use self::temporary::TemporaryFile;
use crate::error_text::errno;

/// The text between the name of a file and the process ID, in the name of its temporary file.
const TEMPORARY_INFIX: &str = ".tmp.";
/// Maximum length of a chain of symbolic links, as in Linux.
const LINKS_MAX: usize = 40;

/// A file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{step} {}: {}", .path.display(), errno(.source))]
pub struct FileError {
    /// The step that failed, such as `open`.
    pub step: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

impl FileError {
    /// Returns a function that adds the step and the file to an error of the system.
    pub fn of(step: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self { step, path: path.to_owned(), source }
    }

    pub fn is_denied(&self) -> bool {
        self.source.kind() == ErrorKind::PermissionDenied
    }
}

/// Replaces the content of a file atomically: readers see either the old or the new content, even after a
/// crash. A new file can be read by its owner only. An existing file keeps its owner, group and mode, and on
/// Linux also its ACL and security label. A symbolic link stays a link.
///
/// If the file cannot be replaced, it is overwritten in place. This happens if the directory is not writable,
/// the file has another owner, or it is a mount point.
///
/// # Errors
/// The file cannot be written. Only a file that is overwritten in place may then be written in part. If the
/// directory cannot be synced, the file has the new content, but may lose it in a power failure.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let path = follow_links(path)?;
    if fs::metadata(&path).is_ok_and(|found| !found.is_file()) {
        return overwrite(&path, content);
    }

    remove_leftovers(&path);
    match replace_atomically(&path, content) {
        Err(error) if allows_overwrite(error.kind()) => overwrite(&path, content),
        result => result,
    }
}

/// Adds bytes to the end of a file, and waits until they are on the disk.
///
/// # Errors
/// The file is missing, or cannot be written or synced. It then gets its former length, if that is possible.
pub fn append(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    let length = file.seek(SeekFrom::End(0))?;

    let result = file.write_all(content).and_then(|()| sync_if_supported(&file));
    result.inspect_err(|_| drop(file.set_len(length)))
}

/// Removes a file, so that it does not return after a power failure. A missing file is no error.
///
/// # Errors
/// The file cannot be removed, or its directory cannot be synced.
pub fn remove(path: &Path) -> io::Result<()> {
    // A read-only file system reports itself before the missing name.
    if fs::symlink_metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Ok(());
    }
    fs::remove_file(path)?;
    sync_directory(path)
}

/// Like [`replace`], but an existing file loses the permissions `revoked`.
pub(crate) fn replace_revoking(path: &Path, content: &[u8], revoked: u32) -> io::Result<()> {
    // Only the owner can change the mode. Continue without it, because the next start needs the content.
    let _ = access::revoke(path, revoked);
    replace(path, content)
}

fn replace_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut name = path.to_owned();
    name.as_mut_os_string().push(format!("{TEMPORARY_INFIX}{}", std::process::id()));
    // A crash of a process with the same ID may have left this file, in a directory that cannot be listed.
    let _ = fs::remove_file(&name);

    let temporary = TemporaryFile::create(name, content)?;
    if path.exists() {
        temporary.copy_access_from(path)?;
    }
    temporary.rename(path)
}

/// Removes the temporary files that processes have left because they were killed while they
/// [replaced](replace) this file. Call it at the start of a program. Errors are ignored.
pub fn remove_leftovers(path: &Path) {
    let Ok(path) = follow_links(path) else { return };
    let Some(name) = path.file_name() else { return };

    let prefix = format!("{}{TEMPORARY_INFIX}", name.display());
    let is_temporary = |name: &str| name.strip_prefix(&prefix).is_some_and(|id| id.parse::<u32>().is_ok());
    TemporaryFile::remove_abandoned(directory_of(&path), is_temporary);
}

/// Returns the path that a write to `path` reaches: the end of its chain of symbolic links, which need not
/// exist.
///
/// # Errors
/// The path cannot be accessed, or the links form a loop or too long a chain.
pub fn follow_links(path: &Path) -> io::Result<PathBuf> {
    // The system rejects loops, and links that another user has placed in a directory such as `/tmp`.
    if let Err(error) = fs::metadata(path)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error);
    }

    let mut path = path.to_owned();
    for _ in 0..=LINKS_MAX {
        match fs::read_link(&path) {
            Ok(next) => path = directory_of(&path).join(next),
            Err(_) => return Ok(path),
        }
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

/// Whether a file may still be writable in place after its replacement has failed with this error. That is
/// the case if its directory belongs to another user, no file with the same access can be created beside it,
/// or it is a mount point.
pub fn allows_overwrite(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::CrossesDevices
            | ErrorKind::InvalidFilename
            | ErrorKind::InvalidInput
            | ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::ResourceBusy
            | ErrorKind::Unsupported
    )
}

/// Overwrites a file in place, or creates one that only its owner can read. This is not atomic: readers may
/// see a mixture of the old and the new content. The file may also be a device or a pipe.
///
/// # Errors
/// The file cannot be opened, written or synced. It may then be written in part.
pub fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let is_new = !path.exists();
    // Truncates last, so that a full disk does not lose blocks that the file already has.
    let mut file = with_mode(0o600).write(true).create(true).truncate(false).open(path)?;
    if !file.metadata()?.is_file() {
        return file.write_all(content);
    }

    let len = content.len() as u64;
    #[cfg(target_os = "linux")]
    reserve(&file, len)?;
    file.write_all(content)?;
    if file.metadata()?.len() > len {
        file.set_len(len)?;
    }
    sync_if_supported(&file)?;

    if is_new { sync_directory(path) } else { Ok(()) }
}

/// Reserves space, so that a full disk fails a write before its first byte. Not all file systems can do this.
#[cfg(target_os = "linux")]
fn reserve(file: &File, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::Errno;

    match fallocate(file, FallocateFlags::KEEP_SIZE, 0, len) {
        Err(error @ (Errno::NOSPC | Errno::DQUOT)) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Creates a file to append to, which only its owner can access.
///
/// # Errors
/// The path exists, also as a link, or the file cannot be created.
pub fn create_private(path: &Path) -> io::Result<File> {
    // Never follow an existing link, which another user may have placed here.
    with_mode(0o600).append(true).create_new(true).open(path)
}

/// Options that give a new file this mode on Unix.
pub(crate) fn with_mode(mode: u32) -> OpenOptions {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    options.mode(mode);
    options
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

    use super::*;
    use crate::testing::Directory;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("it exists").permissions().mode() & 0o777
    }

    #[test]
    fn new_files_are_private_and_existing_ones_keep_their_mode() {
        let directory = Directory::new();
        let path = directory.path().join("tags");
        replace(&path, b"one").expect("written");
        assert_eq!(mode(&path), 0o600);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("changed");
        replace(&path, b"two").expect("written");
        assert_eq!((mode(&path), fs::read(&path).expect("read")), (0o644, b"two".to_vec()));
        assert_eq!(fs::read_dir(directory.path()).expect("read").count(), 1, "nothing is left behind");
    }

    #[test]
    fn replaced_secret_is_not_accessible_to_other_users() {
        let directory = Directory::new();
        // The second name is as long as possible, so there is no room for a temporary file beside it.
        for name in ["ring", &"x".repeat(255)] {
            let path = directory.path().join(name);
            replace_revoking(&path, b"one", 0o007).expect("written");
            assert_eq!(mode(&path), 0o600, "a new file");
            for (before, after) in [(0o666, 0o660), (0o644, 0o640), (0o640, 0o640), (0o400, 0o400)] {
                fs::set_permissions(&path, fs::Permissions::from_mode(before)).expect("changed");
                // Only root can write to a file without write permission.
                if replace_revoking(&path, b"two", 0o007).is_ok() {
                    assert_eq!(mode(&path), after, "{before:o}");
                }
            }
        }
    }

    #[test]
    fn existing_file_keeps_its_owner() {
        let directory = Directory::new();
        let path = directory.write("ring", "old");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("changed");
        if chown(&path, Some(4321), Some(1234)).is_err() {
            return serfdom_testing::skip("only root can change the owner of a file");
        }
        replace(&path, b"new").expect("written");
        let now = fs::metadata(&path).expect("it exists");
        assert_eq!((now.uid(), now.gid(), mode(&path)), (4321, 1234, 0o640));
        assert_eq!(fs::read(&path).expect("read"), b"new");
    }

    #[test]
    fn irreplaceable_file_is_overwritten_in_place() {
        let directory = Directory::new();
        // This name is as long as possible, so no temporary file can be created beside it.
        let path = directory.write(&"x".repeat(255), "old and long");
        let before = fs::metadata(&path).expect("it exists").ino();
        replace(&path, b"new").expect("written");
        assert_eq!(fs::read(&path).expect("read"), b"new");
        assert_eq!(fs::metadata(&path).expect("it exists").ino(), before);
        for kind in [ErrorKind::ResourceBusy, ErrorKind::ReadOnlyFilesystem] {
            assert!(allows_overwrite(kind), "{kind}");
        }
        assert!(!allows_overwrite(ErrorKind::StorageFull));
    }

    #[test]
    fn symbolic_links_are_preserved() {
        let directory = Directory::new();
        let target = directory.write("elsewhere/tags", "old");
        let link = directory.path().join("tags");
        symlink(&target, &link).expect("linked");
        replace(&link, b"new").expect("written");
        assert!(fs::symlink_metadata(&link).expect("it exists").is_symlink());
        assert_eq!(fs::read(&target).expect("read"), b"new");
    }

    #[test]
    fn dangling_link_gets_its_file() {
        let directory = Directory::new();
        let link = directory.path().join("tags");
        symlink("real", &link).expect("linked");
        replace(&link, b"new").expect("written");
        assert!(link.is_symlink());
        assert_eq!(fs::read(directory.path().join("real")).expect("read"), b"new");
    }

    #[test]
    fn only_abandoned_temporary_files_are_removed() {
        let directory = Directory::new();
        let abandoned = directory.write("ring.tmp.1", "keys");
        let others = ["ring", "ring.tmp.old", "other.tmp.1"].map(|name| directory.write(name, ""));
        let in_use = TemporaryFile::create(directory.path().join("ring.tmp.2"), b"keys").expect("created");

        remove_leftovers(&directory.path().join("ring"));
        assert!(!abandoned.exists());
        assert!(in_use.path().exists() && others.iter().all(|path| path.exists()));
    }

    #[test]
    fn missing_directory_is_an_error() {
        let directory = Directory::new();
        assert!(replace(&directory.path().join("no/tags"), b"x").is_err());
    }
}
