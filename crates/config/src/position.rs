//! Lines and columns in configuration files.

use std::path::Path;
use std::sync::Arc;

use serde_json::value::RawValue;

use crate::diagnostic::Location;

pub(crate) fn location_of(error: &serde_json::Error, path: &Path) -> Location {
    Location::Position(path.into(), error.line(), error.column().max(1))
}

/// The message of an error without its position, which refers to a part of the file.
pub(crate) fn without_position(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    error.to_string().trim_end_matches(&position).to_owned()
}

/// A place in a text.
#[derive(Clone, Copy)]
pub(crate) struct Cursor {
    /// In bytes, from 0.
    offset: usize,
    line: usize,
    /// In characters, from 1.
    column: usize,
}

impl Cursor {
    pub(crate) const START: Self = Self { offset: 0, line: 1, column: 1 };

    /// Moves to a part of the text of a file, and returns its place.
    pub(crate) fn locate(&mut self, path: &Arc<Path>, text: &str, part: &RawValue) -> Location {
        // Raw values borrow from the text, so the difference of the addresses is the offset.
        let offset = part.get().as_ptr().addr().saturating_sub(text.as_ptr().addr());
        self.locate_offset(path, text, offset)
    }

    /// Like [`Self::locate`], for an offset in bytes.
    pub(crate) fn locate_offset(&mut self, path: &Arc<Path>, text: &str, offset: usize) -> Location {
        self.move_to(text, offset);
        Location::Position(path.clone(), self.line, self.column)
    }

    fn move_to(&mut self, text: &str, offset: usize) {
        if offset < self.offset {
            *self = Self::START;
        }

        for character in text.get(self.offset..offset).unwrap_or_default().chars() {
            if character == '\n' {
                self.line += 1;
                self.column = 1;
            } else {
                self.column += 1;
            }
        }
        self.offset = offset;
    }
}
