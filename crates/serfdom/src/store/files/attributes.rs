//! The extended attributes of Linux, which hold the ACL and the security label of a file.

use std::fs::File;
use std::io;

use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;

/// The kernel's limit for one value, and for the list of all names, in bytes.
const SIZE_MAX: usize = 64 << 10;
const ACL: &[u8] = b"system.posix_acl_access";
/// Attributes that vouch for the old content. They would be wrong for any other.
const OF_CONTENT: [&[u8]; 3] = [b"security.capability", b"security.evm", b"security.ima"];

/// Gives a new file the attributes of an old one. Fails if one that decides on access cannot be copied.
pub(super) fn copy(old: &File, new: &File) -> io::Result<()> {
    // The directory's default ACL has given the new file an ACL, which the old one may lack.
    if get(new, ACL)?.is_some() {
        fremovexattr(new, ACL)?;
    }

    let mut names = names(old)?;
    // The ACL comes last, because it may take the permission to write the others.
    names.sort_by_key(|name| name == ACL);

    for name in names.iter().filter(|name| !OF_CONTENT.contains(&name.as_slice())) {
        let copied = copy_one(old, new, name);
        if name.starts_with(b"system.") || name.starts_with(b"security.") {
            copied?;
        }
    }
    Ok(())
}

fn copy_one(old: &File, new: &File, name: &[u8]) -> io::Result<()> {
    let Some(value) = get(old, name)? else { return Ok(()) };

    // A policy may forbid setting a label, even the one that the file has.
    if get(new, name)?.as_ref() != Some(&value) {
        fsetxattr(new, name, &value, XattrFlags::empty())?;
    }
    Ok(())
}

fn names(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0_u8; SIZE_MAX];
    let len = match flistxattr(file, &mut list[..]) {
        Err(Errno::NOTSUP | Errno::NOSYS) => 0,
        len => len?,
    };

    let names = list[..len].split(|&byte| byte == 0).filter(|name| !name.is_empty());
    Ok(names.map(<[u8]>::to_vec).collect())
}

fn get(file: &File, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let mut value = vec![0_u8; SIZE_MAX];
    match fgetxattr(file, name, &mut value[..]) {
        Ok(len) => Ok(Some(value[..len].to_vec())),
        Err(Errno::NODATA | Errno::NOTSUP | Errno::NOSYS) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
