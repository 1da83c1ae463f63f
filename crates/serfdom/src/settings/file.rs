//! Settings from JSON in the format of the agent's configuration files.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use serde_json::Value;

use super::error::{SettingsError, ValueError};
use super::reader::{self, Entry, Meaning};
use super::row::{AGENT_ONLY, Effect, Row};
use super::table;
use super::values::Settings;
use crate::text::{self, json};

/// Limit for the size of a settings file, in bytes. Real files are far smaller.
pub(super) const FILE_MAX: u64 = 1 << 20;

impl Settings {
    /// Adds settings from a JSON object, which may have comments with `//`, `#` and `/* */`.
    ///
    /// # Errors
    /// The text is not a JSON object, a key does not exist or needs the agent, or a value is invalid.
    pub fn json(self, text: &str) -> Result<Self, SettingsError> {
        self.object("settings", "", text.trim_start_matches('\u{feff}'))
    }

    /// Adds settings from a JSON file of at most 1 MiB; see [`Settings::json`].
    ///
    /// # Errors
    /// The file cannot be read or is too large, or its content is invalid. The error names the file.
    pub fn file(mut self, path: impl AsRef<Path>) -> Result<Self, SettingsError> {
        let name = path.as_ref().display().to_string();
        let file = text::decode(&read(path.as_ref()).map_err(|error| SettingsError::new(&name, error))?);
        if let Some(warning) = file.warning() {
            self.warn(&name, warning);
        }
        self.object(&name, &format!("{name}: "), &file.text)
    }

    /// Adds a JSON object. Errors name the `source` of the text, or a key after its `prefix`.
    fn object(mut self, source: &str, prefix: &str, text: &str) -> Result<Self, SettingsError> {
        if json::has_only_comments(text) {
            return Ok(self);
        }

        let text = &*json::without_comments(text);
        let (entries, trailing_text) = reader::file(text).map_err(|error| match error.is_data() {
            true => SettingsError::new(source, "must be an object: {\"node_name\": ...}"),
            false => SettingsError::new(source, json::describe(text, &error)),
        })?;
        if trailing_text.is_some() {
            self.warn(source, "text after the configuration object is ignored");
        }
        self.entries(prefix, "", entries)?;
        Ok(self)
    }

    /// `parent` is empty, or `gossip.`.
    fn entries(&mut self, prefix: &str, parent: &str, entries: Vec<Entry<'_>>) -> Result<(), SettingsError> {
        for Entry { key, member, meaning, .. } in entries.into_iter().filter(|entry| !entry.is_repeated) {
            let key = format!("{parent}{key}");
            let place = format!("{prefix}{key}");
            let failed = |reason: &dyn Display| SettingsError::new(&place, reason);
            let value: Value = serde_json::from_str(member.value.get()).map_err(|error| failed(&error))?;

            match meaning {
                Meaning::Row(row) => self.member(row, &place, value).map_err(|error| failed(&error))?,
                Meaning::Object("gossip", Ok(inner)) => self.entries(prefix, "gossip.", inner)?,
                Meaning::Object("gossip", Err(_)) => return Err(failed(&"must be an object")),
                Meaning::Object(..) if is_empty(&value) => {}
                Meaning::Object(..) => self.ignore(&place, AGENT_ONLY),
                Meaning::Removed(warning) => self.warn(&place, warning),
                // Unlike the agent, the library takes `gossip.KEY` outside of the object too.
                Meaning::Unknown => match table::find(&key).filter(|row| row.is_gossip()) {
                    Some(row) => self.member(row, &place, value).map_err(|error| failed(&error))?,
                    None => return Err(failed(&ValueError::UnknownKey)),
                },
            }
        }
        Ok(())
    }

    fn member(&mut self, row: &Row, place: &str, value: Value) -> Result<(), ValueError> {
        match row.effect {
            Effect::Field(_) => self.add(row, place, value)?,
            Effect::Shared(_) => self.add_or_warn(row, place, value),
            _ if is_empty(&value) => {}
            Effect::Warning(reason) => self.ignore(place, reason),
            Effect::Error(remedy) => return Err(ValueError::AgentOnly { remedy }),
        }
        Ok(())
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value == ""
}

/// Reads a file up to [`FILE_MAX`], because a device or pipe may be endless.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut content)? as u64 > FILE_MAX {
        return Err(io::Error::other(format!("has more than {FILE_MAX} bytes")));
    }
    Ok(content)
}
