//! A file with one JSON value in each line. It grows by appending, until its owner writes the whole state again.

use std::fs;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::files::FileError;

/// A journal is full when it has this many times the size of the whole state, and [`FULL_MIN`] bytes.
const FULL_FACTOR: u64 = 4;
pub const FULL_MIN: u64 = 256 << 10;

pub struct Journal {
    path: PathBuf,
    /// The bytes that this process has left in the file. `None` before its first write, and after a failed one.
    length: Option<u64>,
}

/// Whether an append waits for the disk.
#[derive(Clone, Copy)]
pub enum Durability {
    Synced,
    Cached,
}

impl Journal {
    pub fn new(path: PathBuf) -> Self {
        Self { path, length: None }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether this process has removed the file, and has not written it since.
    pub fn is_removed(&self) -> bool {
        self.length == Some(0)
    }

    /// Whether lines can follow a whole state of this size. Not if another program has changed the file.
    pub fn takes_lines(&self, whole: u64) -> bool {
        self.length.is_some_and(|length| {
            length <= (FULL_FACTOR * whole).max(FULL_MIN) && length == length_of(&self.path)
        })
    }

    pub fn append(&mut self, lines: &[u8], durability: Durability) -> Result<(), FileError> {
        let length = self.length.take();
        let written = match durability {
            Durability::Synced => serfdom::files::append(&self.path, lines),
            Durability::Cached => {
                OpenOptions::new().append(true).open(&self.path).and_then(|mut file| file.write_all(lines))
            }
        };
        written.map_err(FileError::of("write", &self.path))?;
        self.length = length.map(|length| length + lines.len() as u64);
        Ok(())
    }

    /// After an error, the file has its former content.
    pub fn replace(&mut self, lines: &[u8]) -> Result<(), FileError> {
        self.length = None;
        serfdom::files::replace(&self.path, lines).map_err(FileError::of("write", &self.path))?;
        self.length = Some(lines.len() as u64);
        Ok(())
    }

    /// The file does not return after a power failure.
    pub fn remove(&mut self) -> Result<(), FileError> {
        self.length = None;
        serfdom::files::remove(&self.path).map_err(FileError::of("remove", &self.path))?;
        self.length = Some(0);
        Ok(())
    }
}

/// 0 for a missing file.
pub fn length_of(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.len())
}

pub fn push_line(lines: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(&mut *lines, value).expect("all keys are strings, and the output is in memory");
    lines.push(b'\n');
}
