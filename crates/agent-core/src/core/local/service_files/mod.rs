//! `services.json`, and `services.log` with the changes since its last write. A change appends one line, and only
//! a merge writes all services.
//!
//! The log has a header and then one change in each line. The header names its document by a hash, because version 0.1 or an
//! operator may replace that alone. Only the agent's user can read the files: checks may have secrets.

#[cfg(test)]
mod tests;

use std::io;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serfdom::text::decode;
use serfdom_discovery::names::stable_hash;
use serfdom_support::files;
use serfdom_support::files::FileError;
use serfdom_support::journal::{Durability, Journal, length_of, push_line};

use super::error::ReadError;
use super::stored::{FileState, Header};
use super::unused::{COPIED_LABEL, UnusedFile};

const DOCUMENT_NAME: &str = "services.json";
const LOG_NAME: &str = "services.log";
/// A document of up to one block is written whole, without a log.
const WHOLE_MAX: u64 = 4 << 10;

/// The two files, and what they have together.
pub(super) struct ServiceFiles {
    document: PathBuf,
    log: Journal,
    stored: FileState,
    /// The length of the document. `None` until the first write, and after a failed one.
    length: Option<u64>,
    /// The hash of the document that this process has written.
    hash: u64,
    /// The format of the log that follows that document. A change that needs a newer one begins with a new document.
    log_format: u32,
    /// Whether the document may differ from `stored`.
    is_outdated: bool,
}

/// The readable content of both files.
#[derive(Default)]
struct Content {
    stored: FileState,
    has_log: bool,
    /// Whether the log follows another document, and is not used.
    is_log_outdated: bool,
    damage: Vec<ReadError>,
    /// Present if the encoding of the document is a guess.
    warning: Option<&'static str>,
}

impl ServiceFiles {
    /// A missing or damaged file has no services, and a copied one only its drains. One that cannot be read, or has a
    /// newer format, is an error.
    pub(super) fn open(
        data_dir: &Path,
        is_copy: bool,
        unused: &mut Vec<UnusedFile>,
    ) -> Result<Self, ReadError> {
        let (document, log) = (data_dir.join(DOCUMENT_NAME), data_dir.join(LOG_NAME));
        let mut content = read(&document, &log)?;

        if is_copy {
            if content.stored.has_registrations() {
                let existing = [&document, &log].into_iter().filter(|path| path.exists());
                unused.extend(existing.map(|path| UnusedFile::copied(path)));
            }
            content.stored.keep_only_drains();
        }
        if let Some(warning) = content.warning {
            log::warn!(target: "agent", "{}: {warning}", document.display());
        }
        if content.is_log_outdated {
            unused.push(UnusedFile::outdated(&log, &document));
        }
        for error in &content.damage {
            let file = UnusedFile::damaged(error.path(), &error.to_string());
            unused.push(if error.path() == log { file.in_part() } else { file });
        }
        Ok(Self {
            document,
            log: Journal::new(log),
            stored: content.stored,
            length: None,
            hash: 0,
            log_format: 0,
            is_outdated: content.has_log || is_copy,
        })
    }

    pub(super) fn stored(&self) -> &FileState {
        &self.stored
    }

    /// Stores a change. After an error, the next write removes whatever the files have of it.
    pub(super) fn write(&mut self, mut change: FileState) -> Result<(), FileError> {
        if !self.stored.reduce(&mut change) && (self.length.is_some() || !self.is_outdated) {
            return Ok(());
        }
        self.is_outdated = true;

        // Another program may have removed or changed a file.
        if let Some(length) = self.length.take()
            && length > WHOLE_MAX
            && change.log_format() <= self.log_format
            && length == length_of(&self.document)
            && self.log.takes_lines(length)
        {
            self.append(&change)?;
            self.length = Some(length);
            self.stored.apply(change);
            return Ok(());
        }

        let undo = self.stored.apply(change);
        self.merge().inspect_err(|_| drop(self.stored.apply(undo)))
    }

    /// Makes the document complete, and removes the log.
    pub(super) fn merge(&mut self) -> Result<(), FileError> {
        if !self.is_outdated {
            return Ok(());
        }
        self.length = None;

        let replace = |text: String| serfdom::files::replace(&self.document, text.as_bytes()).map(|()| text);
        let text = self.stored.encode().map_err(io::Error::from).and_then(replace);
        let text = text.map_err(FileError::of("write", &self.document))?;
        // A log that survives a power failure could undo the last change.
        self.log.remove()?;

        self.length = Some(text.len() as u64);
        self.hash = hash(&text);
        self.log_format = self.stored.log_format();
        self.is_outdated = false;
        Ok(())
    }

    /// Saves all services under the name that a start gives to the file of another node.
    pub(super) fn keep_aside(&mut self) -> Result<(), FileError> {
        self.merge()?;
        let kept = serfdom::files::keep_aside(&self.document, COPIED_LABEL);
        let kept = kept.map_err(FileError::of("copy", &self.document))?;
        log::warn!(target: "agent", "the services of the original are no longer announced, and are kept in {}", kept.display());
        Ok(())
    }

