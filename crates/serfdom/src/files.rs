//! Atomic replacement of files that are rewritten while a node runs.
#![cfg_attr(not(unix), allow(unused_variables, unused_mut, reason = "modes and owners exist only on Unix"))]

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

/// Replaces the content of a file atomically: readers see either the old or the new content, even after a crash. A new
/// file can be read by its owner only. An existing file keeps its mode and owner. A symbolic link stays a link.
///
/// If the file cannot be replaced, it is overwritten in place. This happens if the directory is not writable,
/// the file has another owner, or it is a mount point. Only such a file may be written in part after an error.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_revoking(path, content, 0)
}

/// Like [`replace`], but an existing file loses the permissions `revoked`.
pub(crate) fn replace_revoking(path: &Path, content: &[u8], revoked: u32) -> io::Result<()> {
    let path = match fs::canonicalize(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => path.into(),
        target => target?,
    };
    let mut temporary = path.clone();
    temporary.as_mut_os_string().push(format!(".tmp.{}", std::process::id()));
    let written = write_new(&temporary, &path, content, revoked);
    if let Err(error) = written.and_then(|()| fs::rename(&temporary, &path)) {
        drop(fs::remove_file(temporary));
        return if allows_overwrite(error.kind()) { overwrite(&path, content, revoked) } else { Err(error) };
    }
    // Even if this fails, the file has its old or its new content after a power failure.
    let _ = sync_directory(&path);
    Ok(())
}

/// Removes the permissions in `revoked`. Other systems than Unix have no such permissions.
fn revoke(mut permissions: fs::Permissions, revoked: u32) -> fs::Permissions {
    #[cfg(unix)]
    permissions.set_mode(permissions.mode() & !revoked);
    permissions
}

/// Whether the file may still be writable in place. That is the case if its directory or owner belongs to
/// another user, no file can be created beside it, or it is a mount point, as in containers.
fn allows_overwrite(kind: ErrorKind) -> bool {
    use ErrorKind::{CrossesDevices, InvalidFilename, PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    matches!(kind, PermissionDenied | ReadOnlyFilesystem | ResourceBusy | CrossesDevices | InvalidFilename)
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

/// Keeps the owner of the old file, so that the same users can read the new one. Does nothing outside of Unix.
pub fn keep_owner(file: &File, old: &fs::Metadata) -> io::Result<()> {
    #[cfg(unix)]
    if file.metadata().map(|new| (new.uid(), new.gid()))? != (old.uid(), old.gid()) {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    Ok(())
}

/// Overwrites the file in place, or creates one that only its owner can read. Truncates last, so that a full
/// disk does not lose blocks that the file already has.
fn overwrite(path: &Path, content: &[u8], revoked: u32) -> io::Result<()> {
    let mut file = with_mode(0o600).write(true).create(true).truncate(false).open(path)?;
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

/// Waits until the name of a file is on the disk, so that it survives a power failure. Only Unix supports this.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    // A writable directory may not be readable, and some file systems cannot sync directories.
    let Some(directory) = File::open(directory).ok().filter(|_| cfg!(unix)) else { return Ok(()) };
    let is_unsupported = |kind| matches!(kind, ErrorKind::InvalidInput | ErrorKind::Unsupported);
    directory.sync_all().or_else(|error| if is_unsupported(error.kind()) { Ok(()) } else { Err(error) })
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
    fn missing_directory_is_an_error() {
        let directory = Directory::new();
        assert!(replace(&directory.path().join("no/tags"), b"x").is_err());
    }
}
