//! The file that stores a drain beside the snapshot. It exists while the node is drained. Its content is not read.

use std::fs;
use std::path::{Path, PathBuf};

use tokio::task::spawn_blocking;

use crate::support::files::FileError;

const SUFFIX: &str = ".drained";
const CONTENT: &str = "The node starts drained while this file exists. `serf drain off` removes it.\n";

pub(super) struct DrainFile(PathBuf);

impl DrainFile {
    pub(super) fn beside(snapshot: &Path) -> Self {
        let mut path = snapshot.to_owned();
        path.as_mut_os_string().push(SUFFIX);
        Self(path)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn exists(&self) -> bool {
        self.0.is_file()
    }

    /// Creates or removes the file.
    pub(super) async fn store(&self, is_drained: bool) -> Result<(), FileError> {
        let path = self.0.clone();
        let store = move || match (is_drained, path.is_file()) {
            (true, false) => {
                serfdom::files::replace(&path, CONTENT.as_bytes()).map_err(FileError::of("write", &path))
            }
            (false, true) => fs::remove_file(&path).map_err(FileError::of("remove", &path)),
            _ => Ok(()),
        };

        // On a blocking thread, so that a slow disk does not stop the node.
        match spawn_blocking(store).await {
            Ok(stored) => stored,
            Err(interrupted) => Err(FileError::of("write", &self.0)(interrupted.into())),
        }
    }
}
