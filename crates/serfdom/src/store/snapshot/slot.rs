//! The snapshot file of a node, which a bad disk may keep closed for a while.

use std::path::{Path, PathBuf};

use serfdom_proto::serf::snapshot::{Replay, Snapshot, Write};

use crate::error_text;
use crate::store::disk::{FileSystem, open_read_only};
use crate::store::failure::{DAMAGED, LastFailure};
use crate::store::files;
use crate::store::snapshot::file::{self, SnapshotFile, StepError};
use crate::store::snapshot::logging::{describe, log_content, log_failure};

/// The path of the snapshot, and its file once that is open.
pub(super) struct Slot {
    path: PathBuf,
    file: Option<SnapshotFile<FileSystem>>,
    rejoin_after_leave: bool,
    survives_bad_disk: bool,
    failure: LastFailure,
}

impl Slot {
    pub(super) fn new(
        path: PathBuf,
        rejoin_after_leave: bool,
        survives_bad_disk: bool,
        failure: LastFailure,
    ) -> Self {
        Self { path, file: None, rejoin_after_leave, survives_bad_disk, failure }
    }

    pub(super) fn path(&self) -> &Path {
        self.file.as_ref().map_or(self.path.as_path(), SnapshotFile::path)
    }

    /// Opens the file, and returns its content. Logs the problems that it survives.
    pub(super) fn open(&mut self) -> Result<Snapshot, StepError> {
        match self.open_file() {
            Ok((file, snapshot)) => {
                log_content(&self.path, &file, &snapshot);
                self.file = Some(file);
                Ok(snapshot)
            }
            Err(failure) if self.survives_bad_disk => {
                log_failure(&self.path, &failure);
                self.failure.set(Some(describe(&self.path, &failure)));

                let read = open_read_only(&self.path).and_then(|mut it| file::read(&mut it, self.replay()));
                Ok(read.unwrap_or_else(|_| self.replay().finish()))
            }
            Err(failure) => Err(failure),
        }
    }

    fn open_file(&self) -> Result<(SnapshotFile<FileSystem>, Snapshot), StepError> {
        let open = || SnapshotFile::open(FileSystem, &self.path, self.replay());

        match open() {
            Err(failure) if failure.step == "read" && self.survives_bad_disk => {
                let aside = files::follow_links(&self.path).and_then(|path| files::set_aside(&path, DAMAGED));
                let Ok(aside) = aside else { return Err(failure) };

                let (path, error) = (self.path.display(), error_text::errno(&failure.error));
                log::error!(target: "serf", "failed to read snapshot {path}: {error}; kept it as {}", aside.display());
                open()
            }
            opened => opened,
        }
    }

    fn replay(&self) -> Replay {
        Replay::new(self.rejoin_after_leave)
    }

    pub(super) fn write(&mut self, write: &Write) -> Result<(), StepError> {
        let result = self.open_and_write(write);
        self.failure.set(result.as_ref().err().map(|failure| describe(self.path(), failure)));
        result
    }

    fn open_and_write(&mut self, write: &Write) -> Result<(), StepError> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.open_file()?.0,
        };
        self.file.insert(file).write(write)
    }
}
