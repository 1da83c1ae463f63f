//! Reads, extends and rewrites one state file. If any step fails or is interrupted at any byte, the file system
//! still has a file with all confirmed additions.

use std::io::{self, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use serfdom_proto::serf::state::Stored;

use crate::store::disk::Disk;
use crate::store::state::contents::Contents;
use crate::store::state::format::{self, HEADER_LEN, ReadError, Record, VERSION};

/// Added extension of a rewritten file before it replaces the old one.
const EXTENSION: &str = "compact";
/// Size of the buffers for reading and writing, in bytes.
const BUFFER: usize = 64 << 10;
/// A file of up to this many bytes is not rewritten. Otherwise a small state would be rewritten every few writes.
pub(super) const REWRITE_MIN: u64 = 256 << 10;

/// The state file, open for writing.
pub(super) struct StateFile<D: Disk> {
    disk: D,
    file: D::File,
    /// With links resolved.
    path: PathBuf,
    contents: Contents,
    /// The bytes of the header and the accepted records. The first addition writes the header.
    len: u64,
    /// Whether the remains of an interrupted or failed write may follow them.
    is_torn: bool,
    /// Whether the name and the content of the file are known to be on the disk.
    is_synced: bool,
    /// The file is not rewritten until it is longer than this.
    rewrite_above: u64,
}

impl<D: Disk> StateFile<D> {
    /// Opens and reads the file, and removes the remains of an interrupted write. After an error, nothing is changed.
    pub(super) fn open(mut disk: D, path: &Path) -> Result<Self, ReadError> {
        let mut file = disk.open(path).map_err(ReadError::Io)?;
        let path = disk.target(path);

        let mut contents = Contents::default();
        let end = format::read(BufReader::with_capacity(BUFFER, &mut file), |record| contents.add(record))?;
        if end.is_torn {
            let (path, offset) = (path.display(), end.whole);
            log::info!(target: "serf", "dropped the incomplete last write of {path}, from byte {offset}");
        }
        let _ = disk.remove(&path.with_added_extension(EXTENSION));

        let mut opened = Self {
            disk,
            file,
            path,
            contents,
            len: end.whole,
            is_torn: end.is_torn,
            // A killed process may have written records without syncing them.
            is_synced: false,
            rewrite_above: REWRITE_MIN,
        };
        // A full disk must not prevent the start. The next addition tries again.
        let _ = opened.repair();
        Ok(opened)
    }

    /// The path, with links resolved.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The sum of all additions.
    pub(super) fn to_stored(&self) -> Stored {
        self.contents.to_stored()
    }

    /// Stores an addition, and waits until it is on the disk. After an error, the file has none of it, unless the
    /// disk also rejects its removal. Then further additions fail until that succeeds.
    pub(super) fn add(&mut self, addition: Stored) -> io::Result<()> {
        self.repair()?;
        let records = self.contents.news(addition);
        if records.is_empty() {
            return Ok(());
        }

        if let Err(error) = self.append(&records) {
            self.is_torn = true;
            let _ = self.repair();
            return Err(error);
        }

        for record in records {
            self.len += record.encoded_len();
            self.contents.add(record);
        }
        Ok(())
    }

    fn append(&mut self, records: &[Record]) -> io::Result<()> {
        if self.len == 0 {
            self.file.write_all(&format::header(VERSION))?;
            self.disk.sync(&mut self.file)?;
            self.len = HEADER_LEN as u64;
        }

        write_records(&mut self.file, records.iter().cloned())?;
        self.disk.sync(&mut self.file)
    }

    /// Ensures that the disk has exactly the accepted records.
    fn repair(&mut self) -> io::Result<()> {
        if self.is_torn {
            // Windows cannot truncate a file that is open for appending.
            if self.disk.truncate(&mut self.file, self.len).is_err() {
                self.replace()?;
            }
            self.is_torn = false;
            self.is_synced = false;
        }

        if !self.is_synced {
            self.disk.sync(&mut self.file)?;
            self.disk.sync_name(&self.path)?;
            self.is_synced = true;
        }
        Ok(())
    }

    /// Whether more than half of the file is obsolete, and no rewrite has failed recently.
    pub(super) fn is_rewrite_due(&self) -> bool {
        self.len > self.rewrite_above && self.len > 2 * self.rewritten_len()
    }

    fn rewritten_len(&self) -> u64 {
        HEADER_LEN as u64 + self.contents.encoded_len()
    }

    /// Replaces the file by one without obsolete records. After an error, the file has all its additions.
    pub(super) fn rewrite(&mut self) -> io::Result<()> {
        if let Err(error) = self.replace() {
            // The attempts then write no more bytes than the additions between them.
            self.rewrite_above = self.len + self.rewritten_len().max(REWRITE_MIN);
            return Err(error);
        }

        self.rewrite_above = REWRITE_MIN;
        self.repair()
    }

    fn replace(&mut self) -> io::Result<()> {
        let temporary = self.path.with_added_extension(EXTENSION);
        let _ = self.disk.remove(&temporary);

        let mut new = self.disk.create(&temporary, &self.file)?;
        if let Err(error) = self.fill_and_rename(&mut new, &temporary) {
            let _ = self.disk.remove(&temporary);
            return Err(error);
        }

        self.file = new;
        self.len = self.rewritten_len();
        self.is_torn = false;
        self.is_synced = false;
        Ok(())
    }

    fn fill_and_rename(&mut self, new: &mut D::File, temporary: &Path) -> io::Result<()> {
        new.write_all(&format::header(VERSION))?;
        write_records(new, self.contents.records())?;
        self.disk.sync(new)?;
        self.disk.rename(temporary, &self.path)
    }
}

fn write_records(file: &mut impl Write, mut records: impl Iterator<Item = Record>) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(BUFFER, file);
    let result =
        records.try_for_each(|record| writer.write_all(&record.encode())).and_then(|()| writer.flush());

    // A dropped writer would try again to write its buffer.
    drop(writer.into_parts());
    result
}
