//! Settings from JSON in the format of the agent's configuration files.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use serde_json::Value;

use super::error::{SettingsError, ValueError};
use super::row::{AGENT_ONLY, Effect};
use super::values::Settings;
use super::{removed, table};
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
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<Value>();
        let value = values.next().unwrap_or_else(|| serde_json::from_str(text));
        let object = match value.map_err(|error| SettingsError::new(source, json::describe(text, &error)))? {
            Value::Object(object) => object,
            Value::Null => serde_json::Map::new(),
            _ => return Err(SettingsError::new(source, "must be an object: {\"node_name\": ...}")),
        };
        if values.next().is_some() {
            self.warn(source, "text after the configuration object is ignored");
        }
        for (key, value) in object {
            match value {
                value if !key.eq_ignore_ascii_case("gossip") => self.entry(prefix, &key, value)?,
                Value::Object(gossip) => {
                    for (key, value) in gossip {
                        self.entry(prefix, &format!("gossip.{key}"), value)?;
                    }
                }
                Value::Null => {}
                _ => return Err(SettingsError::new(format!("{prefix}gossip"), "must be an object")),
            }
        }
        Ok(self)
    }

    fn entry(&mut self, prefix: &str, key: &str, value: Value) -> Result<(), SettingsError> {
        let place = format!("{prefix}{key}");
        self.member(key, &place, value).map_err(|error| SettingsError::new(place, error))
    }

    fn member(&mut self, key: &str, place: &str, value: Value) -> Result<(), ValueError> {
        if let Some(warning) = removed::warning(key) {
            self.warn(place, warning);
            return Ok(());
        }

        let is_set = !value.is_null() && value != "";
        // All objects but `gossip` concern only the agent.
        if table::objects().iter().any(|object| object.eq_ignore_ascii_case(key)) {
            if is_set {
                self.ignore(place, AGENT_ONLY);
            }
            return Ok(());
        }

        let row = table::find(key).filter(|row| row.is_gossip() || !key.contains('.'));
        let row = row.ok_or(ValueError::UnknownKey)?;
        match row.effect {
            Effect::Field(_) => self.add(row, place, value)?,
            Effect::Shared(_) => self.add_or_warn(row, place, value),
            Effect::Warning(reason) if is_set => self.ignore(place, reason),
            Effect::Error(remedy) if is_set => return Err(ValueError::AgentOnly { remedy }),
            Effect::Warning(_) | Effect::Error(_) => {}
        }
        Ok(())
    }
}

/// Reads a file up to [`FILE_MAX`], because a device or pipe may be endless.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut content)? as u64 > FILE_MAX {
        return Err(io::Error::other(format!("has more than {FILE_MAX} bytes")));
    }
    Ok(content)
}