    fn append(&mut self, change: &FileState) -> Result<(), FileError> {
        let mut lines = Vec::new();
        let is_first = self.log.is_removed();
        if is_first {
            push_line(&mut lines, &Header::following(self.hash, self.log_format));
        }
        push_line(&mut lines, change);

        if is_first { self.log.replace(&lines) } else { self.log.append(&lines, Durability::Synced) }
    }
}

/// The files with the services that a copied data directory has brought along.
pub(crate) fn copied_services(data_dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let prefix = format!("{DOCUMENT_NAME}.{COPIED_LABEL}-");
    let entries = std::fs::read_dir(data_dir).into_iter().flatten().flatten();
    entries.filter(move |it| it.file_name().to_string_lossy().starts_with(&prefix)).map(|it| it.path())
}

/// Checks that the services in a data directory can be read.
pub(crate) fn check_services(data_dir: &Path) -> Result<(), ReadError> {
    let content = read(&data_dir.join(DOCUMENT_NAME), &data_dir.join(LOG_NAME))?;
    content.damage.into_iter().next().map_or(Ok(()), Err)
}

/// The IDs of the services that clients have registered, as far as a data directory can be read.
pub fn registered_services(data_dir: &Path) -> Vec<String> {
    let content = read(&data_dir.join(DOCUMENT_NAME), &data_dir.join(LOG_NAME)).unwrap_or_default();
    content
        .stored
        .services
        .into_iter()
        .filter(|(_, service)| service.is_registered())
        .map(|(id, _)| id)
        .collect()
}

/// What version 0.1.0 would refuse or lose of the services in a data directory. Each phrase begins with "would".
pub(crate) fn rollback_notes(data_dir: &Path) -> Vec<String> {
    let content = read(&data_dir.join(DOCUMENT_NAME), &data_dir.join(LOG_NAME)).unwrap_or_default();

    let mut notes = content.stored.rollback_notes();
    if content.has_log && !content.is_log_outdated {
        notes.push(format!("would lose the changes in {LOG_NAME}, unless this version stops cleanly first"));
    }
    notes
}

/// An editor that only saves the file does not change it.
fn hash(document: &str) -> u64 {
    let bytes: Vec<u8> = document.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    stable_hash(&[&bytes])
}

fn read(document: &Path, log: &Path) -> Result<Content, ReadError> {
    // The log is first, because a running agent may merge it in between.
    let lines = read_if_present(log)?;
    let mut content = Content { has_log: lines.is_some(), ..Content::default() };

    let mut found = None;
    if let Some(bytes) = read_if_present(document)? {
        let file = decode(&bytes);
        if let Some(stored) = content.unless_damaged(FileState::decode(&file.text, document))? {
            content.stored = stored;
            content.warning = file.warning();
            found = Some(hash(&file.text));
        }
    }

    let Some(lines) = lines else { return Ok(content) };
    let lines = lines.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&lines);
    let mut lines = lines.split_inclusive(|byte| *byte == b'\n');

    let header = content.unless_damaged(Header::decode(lines.next().unwrap_or_default(), log))?;
    let wanted = header.as_ref().and_then(|header| header.follows);
    content.is_log_outdated = found.is_some() && wanted.is_some() && found != wanted;
    if !content.is_log_outdated {
        // Each damaged file is listed once.
        let damage = replay(lines, log, &mut content.stored).err();
        content.damage.extend(header.and(damage));
    }
    Ok(content)
}

impl Content {
    /// Records damage, and returns each other error.
    fn unless_damaged<T>(&mut self, result: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
        match result {
            Err(error @ ReadError::Damaged { .. }) => self.damage.push(error),
            other => return other.map(Some),
        }
        Ok(None)
    }
}

/// Applies the intact lines after the header. The error is about the first other one.
fn replay<'a>(
    lines: impl Iterator<Item = &'a [u8]>,
    path: &Path,
    stored: &mut FileState,
) -> Result<(), ReadError> {
    let mut result = Ok(());
    for (number, line) in (2..).zip(lines).filter(|(_, line)| !line.trim_ascii().is_empty()) {
        match serde_json::from_slice(line) {
            Ok(change) => drop(stored.apply(change)),
            // A crash has interrupted the last write, so no client has a confirmation of it.
            Err(_) if !line.ends_with(b"\n") && !line.contains(&0) => {
                log::info!(target: "agent", "dropped the incomplete last write of {}", path.display());
            }
            Err(_) if result.is_err() => {}
            Err(_) => {
                let source =
                    serde::de::Error::custom(format_args!("line {number} is not a valid service change"));
                result = Err(ReadError::Damaged { path: path.to_owned(), source });
            }
        }
    }
    result
}

fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>, ReadError> {
    match files::read_own(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(ReadError::File(error)),
    }
}
