//! Permissions of files.

use std::fs::{File, Permissions};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::{fs, io};

use nix::unistd::Group;
use rustix::fs::{Access, access};

/// The permission of all users to read a file.
const OTHERS_READ: u32 = 0o004;
/// The permission of all users to enter a directory.
const OTHERS_ENTER: u32 = 0o001;
const GROUP_READS: u32 = 0o040;

/// Whether all users of this machine can read the file. All its parent directories must allow it, too.
pub(crate) fn is_public(path: &Path) -> bool {
    let Ok(file) = fs::canonicalize(path) else { return false };

    let mut parents = file.ancestors().skip(1);
    has_permission(&file, OTHERS_READ) && parents.all(|parent| has_permission(parent, OTHERS_ENTER))
}

/// The name of the file's group, if that group may read it.
pub fn reading_group(path: &Path) -> Option<String> {
    let file = fs::metadata(path).ok().filter(|file| file.mode() & GROUP_READS != 0)?;
    Some(Group::from_gid(file.gid().into()).ok()??.name)
}

/// Whether this is a regular file that neither another user nor another group may read.
pub fn is_only_for_root(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| {
        let is_shared = file.mode() & OTHERS_READ != 0 || (file.mode() & GROUP_READS != 0 && file.gid() != 0);
        file.is_file() && file.uid() == 0 && !is_shared
    })
}

fn has_permission(path: &Path, permission: u32) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.mode() & permission != 0)
}

/// Checks that this process can create files in a directory.
pub fn check_directory_access(path: &Path) -> io::Result<()> {
    Ok(access(path, Access::WRITE_OK | Access::EXEC_OK)?)
}

/// The permission bits. `None` on a system without them.
pub fn mode_of(file: &fs::Metadata) -> Option<u32> {
    Some(file.mode() & 0o777)
}

pub fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// Whether the file is a pipe or a character device, such as a terminal.
pub fn is_stream(file: &fs::Metadata) -> bool {
    file.file_type().is_fifo() || file.file_type().is_char_device()
}

/// Whether the file has other names too, and this process can write to it.
pub fn is_writable_hard_link(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.nlink() > 1) && access(path, Access::WRITE_OK).is_ok()
}

/// Whether the file belongs to the user of this process.
pub fn is_own(file: &fs::Metadata) -> bool {
    file.uid() == rustix::process::geteuid().as_raw()
}
