//! Why a data directory cannot be used.

use std::io;
use std::path::{Path, PathBuf};

use crate::store::state::format::{ReadError, VERSION};

/// Why a node cannot start with its [`Config::data_dir`](crate::Config::data_dir). No stored data was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// The directory, or a file in it, cannot be created, opened or read.
    #[error("cannot use {} for the node's data", .path.display())]
    #[non_exhaustive]
    Io {
        /// The directory or the file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        error: io::Error,
    },
    /// Another node uses the directory, in this process or in another one.
    #[error("another node uses the data directory {}: stop it, or give each node its own", .path.display())]
    #[non_exhaustive]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The directory is a copy, and the agent has found its original running under the same name.
    #[error(
        "the data directory {directory} is a copy, and its original was running under the same node name: give this node another \
         name. If it should replace the original for good, stop that one and delete {directory}/owner",
        directory = .path.display()
    )]
    #[non_exhaustive]
    Duplicate {
        /// The directory.
        path: PathBuf,
    },
    /// A later version of Serfdom has written the state file.
    #[error(
        "{} has format {version}, and this program reads formats up to {VERSION}: run a newer program, or {MOVE_AWAY}",
        .path.display()
    )]
    #[non_exhaustive]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// The format version of the file.
        version: u16,
    },
    /// The state file is damaged, or is another kind of file.
    #[error("{} is damaged at byte {offset}: {reason}; restore a backup, or {MOVE_AWAY}", .path.display())]
    #[non_exhaustive]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The first byte of the invalid header or record. The bytes before it are intact.
        offset: u64,
        /// What is invalid.
        reason: &'static str,
    },
    /// The directory may lack values. Only [`read_data_dir`](crate::read_data_dir) reports this; a node starts.
    #[error("{} may lack values: its node has not caught up, or has lost records", .path.display())]
    #[non_exhaustive]
    Incomplete {
        /// The directory.
        path: PathBuf,
    },
    /// The state file ends within a record. Only [`read_data_dir`](crate::read_data_dir) reports this; a node starts.
    #[error("{} ends in the middle of the record at byte {offset}", .path.display())]
    #[non_exhaustive]
    Cut {
        /// The file.
        path: PathBuf,
        /// The first byte of that record.
        offset: u64,
    },
}

const MOVE_AWAY: &str = "move the file away so that the node fetches the key-value store from its peers";

impl DataDirError {
    /// The function that adds a path to an error, for `map_err`.
    pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io { path: path.to_owned(), error }
    }

    /// The error as that of a write.
    pub(super) fn into_io(self) -> io::Error {
        match self {
            Self::Io { error, .. } => error,
            other => io::Error::other(other),
        }
    }

    pub(super) fn of_file(path: PathBuf, error: ReadError) -> Self {
        match error {
            ReadError::Io(error) => Self::Io { path, error },
            ReadError::NewerFormat(version) => Self::NewerFormat { path, version },
            ReadError::Damaged { offset, reason } => Self::Damaged { path, offset, reason },
        }
    }
}
