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
        if old.as_ref().is_some_and(|old| old.len() == content.len() as u64)
            && files::read(&target)? == content
        {
            return Ok(None);
        }
        let candidate = Self { path: beside(&target, &format!("new-{}", std::process::id())), target };
        let path = &candidate.path;
        // A crash of a process with the same ID may have left this file.
        let _ = fs::remove_file(path);
        let mut file = create_private(path).map_err(FileError::of("create", path))?;
        if let Some(old) = &old {
            keep_owner(&file, old)
                .map_err(FileError::of("keep the owner and group of", &candidate.target))?;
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
    pub(super) fn commit(self) -> Result<(), FileError> {
        match fs::rename(&self.path, &self.target) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => {
                serfdom::files::replace(&self.target, &files::read(&self.path)?)
            }
            renamed => renamed,
        }
        .map_err(FileError::of("replace", &self.target))
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// An empty file that exists from the replacement of a target until its `then` command has succeeded. Without it,
/// a restarted agent would find the target up to date, and never run the command.
pub(super) struct PendingMarker(PathBuf);

impl PendingMarker {
    pub(super) fn of(target: &Path) -> Self {
        Self(beside(target.canonicalize().as_deref().unwrap_or(target), "pending"))
    }

    pub(super) fn exists(&self) -> bool {
        self.0.symlink_metadata().is_ok()
    }

    pub(super) fn create(&self) -> Result<(), FileError> {
        create_private(&self.0).map(drop).map_err(FileError::of("create", &self.0))
    }

    pub(super) fn remove(&self) -> Result<(), FileError> {
        if self.exists() {
            fs::remove_file(&self.0).map_err(FileError::of("remove", &self.0))
        } else {
            Ok(())
        }
    }
}

/// A path in the directory of the target. The leading dot hides it from patterns such as `include conf.d/*`.
fn beside(target: &Path, suffix: &str) -> PathBuf {
    target.with_file_name(format!(".{}.serf-{suffix}", target.file_name().unwrap_or_default().display()))
}
