//! The file that a template writes. All functions block.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use serfdom::files::{create_private, keep_owner};

use crate::files::{self, FileError};
use crate::platform::files::make_public;

/// A new file beside its target. Dropping it removes the new file.
pub(super) struct Candidate {
    pub(super) path: PathBuf,
    target: PathBuf,
}

impl Candidate {
    /// Writes a file with the owner and mode of the target. Returns `None` if the target has this content already.
    pub(super) fn write(target: &Path, content: &[u8]) -> Result<Option<Self>, FileError> {
        // A symbolic link stays a link.
        let target = if target.is_symlink() { target.canonicalize() } else { std::path::absolute(target) }
            .map_err(FileError::of("resolve", target))?;
        let old = match fs::metadata(&target) {
            Ok(old) if old.is_file() => Ok(Some(old)),
            Ok(_) => Err(io::Error::other("not a regular file")),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        };
        let old = old.map_err(FileError::of("open", &target))?;
        let has_same_size = old.as_ref().is_some_and(|old| old.len() == content.len() as u64);
        if has_same_size && files::read(&target)? == content {
            return Ok(None);
        }
        let candidate = Self { path: beside(&target, &format!("new-{}", std::process::id())), target };
        let Self { path, target } = &candidate;
        // A crash of a process with the same ID may have left this file.
        let _ = fs::remove_file(path);
        let mut file = create_private(path).map_err(FileError::of("create", path))?;
        if let Some(old) = &old {
            keep_owner(&file, old).map_err(FileError::of("keep the owner and group of", target))?;
        }
        let written = file.write_all(content).and_then(|()| match old {
            Some(old) => file.set_permissions(old.permissions()),
            // The program that reads the file often runs as another user.
            None => make_public(&file),
        });
        written.and_then(|()| file.sync_all()).map_err(FileError::of("write", path))?;
        Ok(Some(candidate))
    }

    /// Replaces the target atomically. A mount point, such as `/etc/hosts` in a container, is overwritten in place.
    /// With `has_command`, the target is [pending](is_pending) afterwards.
    pub(super) fn commit(self, has_command: bool) -> Result<(), FileError> {
        let is_marked_here = has_command && !is_pending(&self.target);
        if is_marked_here {
            let marker = pending_marker(&self.target);
            create_private(&marker).map_err(FileError::of("create", &marker))?;
        }
        let replaced = fs::rename(&self.path, &self.target).or_else(|error| match error.kind() {
            ErrorKind::ResourceBusy => serfdom::files::replace(&self.target, &fs::read(&self.path)?),
            _ => Err(error),
        });
        if replaced.is_err() && is_marked_here {
            let _ = clear_pending(&self.target);
        }
        replaced.map_err(FileError::of("replace", &self.target))
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Whether the target has been replaced, but its `then` command has not succeeded yet. An empty file marks that.
/// Without it, a restarted agent would find the target up to date, and never run the command.
pub(super) fn is_pending(target: &Path) -> bool {
    pending_marker(target).symlink_metadata().is_ok()
}

pub(super) fn clear_pending(target: &Path) -> Result<(), FileError> {
    let marker = pending_marker(target);
    let removed = if is_pending(target) { fs::remove_file(&marker) } else { Ok(()) };
    removed.map_err(FileError::of("remove", &marker))
}

fn pending_marker(target: &Path) -> PathBuf {
    beside(target.canonicalize().as_deref().unwrap_or(target), "pending")
}

/// A path in the directory of the target. The leading dot hides it from patterns such as `include conf.d/*`.
fn beside(target: &Path, suffix: &str) -> PathBuf {
    target.with_file_name(format!(".{}.serf-{suffix}", target.file_name().unwrap_or_default().display()))
}
