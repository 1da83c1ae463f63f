//! `history.log`: a header, and then one entry in each line. `README.md` describes the format.
//!
//! Reading changes nothing, because it precedes the lock of the data directory. Only the agent's user can read the
//! file: the output of checks may have secrets.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use serfdom::Name;
use serfdom_discovery::history::entry::{Entry, shortened};
use serfdom_discovery::history::queue::Queues;
use serfdom_support::files::FileError;
use serfdom_support::journal::{Durability, Journal, push_line};
use serfdom_support::text::{logged_name, os_error};

use super::stored::{StoredEntry, StoredName};

const FILE_NAME: &str = "history.log";
/// The format that this program writes, and the newest that it reads.
const FORMAT: u32 = 1;
/// Maximum length of a line, in bytes. The longest entry fits, also if JSON escapes each of its bytes.
const LINE_MAX: u64 = 32 << 10;

#[derive(Deserialize, Serialize)]
struct Header {
    format: u32,
    /// The node that has seen the entries.
    node: Option<StoredName>,
    /// The number of entries that were dropped before the first line.
    #[serde(default)]
    dropped: u64,
    /// See [`Queues::origin`].
    #[serde(default, skip_serializing_if = "is_unknown")]
    origin: u64,
}

fn is_unknown(origin: &u64) -> bool {
    *origin == 0
}

/// Why a file is kept under another name.
#[derive(Debug, thiserror::Error)]
enum Unusable {
    #[error("cannot be read: {}", os_error(.0))]
    Unreadable(#[from] io::Error),
    #[error("is damaged in line {0}")]
    Damaged(u64),
    #[error("has format {0}, and this version reads format {FORMAT}")]
    Newer(u32),
    #[error("belongs to the node {}", logged_name(.0.as_bytes()))]
    OtherNode(Name),
}

impl Unusable {
    /// The new name of the file is `history.log.LABEL-N`.
    fn label(&self) -> &'static str {
        match self {
            Self::Unreadable(_) | Self::Damaged(_) => "damaged",
            Self::Newer(_) => "newer",
            Self::OtherNode(_) => "copied",
        }
    }
}

pub(super) struct HistoryFile {
    journal: Journal,
    node: Name,
    /// Present until the file that the start has found is renamed. It is not overwritten before.
    unusable: Option<Unusable>,
    /// The length after the last rewrite, in bytes.
    rewritten: u64,
}

impl HistoryFile {
    /// Reads the intact entries of the file. A missing file has none, and neither has that of another node.
    pub(super) fn open(data_dir: &Path, node: &Name) -> (Self, Queues) {
        let (path, node) = (data_dir.join(FILE_NAME), shortened(node));

        let mut queues = Queues::default();
        let unusable = read(&path, &node, &mut queues).err();
        (Self { journal: Journal::new(path), node, unusable, rewritten: 0 }, queues)
    }

    /// Whether the next write can be an [append](Self::append). Not if another program has changed the file.
    pub(super) fn takes_lines(&self) -> bool {
        self.journal.takes_lines(self.rewritten)
    }

    /// Adds lines. It does not wait until they are on the disk.
    pub(super) fn append(&mut self, entries: &[Entry]) -> Result<(), FileError> {
        let mut lines = Vec::new();
        push_entries(&mut lines, entries);
        self.journal.append(&lines, Durability::Cached)
    }

    /// Replaces all lines. After an error, the file has its former content.
    pub(super) fn rewrite(&mut self, entries: &[Entry], dropped: u64, origin: u64) -> Result<(), FileError> {
        self.set_aside_if_unusable()?;

        let mut lines = Vec::new();
        push_line(
            &mut lines,
            &Header { format: FORMAT, node: Some(StoredName::of(&self.node)), dropped, origin },
        );
        push_entries(&mut lines, entries);
        self.rewritten = lines.len() as u64;
        self.journal.replace(&lines)
    }

    fn set_aside_if_unusable(&mut self) -> Result<(), FileError> {
        let Some(reason) = &self.unusable else { return Ok(()) };

        match serfdom::files::set_aside(self.journal.path(), reason.label()) {
            Ok(kept) => {
                log::warn!(target: "agent", "{} {reason}; kept it as {}", self.journal.path().display(), kept.display());
            }
            // The operator has moved it, or the directory is no directory.
            Err(_) if fs::symlink_metadata(self.journal.path()).is_err() => {}
            Err(error) => return Err(FileError::of("rename", self.journal.path())(error)),
        }
        self.unusable = None;
        Ok(())
    }
}

fn push_entries(lines: &mut Vec<u8>, entries: &[Entry]) {
    for entry in entries {
        push_line(lines, &StoredEntry::of(entry));
    }
}

/// Adds the intact lines to `queues`, whose limits bound the memory for a file of any size.
fn read(path: &Path, node: &Name, queues: &mut Queues) -> Result<(), Unusable> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => {}
        // A pipe or a device may never end.
        Ok(_) => return Err(io::Error::other("not a regular file").into()),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
    }
    let mut reader = BufReader::new(File::open(path)?);

    let Some(first) = next_line(&mut reader)? else {
        log::info!(target: "agent", "{} is empty; the history begins again", path.display());
        return Ok(());
    };
    let header = decode_header(&first, node)?;
    *queues = Queues::with_dropped(header.dropped);
    queues.origin = header.origin;

    let mut number = 1;
    let mut damaged = None;
    let mut unknown = None;
    while let Some(line) = next_line(&mut reader)? {
        number += 1;
        // A crash has interrupted the last write.
        let is_torn = !line.ends_with(b"\n") && (line.len() as u64) < LINE_MAX;

        match serde_json::from_slice::<StoredEntry>(&line) {
            Ok(stored) if !stored.is_known() => unknown = unknown.or(Some(number)),
            Ok(stored) => match stored.into_entry() {
                Some(entry) => queues.restore(entry),
                None => damaged = damaged.or(Some(number)),
            },
            Err(_) if line.trim_ascii().is_empty() => {}
            Err(_) if is_torn => {
                log::info!(target: "agent", "dropped the incomplete last write of {}", path.display())
            }
            Err(_) => damaged = damaged.or(Some(number)),
        }
    }

    if let Some(number) = unknown {
        log::warn!(target: "agent", "{} has an unknown change or topic in line {number}; such entries are dropped", path.display());
    }
    damaged.map_or(Ok(()), |number| Err(Unusable::Damaged(number)))
}

/// The next line, or its next [`LINE_MAX`] bytes. `None` at the end of the file.
fn next_line(reader: &mut BufReader<File>) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let length = reader.take(LINE_MAX).read_until(b'\n', &mut line)?;
    Ok((length > 0).then_some(line))
}

fn decode_header(line: &[u8], node: &Name) -> Result<Header, Unusable> {
    /// The part of the header that all formats have.
    #[derive(Deserialize)]
    struct Version {
        format: u32,
    }

    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    let Version { format } = serde_json::from_slice(line).map_err(|_| Unusable::Damaged(1))?;
    if format > FORMAT {
        return Err(Unusable::Newer(format));
    }

    let header: Header = serde_json::from_slice(line).map_err(|_| Unusable::Damaged(1))?;
    match header.node.clone().map(StoredName::into_name) {
        Some(owner) if owner == *node => Ok(header),
        Some(owner) => Err(Unusable::OtherNode(owner)),
        None => Err(Unusable::Damaged(1)),
    }
}
