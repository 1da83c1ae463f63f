//! Reads, repairs and writes one snapshot file. After each step, and if it is interrupted at any byte, the
//! file system has a file from which a node can restart.

use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

use serfdom_proto::serf::snapshot::{Replay, Snapshot, Write};

use crate::store::disk::Disk;

/// Added extension of a rewritten file before it replaces the old one. HashiCorp's Serf removes the old file
/// first, so after a crash there may be only the rewritten one.
const EXTENSION: &str = "compact";
/// Size of the read buffer, in bytes.
const READ_BUFFER: usize = 64 << 10;

/// An operation on the file that failed.
#[derive(Debug)]
pub(super) struct StepError {
    /// The operation, as it continues the words "failed to".
    pub(super) step: &'static str,
    pub(super) error: io::Error,
}

impl StepError {
    /// The function that adds this step to an error, for `map_err`.
    fn at(step: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self { step, error }
    }
}

/// The snapshot file, open for writing.
#[derive(Debug)]
pub(super) struct SnapshotFile<D: Disk> {
    disk: D,
    file: D::File,
    /// With links resolved.
    path: PathBuf,
    /// Length of the complete lines. None if it is uncertain or the file is shared. Then the file is never
    /// truncated.
    whole: Option<u64>,
    /// The file ends with an incomplete line that could not be removed.
    is_torn: bool,
    is_shared: bool,
    is_recovered: bool,
    /// Whether the name of the file is known to be on the disk.
    is_name_synced: bool,
}

impl<D: Disk> SnapshotFile<D> {
    /// Opens and reads the file. Removes an incomplete last line, so that the next line begins correctly.
    pub(super) fn open(mut disk: D, path: &Path, replay: Replay) -> Result<(Self, Snapshot), StepError> {
        let path = disk.target(path);
        let is_recovered = recover_rewrite(&mut disk, &path);

        let is_new = !disk.exists(&path);
        let mut file = disk.open(&path).map_err(StepError::at("open"))?;
        let path = disk.target(&path);
        // The content would be lost in a power failure if the file name was not on the disk. The next sync tries
        // again.
        let is_name_synced = if is_new { disk.sync_name(&path).is_ok() } else { !is_recovered };

        let snapshot = read(&mut file, replay).map_err(StepError::at("read"))?;
        let is_shared = !disk.try_lock(&file);
        let whole = if is_shared { None } else { Some(snapshot.whole) };
        let mut opened =
            Self { disk, file, path, whole, is_torn: false, is_shared, is_recovered, is_name_synced };

        // The incomplete line is not just terminated, because a part of a line may look like a complete one.
        if snapshot.torn > 0 {
            opened.is_torn = !opened.truncate_torn_line();
        }
        Ok((opened, snapshot))
    }

    /// The path, with links resolved.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether another process writes to the file, too.
    pub(super) fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Whether the file was missing at the start, and a finished rewrite has taken its place.
    pub(super) fn is_recovered(&self) -> bool {
        self.is_recovered
    }

    pub(super) fn write(&mut self, write: &Write) -> Result<(), StepError> {
        match write {
            Write::Append { lines, sync } => {
                self.append(lines).map_err(StepError::at("write"))?;
                if *sync {
                    self.disk.sync(&mut self.file).map_err(StepError::at("sync"))?;
                    self.sync_name()?;
                }
                Ok(())
            }
            Write::Replace { content } => self.replace(content),
        }
    }

    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }

        if self.is_torn && !self.truncate_torn_line() {
            // Terminate the incomplete line. The blank at its end marks it as invalid for readers.
            self.file.write_all(b" \n")?;
            self.whole = None;
        }

        if let Err(error) = self.file.write_all(lines) {
            self.is_torn = !self.truncate_torn_line();
            return Err(error);
        }

        self.is_torn = false;
        if let Some(whole) = &mut self.whole {
            *whole += lines.len() as u64;
        }
        Ok(())
    }

    /// Removes an incomplete last line. Returns false if that is not possible.
    fn truncate_torn_line(&mut self) -> bool {
        let Some(len) = self.whole else { return false };
        self.disk.truncate(&mut self.file, len).is_ok()
    }

    fn replace(&mut self, content: &[u8]) -> Result<(), StepError> {
        let temporary = self.path.with_added_extension(EXTENSION);
        // A failed rewrite may have left this file.
        let _ = self.disk.remove(&temporary);

        let mut new = match self.disk.create(&temporary, &self.file) {
            Ok(new) => new,
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return self.overwrite(content),
            Err(error) => return Err(StepError { step: "create", error }),
        };
        if let Err(error) = self.fill_and_rename(&mut new, &temporary, content) {
            let _ = self.disk.remove(&temporary);
            return Err(error);
        }

        self.file = new;
        self.whole = Some(content.len() as u64);
        self.is_torn = false;
        self.is_name_synced = false;
        self.sync_name()
    }

    fn sync_name(&mut self) -> Result<(), StepError> {
        if !self.is_name_synced {
            self.disk.sync_name(&self.path).map_err(StepError::at("sync the directory of"))?;
            self.is_name_synced = true;
        }
        Ok(())
    }

    /// Writes the content to the file `new` at the path `temporary`, and gives it the name of the snapshot.
    fn fill_and_rename(
        &mut self,
        new: &mut D::File,
        temporary: &Path,
        content: &[u8],
    ) -> Result<(), StepError> {
        new.write_all(content).map_err(StepError::at("write"))?;
        self.disk.sync(new).map_err(StepError::at("sync"))?;
        self.disk.try_lock(new);

        let mut renamed = self.disk.rename(temporary, &self.path);
        if cfg!(windows) && renamed.is_err() {
            // FAT and network drives cannot replace an open file. This closes it for a second attempt.
            self.file = self.disk.open(temporary).map_err(StepError::at("open"))?;
            renamed = self.disk.rename(temporary, &self.path);
            self.file = self.disk.open(&self.path).map_err(StepError::at("open"))?;
        }
        renamed.map_err(StepError::at("rename"))
    }

    /// Rewrites a file whose replacement would change who can read it. A crash during this step can lose its
    /// content.
    fn overwrite(&mut self, content: &[u8]) -> Result<(), StepError> {
        self.disk.truncate(&mut self.file, 0).map_err(StepError::at("truncate"))?;
        self.whole = Some(0);
        self.is_torn = false;

        self.append(content).map_err(StepError::at("write"))?;
        self.disk.sync(&mut self.file).map_err(StepError::at("sync"))
    }
}

/// Cleans up after a process that ended during a rewrite. Returns true if the rewrite becomes the snapshot.
fn recover_rewrite(disk: &mut impl Disk, path: &Path) -> bool {
    let temporary = path.with_added_extension(EXTENSION);
    if !disk.exists(&temporary) {
        return false;
    }

    if disk.exists(path) {
        // An unfinished rewrite. The old file still has all its content.
        let _ = disk.remove(&temporary);
        return false;
    }

    // A finished rewrite whose old file was already removed.
    disk.rename(&temporary, path).is_ok()
}

pub(super) fn read(file: &mut impl Read, mut replay: Replay) -> io::Result<Snapshot> {
    let mut buffer = vec![0; READ_BUFFER];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(replay.finish()),
            Ok(len) => replay.feed(&buffer[..len]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
