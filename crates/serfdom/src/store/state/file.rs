//! Reads, extends and rewrites one state file. If any step fails or is interrupted at any byte, the file system
//! still has a file with all confirmed additions.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::mem;
use std::path::{Path, PathBuf};

use serfdom_proto::serf::state::Stored;

use crate::error_text;
use crate::store::disk::Disk;
use crate::store::failure::DAMAGED;
use crate::store::state::contents::Contents;
use crate::store::state::format::{self, End, HEADER_LEN, ReadError, Record, Tail, VERSION};
use crate::store::state::problems::CHANGED;

/// Added extension of a rewritten file before it replaces the old one.
const EXTENSION: &str = "compact";
/// Size of the buffer for writing, in bytes.
const BUFFER: usize = 64 << 10;
/// A file of up to this many bytes is not rewritten. Otherwise a small state would be rewritten every few writes.
pub(super) const REWRITE_MIN: u64 = 256 << 10;
const UNCONFIRMED: &str =
    "the values are not confirmed until a peer answers, or `serf kv accept` ends the wait";

/// What happens to a file that cannot be read to its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum OnDamage {
    #[default]
    Fail,
    /// Keeps the file aside, and continues with the records before the damage.
    KeepAside,
}

/// The state file, open for writing.
pub(super) struct StateFile<D: Disk> {
    disk: D,
    file: D::File,
    /// With links resolved.
    path: PathBuf,
    contents: Contents,
    /// The format of the file. An older one is rewritten before the first addition.
    version: u16,
    /// The bytes of the header and the accepted records. The first addition writes the header.
    len: u64,
    /// Whether the remains of an interrupted or failed write may follow them.
    is_torn: bool,
    /// Whether the file differs from `contents` in another way. It is then replaced, and never written to.
    is_stale: bool,
    /// The label under which a stale file is kept before it is replaced.
    keep_as: Option<&'static str>,
    /// Whether the name and the content of the file are known to be on the disk.
    is_synced: bool,
    /// The file is not rewritten until it is longer than this.
    rewrite_above: u64,
    /// Whether the opening has dropped records because of damage or zeros.
    has_lost_records: bool,
}

impl<D: Disk> StateFile<D> {
    /// Opens and reads the file, and removes the remains of an interrupted write. After an error, nothing is changed.
    pub(super) fn open(mut disk: D, path: &Path, on_damage: OnDamage) -> Result<Self, ReadError> {
        let mut file = disk.open(path).map_err(ReadError::Io)?;
        let path = disk.target(path);

        let (contents, end) = Contents::read(&mut file);
        let mut opened = Self {
            disk,
            file,
            path,
            contents,
            version: VERSION,
            len: 0,
            is_torn: false,
            is_stale: false,
            keep_as: None,
            // A killed process may have written records without syncing them.
            is_synced: false,
            rewrite_above: REWRITE_MIN,
            has_lost_records: false,
        };

        match end {
            Ok(end) => opened.accept_end(end),
            Err(ReadError::Damaged { offset, reason }) if on_damage == OnDamage::KeepAside => {
                opened.accept_damage(&format!("is damaged at byte {offset}: {reason}"));
            }
            Err(ReadError::Io(error)) if on_damage == OnDamage::KeepAside => {
                opened.accept_damage(&format!("cannot be read to its end: {}", error_text::errno(&error)));
            }
            Err(error) => return Err(error),
        }

        let _ = opened.disk.remove(&opened.path.with_added_extension(EXTENSION));
        // A full disk must not prevent the start. The next addition tries again.
        let _ = opened.repair();
        Ok(opened)
    }

    fn accept_end(&mut self, end: End) {
        self.version = end.version;
        self.len = end.whole;

        let (path, offset) = (self.path.display(), end.whole);
        match end.tail {
            Tail::Empty => {}
            Tail::Cut => {
                log::info!(target: "serf", "dropped the incomplete last write of {path}, from byte {offset}");
                self.is_torn = true;
            }
            Tail::Zeros { covers_several } => {
                self.has_lost_records = true;
                let loss = format!("confirmed writes may be lost, so {UNCONFIRMED}");
                log::warn!(target: "serf", "{path} ends with zeros, in the record at byte {offset}: {loss}");
                // Truncation would keep the record that claims completeness.
                self.is_stale = true;
                self.keep_as = covers_several.then_some(DAMAGED);
            }
        }
    }

    fn accept_damage(&mut self, damage: &str) {
        self.has_lost_records = true;
        let result = format!("the node continues with the earlier records, and {UNCONFIRMED}");
        log::error!(target: "serf", "{} {damage}; {result}", self.path.display());
        self.is_stale = true;
        self.keep_as = Some(DAMAGED);
    }

    pub(super) fn has_lost_records(&self) -> bool {
        self.has_lost_records
    }

    /// The sum of all additions.
    pub(super) fn to_stored(&self) -> Stored {
        self.contents.to_stored()
    }

    /// Makes `contents` the content of the file, at the next repair. A file with other content is kept aside.
    pub(super) fn impose(&mut self, contents: Contents) {
        if contents.to_stored() == self.to_stored() {
            return;
        }

        self.contents = contents;
        self.is_stale = true;
        if self.len > 0 {
            self.keep_as.get_or_insert(CHANGED);
        }
    }

