//! Why a change of the local node has failed.

use std::path::{Path, PathBuf};

use serfdom_discovery::local::error as rules;
use serfdom_support::files::FileError;
use serfdom_support::text::printable;

/// Why a change of the tags has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TagsError {
    /// The tags exceed the 512 bytes of the protocol. Nothing has changed.
    #[error("{}", rules::TagsError::TooLong)]
    TooLong,
    /// The tags would exceed that limit if all checks failed. Nothing has changed.
    #[error("{}", rules::TagsError::NoRoomForChecks)]
    NoRoomForChecks,
    /// The tags would exceed the 509 bytes of a node with services, if all checks failed. Nothing has changed.
    #[error("{}", rules::TagsError::NoRoomForServices)]
    NoRoomForServices,
    /// The change sets or deletes this tag, which comes from the setting of the same name. Nothing has changed.
    #[error("{}", rules::TagsError::FromSetting(.0.clone()))]
    FromSetting(String),
    /// The node is leaving, or has stopped. Nothing has changed.
    #[error("{}", rules::TagsError::ShuttingDown)]
    ShuttingDown,
    /// The tags file cannot be written, for this reason. Nothing has changed.
    #[error("{0}")]
    NotSaved(String),
    /// The agent has the new tags, but other members may not have received them yet.
    #[error(transparent)]
    NotAnnounced(serfdom::Error),
}

/// The tags leave no room for the drain that this file stores.
#[derive(Debug)]
pub struct NoRoomForDrain {
    pub path: PathBuf,
    pub source: TagsError,
}

/// `services.json` or `services.log` exists, but cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    File(FileError),
    #[error("{} is damaged: {}", .path.display(), printable(&source.to_string()))]
    Damaged { path: PathBuf, source: serde_json::Error },
    #[error(
        "{} has format {found}, and this program reads format {known}: run the program that wrote it",
        .path.display()
    )]
    Format { path: PathBuf, found: u32, known: u32 },
}

impl ReadError {
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::File(error) if error.is_denied())
    }

    pub fn path(&self) -> &Path {
        match self {
            Self::File(FileError { path, .. }) | Self::Damaged { path, .. } | Self::Format { path, .. } => {
                path
            }
        }
    }
}

impl TagsError {
    /// This type is public, and the one of the rules is not.
    pub(super) fn of(error: rules::TagsError) -> Self {
        match error {
            rules::TagsError::TooLong => Self::TooLong,
            rules::TagsError::NoRoomForChecks => Self::NoRoomForChecks,
            rules::TagsError::NoRoomForServices => Self::NoRoomForServices,
            rules::TagsError::FromSetting(key) => Self::FromSetting(key),
            rules::TagsError::ShuttingDown => Self::ShuttingDown,
            rules::TagsError::NotSaved(reason) => Self::NotSaved(reason),
            rules::TagsError::NotAnnounced(cause) => {
                cause.downcast_ref().cloned().map_or(Self::ShuttingDown, Self::NotAnnounced)
            }
        }
    }
}
