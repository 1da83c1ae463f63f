//! What decides who can access a file: owner, group, mode, ACL and security label.

use std::fs::{self, File};
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

/// Gives a new file the owner, group and mode of an old one, and on Linux also its ACL and security label.
/// Does nothing outside of Unix.
pub(crate) fn copy_access(old: &File, new: &File) -> io::Result<()> {
    if !cfg!(unix) {
        return Ok(());
    }

    let metadata = old.metadata()?;
    keep_owner(new, &metadata)?;
    #[cfg(target_os = "linux")]
    super::attributes::copy(old, new)?;
    // Last, because the mode would activate an ACL that the new file has inherited from its directory.
    new.set_permissions(metadata.permissions())
}

/// Keeps the owner of the old file, so that the same users can read the new one. Does nothing outside of
/// Unix.
///
/// # Errors
/// This process may not give the file that owner or group.
pub fn keep_owner(file: &File, old: &fs::Metadata) -> io::Result<()> {
    #[cfg(unix)]
    if file.metadata().map(|new| (new.uid(), new.gid()))? != (old.uid(), old.gid()) {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    Ok(())
}

/// Removes the permissions in `revoked` from a file. Other systems than Unix have no such permissions.
pub(super) fn revoke(path: &Path, revoked: u32) -> io::Result<()> {
    #[cfg(unix)]
    {
        let metadata = fs::metadata(path)?;
        if metadata.is_file() && metadata.mode() & revoked != 0 {
            fs::set_permissions(path, fs::Permissions::from_mode(metadata.mode() & !revoked))?;
        }
    }
    Ok(())
}
