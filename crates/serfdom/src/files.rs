//! Atomic replacement of files that are rewritten while a node runs.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use tokio::sync::watch;

use crate::runtime::{Runtime, timeout};

#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};

/// How long the shutdown of a node waits for each of its files.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Notifies when the writer of a file has ended, with all writes done.
#[derive(Debug)]
pub(crate) struct Flushed {
    file: &'static str,
    ended: watch::Receiver<()>,
}

impl Flushed {
    /// The writer drops the sender of `ended` when it ends.
    pub(crate) fn new(file: &'static str, ended: watch::Receiver<()>) -> Self {
        Self { file, ended }
    }

    /// Waits for the end of the writer, at most [`FLUSH_TIMEOUT`].
    pub(crate) async fn wait(&self, runtime: &dyn Runtime) {
        if timeout(runtime, FLUSH_TIMEOUT, self.ended.clone().changed()).await.is_none() {
            log::error!(target: "serf", "timed out writing the {}: its last changes may be missing", self.file);
        }
    }
}

/// Replaces the content of a file atomically: readers see either the old or the new content, even after a
/// crash. A new file can be read by its owner only. An existing file keeps its mode and owner. A symbolic
/// link stays a link.
///
/// If the file cannot be replaced, it is overwritten in place. This happens if the directory is not writable,
/// the file has another owner, or it is a mount point.
///
/// ```
/// # let path = std::env::temp_dir().join(format!("serf-doc-{}", std::process::id()));
/// serfdom::files::replace(&path, b"new")?;
/// assert_eq!(std::fs::read(&path)?, b"new");
/// # std::fs::remove_file(&path)?;
/// # Ok::<(), std::io::Error>(())
/// ```
///
/// # Errors
/// The file could not be written, and has its old content. Only a file that is overwritten in place may have
/// been written in part.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    write(path, content, 0)
}

/// Like [`replace`], for a file with secrets. An existing file keeps the permissions of its owner and group;
/// all other users lose theirs.
pub(crate) fn replace_secret(path: &Path, content: &[u8]) -> io::Result<()> {
    write(path, content, 0o007)
}

/// Replaces a file. If it exists, it loses the permissions `revoked`.
fn write(path: &Path, content: &[u8], revoked: u32) -> io::Result<()> {
    let path = match fs::canonicalize(path) {
        Ok(target) => target,
        Err(error) if error.kind() == io::ErrorKind::NotFound => path.to_owned(),
        Err(error) => return Err(error),
    };
    let mut temporary = path.clone().into_os_string();
    temporary.push(format!(".tmp.{}", std::process::id()));
    let temporary = Path::new(&temporary);
    let replaced = write_new(temporary, &path, content, revoked).and_then(|()| fs::rename(temporary, &path));
    if let Err(error) = replaced {
        drop(fs::remove_file(temporary));
        return if allows_overwrite(&error) { overwrite(&path, content, revoked) } else { Err(error) };
    }
    // Even if this fails, the file has its old or its new content after a power failure.
    let _ = sync_directory(&path);
    Ok(())
}

/// The permissions `old` without those in `revoked`. Other systems than Unix have no such permissions.
fn revoke(old: fs::Permissions, revoked: u32) -> fs::Permissions {
    #[cfg(unix)]
    let old = PermissionsExt::from_mode(old.mode() & !revoked);
    #[cfg(not(unix))]
    let _ = revoked;
    old
}

/// Whether the file may still be writable in place. That is the case if its directory or owner belongs to
/// another user, no file can be created beside it, or it is a mount point, as in containers.
fn allows_overwrite(error: &io::Error) -> bool {
    use io::ErrorKind::{
        CrossesDevices, InvalidFilename, PermissionDenied, ReadOnlyFilesystem, ResourceBusy,
    };
    matches!(
        error.kind(),
        PermissionDenied | ReadOnlyFilesystem | ResourceBusy | CrossesDevices | InvalidFilename
    )
}

fn write_new(temporary: &Path, path: &Path, content: &[u8], revoked: u32) -> io::Result<()> {
    // A crash of a process with the same ID may have left this file.
    drop(fs::remove_file(temporary));
    let mut file = create_private(temporary)?;
    if let Ok(old) = fs::metadata(path) {
        keep_owner(&file, &old)?;
        file.set_permissions(revoke(old.permissions(), revoked))?;
    }
    file.write_all(content)?;
    file.sync_all()
}

/// Keeps the owner of the old file, so that the same users can read the new one.
#[cfg(unix)]
pub fn keep_owner(file: &File, old: &fs::Metadata) -> io::Result<()> {
    let new = file.metadata()?;
    if (new.uid(), new.gid()) == (old.uid(), old.gid()) {
        return Ok(());
    }
    fchown(file, Some(old.uid()), Some(old.gid()))
}

#[cfg(not(unix))]
pub fn keep_owner(_: &File, _: &fs::Metadata) -> io::Result<()> {
    Ok(())
}

/// Overwrites the file in place, or creates one that only its owner can read. Truncates last, so that a full
/// disk does not lose blocks that the file already has.
fn overwrite(path: &Path, content: &[u8], revoked: u32) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false);
    #[cfg(unix)]
    options.mode(0o600);
    let mut file = options.open(path)?;
    let old = file.metadata()?.permissions();
    let new = revoke(old.clone(), revoked);
    if new != old {
        // Only the owner can change the mode. Continue without it, because the next start needs the content.
        let _ = file.set_permissions(new);
    }
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()
}

/// Creates a file to append to, which only its owner can access.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    // Never follow an existing link, which another user may have placed here.
    options.append(true).create_new(true);
    #[cfg(unix)]
    options.mode(0o600);
    options.open(path)
}

/// Waits until the name of a file is on the disk, so that it survives a power failure.
#[cfg(unix)]
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    // A writable directory may not be readable, and some file systems cannot sync directories.
    let Ok(directory) = File::open(directory.unwrap_or_else(|| Path::new("."))) else { return Ok(()) };
    match directory.sync_all() {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
            Ok(())
        }
        result => result,
    }
}

#[cfg(not(unix))]
pub(crate) fn sync_directory(_: &Path) -> io::Result<()> {
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{chown, symlink};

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
            replace_secret(&path, b"one").expect("written");
            assert_eq!(mode(&path), 0o600, "a new file");
            for (before, after) in [(0o666, 0o660), (0o644, 0o640), (0o640, 0o640), (0o400, 0o400)] {
                fs::set_permissions(&path, fs::Permissions::from_mode(before)).expect("changed");
                // Only root can write to a file without write permission.
                if replace_secret(&path, b"two").is_ok() {
                    assert_eq!(mode(&path), after, "{before:o}");
                }
            }
        }
    }

    /// Changing the owner requires root. Other users skip this test.
    #[test]
    fn existing_file_keeps_its_owner() {
        let directory = Directory::new();
        let path = directory.write("ring", "old");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("changed");
        if chown(&path, Some(4321), Some(1234)).is_err() {
            return;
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
        for kind in [io::ErrorKind::ResourceBusy, io::ErrorKind::ReadOnlyFilesystem] {
            assert!(allows_overwrite(&kind.into()), "{kind}");
        }
        assert!(!allows_overwrite(&io::ErrorKind::StorageFull.into()));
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
    fn missing_directory_is_an_error() {
        let directory = Directory::new();
        assert!(replace(&directory.path().join("no/tags"), b"x").is_err());
    }
}