    /// Drops the member state. The next repair removes it from the disk.
    pub(super) fn drop_member_state(&mut self) {
        self.is_stale |= self.contents.drop_member_state();
    }

    /// Stores an addition, and waits until it is on the disk. After an error, the file has none of it, unless the
    /// disk also rejects its removal. Then further additions fail until that succeeds.
    pub(super) fn add(&mut self, addition: Stored) -> io::Result<()> {
        self.repair()?;
        if addition.is_whole {
            let contents = self.contents.replaced_by(addition);
            return self.replace_contents(contents);
        }

        let records = self.contents.news(addition);
        if records.is_empty() {
            return Ok(());
        }
        if self.version != VERSION {
            self.replace()?;
            self.sync()?;
        }

        if let Err(error) = self.append(&records) {
            self.is_torn = true;
            let _ = self.repair();
            return Err(error);
        }

        for record in records {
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

        let len = self.len + write_records(&mut self.file, records.iter().cloned())?;
        self.disk.sync(&mut self.file)?;

        self.detect_change(len)?;
        if self.is_stale {
            return Err(io::Error::other("another program has changed the file during the write"));
        }
        self.len = len;
        Ok(())
    }

    fn replace_contents(&mut self, contents: Contents) -> io::Result<()> {
        let old = mem::replace(&mut self.contents, contents);
        if let Err(error) = self.replace() {
            self.contents = old;
            return Err(error);
        }

        if let Err(error) = self.sync() {
            // The new file has the name already.
            self.contents = old;
            self.is_stale = true;
            let _ = self.repair();
            return Err(error);
        }

        self.rewrite_above = REWRITE_MIN;
        Ok(())
    }

    /// Ensures that the disk has exactly the accepted records.
    pub(super) fn repair(&mut self) -> io::Result<()> {
        self.detect_change(self.len)?;

        if self.is_torn && !self.is_stale {
            // Windows cannot truncate a file that is open for appending.
            if self.disk.truncate(&mut self.file, self.len).is_err() {
                self.replace()?;
            }
            self.is_torn = false;
            self.is_synced = false;
        }
        if self.is_stale {
            self.replace()?;
        }

        self.sync()
    }

    /// Marks the file as stale unless its path still leads to it, and it has `len` bytes.
    fn detect_change(&mut self, len: u64) -> io::Result<()> {
        if self.is_stale {
            return Ok(());
        }

        let change = match self.disk.len_at(&self.path, &self.file)? {
            None => "deleted or replaced",
            Some(found) if found < len => "truncated",
            Some(found) if found > len && !self.is_torn => "extended",
            Some(_) => return Ok(()),
        };
        let result = "the node will rewrite it from memory. Stop the node before you change its files";
        log::warn!(target: "serf", "another program has {change} {}; {result}", self.path.display());

        // It may be a backup that an operator has put back.
        self.keep_as = Some(CHANGED);
        self.is_stale = true;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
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
        self.keep_aside()?;

        let temporary = self.path.with_added_extension(EXTENSION);
        let _ = self.disk.remove(&temporary);

        let is_required = self.is_stale || self.version != VERSION;
        let mut new = match self.disk.create(&temporary, &self.file) {
            // The file has another owner. Keeping that is not worth rejecting all writes.
            Err(error) if error.kind() == ErrorKind::Unsupported && is_required => {
                self.disk.create_private(&temporary)?
            }
            created => created?,
        };
        let filled = self.fill_and_rename(&mut new, &temporary);
        self.len = filled.inspect_err(|_| drop(self.disk.remove(&temporary)))?;

        self.file = new;
        self.version = VERSION;
        self.is_torn = false;
        self.is_stale = false;
        self.is_synced = false;
        Ok(())
    }

    fn keep_aside(&mut self) -> io::Result<()> {
        let Some(label) = self.keep_as else { return Ok(()) };

        match self.disk.keep_aside(&self.path, label) {
            Ok(aside) => log::warn!(target: "serf", "kept {} as {}", self.path.display(), aside.display()),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        self.keep_as = None;
        Ok(())
    }

    /// Returns the length of the new file.
    fn fill_and_rename(&mut self, new: &mut D::File, temporary: &Path) -> io::Result<u64> {
        new.write_all(&format::header(VERSION))?;
        let len = write_records(new, self.contents.records())?;
        self.disk.sync(new)?;
        self.disk.rename(temporary, &self.path)?;
        Ok(HEADER_LEN as u64 + len)
    }
}

/// Returns the number of written bytes.
fn write_records(file: &mut impl Write, mut records: impl Iterator<Item = Record>) -> io::Result<u64> {
    let mut writer = BufWriter::with_capacity(BUFFER, file);
    let mut len = 0;
    let written = records.try_for_each(|record| {
        len += record.encoded_len();
        writer.write_all(&record.encode())
    });
    let result = written.and_then(|()| writer.flush());

    // A dropped writer would try again to write its buffer.
    drop(writer.into_parts());
    result.map(|()| len)
}
