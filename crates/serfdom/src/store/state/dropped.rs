//! Saves the live values that a node drops, in the form that `serf kv import` reads.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use base64ct::{Base64, Encoding};
use serfdom_proto::serf::state::Entry;
use serfdom_proto::swim::Name;

use crate::store::files;
use crate::store::files::aside::first_free;

const PREFIX: &str = "dropped-values-";
const SUFFIX: &str = ".json";

pub(super) fn is_file_name(name: &str) -> bool {
    let number = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(SUFFIX));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// The file for one replacement of the values. All attempts of that replacement share it.
#[derive(Default)]
pub(super) struct DroppedFile {
    path: Option<PathBuf>,
    values: BTreeMap<Name, Entry>,
    /// Whether the file has all `values`.
    is_written: bool,
}

impl DroppedFile {
    /// Adds values to the file, and waits until it is on the disk.
    pub(super) fn save(&mut self, directory: &Path, dropped: Vec<Entry>) -> io::Result<()> {
        for entry in dropped.into_iter().filter(|entry| entry.value.is_some()) {
            if self.values.get(&entry.key) != Some(&entry) {
                self.values.insert(entry.key.clone(), entry);
                self.is_written = false;
            }
        }
        if self.values.is_empty() || (self.is_written && self.path.as_deref().is_some_and(Path::exists)) {
            return Ok(());
        }

        let path = match self.path.take() {
            Some(path) => path,
            None => first_free(|number| directory.join(format!("{PREFIX}{number}{SUFFIX}")))?,
        };
        let path = self.path.insert(path);
        files::replace(path, document(self.values.values()).as_bytes())?;
        self.is_written = true;

        let (count, path) = (self.values.len(), path.display());
        let remedy = "`serf kv import` restores them";
        log::warn!(target: "serf", "dropped values in which this node differs from its cluster, and saved {count} in {path}; {remedy}");
        Ok(())
    }
}

/// Written by hand, because the library has a JSON crate only with the feature `config`.
fn document<'a>(values: impl Iterator<Item = &'a Entry>) -> String {
    let mut json = String::from("{\"values\": [");

    for (index, entry) in values.enumerate() {
        json.push_str(if index == 0 { "\n  {\"key\": " } else { ",\n  {\"key\": " });
        push_string(&mut json, &entry.key.to_string());

        // Escapes would make other control characters six times as long.
        let is_text = |text: &str| text.bytes().all(|byte| byte >= b' ' || b"\t\n\r".contains(&byte));
        let bytes = entry.value.as_deref().unwrap_or_default();
        match str::from_utf8(bytes) {
            Ok(text) if is_text(text) => {
                json.push_str(", \"value\": ");
                push_string(&mut json, text);
            }
            _ => {
                json.push_str(", \"value_base64\": ");
                push_string(&mut json, &Base64::encode_string(bytes));
            }
        }

        if entry.flags != 0 {
            json.push_str(", \"flags\": ");
            json.push_str(&entry.flags.to_string());
        }
        json.push('}');
    }

    json.push_str("\n]}\n");
    json
}

fn push_string(json: &mut String, text: &str) {
    json.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => json.extend(['\\', character]),
            '\t' => json.push_str("\\t"),
            '\n' => json.push_str("\\n"),
            '\r' => json.push_str("\\r"),
            _ if character.is_control() => json.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => json.push(character),
        }
    }
    json.push('"');
}
