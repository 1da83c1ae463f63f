//! Reads, repairs and writes one snapshot file. After each step, and if it is interrupted at any byte, the
//! file system has a file from which a node can restart.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use serfdom_proto::serf::snapshot::{Replay, Snapshot, Write};

use super::disk::Disk;

/// Added extension of a rewritten file before it replaces the old one. HashiCorp's Serf removes the old file first, so
/// after a crash there may be only the rewritten one.
const EXTENSION: &str = "compact";
/// Size of the read buffer, in bytes.
const READ_BUFFER: usize = 64 << 10;

/// The snapshot file, open for writing.
#[derive(Debug)]
pub(super) struct Writer<D: Disk> {
    disk: D,
    file: D::File,
    /// With links resolved.
    pub(super) path: PathBuf,
    /// Length of the complete lines. None if it is uncertain or the file is shared. Then the file is never truncated.
    whole: Option<u64>,
    /// The file ends with an incomplete line that could not be removed.
    is_torn: bool,
    /// Whether another process writes to the file, too.
    pub(super) is_shared: bool,
    /// The file was missing at the start, and a finished rewrite has taken its place.
    pub(super) is_recovered: bool,
}

/// An operation that failed, with its error.
pub(super) type Failed = (&'static str, io::Error);

fn at(step: &'static str) -> impl FnOnce(io::Error) -> Failed {
    move |error| (step, error)
}

impl<D: Disk> Writer<D> {
    /// Opens and reads the file. Removes an incomplete last line, so that the next line begins correctly.
    pub(super) fn open(
        mut disk: D,
        path: &Path,
        rejoin_after_leave: bool,
    ) -> Result<(Self, Snapshot), Failed> {
        let mut path = disk.target(path);
        let temporary = path.with_added_extension(EXTENSION);
        let (has_rewrite, has_file) = (disk.exists(&temporary), disk.exists(&path));
        if has_rewrite && has_file {
            // An unfinished rewrite. The old file still has all its content.
            let _ = disk.remove(&temporary);
        }
        // A finished rewrite whose old file was already removed.
        let is_recovered = has_rewrite && !has_file && disk.rename(&temporary, &path).is_ok();
        let is_new = !disk.exists(&path);
        let mut file = disk.open(&path).map_err(at("open"))?;
        path = disk.target(&path);
        if is_new {
            // The content would be lost in a power failure if the file name was not on the disk.
            let _ = disk.sync_name(&path);
        }
        let mut replay = Replay::new(rejoin_after_leave);
        let mut buffer = vec![0; READ_BUFFER];
        loop {
            match file.read(&mut buffer) {
                Ok(0) => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                len => replay.feed(&buffer[..len.map_err(at("read"))?]),
            }
        }
        let snapshot = replay.finish();
        let is_shared = !disk.try_lock(&file);
        let whole = (!is_shared).then_some(snapshot.whole);
        let mut writer = Self { disk, file, path, whole, is_torn: false, is_shared, is_recovered };
        // Remove the incomplete line instead of terminating it, because a part of a line may look like a complete one.
        writer.is_torn = snapshot.torn > 0 && !writer.truncate_torn_line();
        Ok((writer, snapshot))
    }

    pub(super) fn write(&mut self, write: &Write) -> Result<(), Failed> {
        match write {
            Write::Append { lines, sync } => {
                self.append(lines).map_err(at("write"))?;
                if *sync { self.disk.sync(&mut self.file).map_err(at("sync")) } else { Ok(()) }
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
        let result = self.file.write_all(lines);
        if let (Ok(()), Some(whole)) = (&result, &mut self.whole) {
            *whole += lines.len() as u64;
        }
        self.is_torn = result.is_err() && !self.truncate_torn_line();
        result
    }

    /// Removes an incomplete last line. Returns false if that is not possible.
    fn truncate_torn_line(&mut self) -> bool {
        self.whole.is_some_and(|len| self.disk.truncate(&mut self.file, len).is_ok())
    }

    fn replace(&mut self, content: &[u8]) -> Result<(), Failed> {
        let Self { disk, file, path, .. } = self;
        let temporary = &path.with_added_extension(EXTENSION);
        // A failed rewrite may have left this file.
        let _ = disk.remove(temporary);
        let mut new = match disk.create(temporary, file) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return self.overwrite(content),
            created => created.map_err(at("create"))?,
        };
        let replaced = new.write_all(content).map_err(at("write")).and_then(|()| {
            disk.sync(&mut new).map_err(at("sync"))?;
            disk.try_lock(&new);
            let mut renamed = disk.rename(temporary, path);
            if cfg!(windows) && renamed.is_err() {
                // FAT and network drives cannot replace an open file. This closes it for a second attempt.
                *file = disk.open(temporary).map_err(at("open"))?;
                renamed = disk.rename(temporary, path);
                *file = disk.open(path).map_err(at("open"))?;
            }
            renamed.map_err(at("rename"))
        });
        replaced.inspect_err(|_| _ = disk.remove(temporary))?;
        *file = new;
        self.whole = Some(content.len() as u64);
        self.is_torn = false;
        self.disk.sync_name(&self.path).map_err(at("sync the directory of"))
    }

    /// Rewrites a file whose replacement would change who can read it. A crash during this step can lose its content.
    fn overwrite(&mut self, content: &[u8]) -> Result<(), Failed> {
        self.disk.truncate(&mut self.file, 0).map_err(at("truncate"))?;
        self.whole = Some(0);
        self.is_torn = false;

        self.append(content).map_err(at("write"))?;
        self.disk.sync(&mut self.file).map_err(at("sync"))
    }
}
