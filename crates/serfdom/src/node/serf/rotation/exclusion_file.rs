//! The file beside the keyring that stores the latest exclusion of members.
//!
//! While an exclusion is incomplete, the agent starts with locked keys. A complete one lets the operator repeat a
//! command whose members are no longer listed. The keyring keeps its format, which HashiCorp's agent reads too.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serfdom_discovery::shell::shell_word;
use serfdom_proto::text::printable;

use crate::runtime::{Runtime, unblock};
use crate::store::files::FileError;
use crate::text;
use crate::text::json::describe;

const SUFFIX: &str = ".exclusion";
/// The format that this program writes, and the newest that it reads.
const FORMAT: u32 = 1;

/// Maximum size of the file in bytes.
const SIZE_MAX: u64 = 16 << 20;

/// A rotation that excludes members.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Exclusion {
    pub excluded: BTreeSet<String>,
    pub is_complete: bool,
}

impl Exclusion {
    /// The flags of `serf keys -rotate` that repeat it.
    pub fn flags(&self) -> String {
        let flags = self.excluded.iter().map(|name| format!("-exclude={}", shell_word(name)));
        Vec::from_iter(flags).join(" ")
    }
}

#[derive(Deserialize, Serialize)]
struct Stored {
    format: u32,
    /// `None` only in another format.
    exclusion: Option<Exclusion>,
}

/// The file exists, but cannot be used.
#[derive(Debug)]
pub struct ReadError {
    pub path: PathBuf,
    pub reason: Unusable,
}

impl ReadError {
    pub fn is_denied(&self) -> bool {
        matches!(&self.reason, Unusable::File(error) if error.is_denied())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    #[error(transparent)]
    File(FileError),
    #[error("{}", printable(.0))]
    Json(String),
    #[error("the file has format {0}, and this version reads format {FORMAT}")]
    Format(u32),
    #[error("the field `exclusion` is missing")]
    NoExclusion,
}

pub(super) struct ExclusionFile {
    path: PathBuf,
    content: Option<Exclusion>,
}

impl ExclusionFile {
    /// Reads the file of this keyring, for the node that owns it.
    pub(super) fn beside(keyring: &Path) -> Result<Self, ReadError> {
        let file = Self::inspect(keyring)?;
        crate::store::files::remove_leftovers(&file.path);
        Ok(file)
    }

    /// Reads the file of this keyring, and changes nothing. A missing file has no exclusion.
    pub(super) fn inspect(keyring: &Path) -> Result<Self, ReadError> {
        let mut path = keyring.to_owned();
        path.as_mut_os_string().push(SUFFIX);

        let content = match read(&path).map(|bytes| text::decode(&bytes)) {
            Ok(file) => {
                if let Some(warning) = file.warning() {
                    log::warn!(target: "agent", "{}: {warning}", path.display());
                }
                decode(&file.text).map(Some)
            }
            Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Unusable::File(error)),
        };
        match content {
            Ok(content) => Ok(Self { path, content }),
            Err(reason) => Err(ReadError { path, reason }),
        }
    }

    pub(super) fn content(&self) -> Option<&Exclusion> {
        self.content.as_ref()
    }

    /// Checks that the agent can replace this file and the keyring. Under systemd, `/etc` is read-only.
    pub(super) fn check_access(&self) -> Result<(), FileError> {
        let directory = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = directory.unwrap_or_else(|| Path::new("."));
        check_directory(directory).map_err(FileError::of("write to", directory))
    }

    pub(super) async fn store(
        &mut self,
        runtime: &dyn Runtime,
        exclusion: Exclusion,
    ) -> Result<(), FileError> {
        let stored = Stored { format: FORMAT, exclusion: Some(exclusion) };
        let text = serde_json::to_string_pretty(&stored).expect("all keys are strings") + "\n";

        // On a blocking thread, so that a slow disk does not stop the node.
        let path = self.path.clone();
        let written = unblock(runtime, move || crate::store::files::replace(&path, text.as_bytes())).await;
        written
            .unwrap_or_else(|| Err(ErrorKind::Interrupted.into()))
            .map_err(FileError::of("write", &self.path))?;

        self.content = stored.exclusion;
        Ok(())
    }
}

fn decode(text: &str) -> Result<Exclusion, Unusable> {
    let stored: Stored =
        serde_json::from_str(text).map_err(|error| Unusable::Json(describe(text, &error)))?;
    if stored.format != FORMAT {
        return Err(Unusable::Format(stored.format));
    }
    stored.exclusion.ok_or(Unusable::NoExclusion)
}

fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let file = File::open(path).map_err(FileError::of("open", path))?;
    let mut bytes = Vec::new();
    file.take(SIZE_MAX).read_to_end(&mut bytes).map_err(FileError::of("read", path))?;
    Ok(bytes)
}

#[cfg(any(target_os = "linux", target_vendor = "apple"))]
fn check_directory(path: &Path) -> io::Result<()> {
    use rustix::fs::{Access, access};
    Ok(access(path, Access::WRITE_OK | Access::EXEC_OK)?)
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
fn check_directory(path: &Path) -> io::Result<()> {
    path.metadata().map(drop)
}
