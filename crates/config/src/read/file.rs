//! Configuration files: decodes them into values with their places.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use serde_json::value::RawValue;
use serde_json::{Value, json};
use serfdom::settings_reader::{self as reader, Entry, Meaning};
use serfdom::text::json::{cause, has_only_comments, without_comments};
use serfdom::text::{Encoding, members};
use serfdom::{settings_table as table, text};
use serfdom_support::files;
use serfdom_support::text::{logged_name, nearest};

use crate::collector::Collector;
use crate::diagnostic::{Diagnostic, Kind, Location};
use crate::keys;
use crate::normalize::normalize;
use crate::position::{Cursor, location_of, without_position};
use crate::validate::accepts;

/// After this many errors, the rest of a file is skipped.
const ERRORS_MAX: usize = 100;

/// Reads one file.
pub(super) fn read(collector: &mut Collector, path: &Path) {
    match files::read(path) {
        Ok(content) => decode(collector, path, &content),
        Err(error) => {
            let kind = if error.step == "open" { Kind::Read } else { Kind::Decode };
            collector.report_source(kind, &Location::File(path.into()), error, "");
        }
    }
}

pub(super) fn decode(collector: &mut Collector, path: &Path, content: &[u8]) {
    let file = text::decode(content);
    let warning = match file.encoding {
        Encoding::MarkedUtf8 => Some(
            "the file begins with a byte order mark, which HashiCorp's agent rejects; save it without one",
        ),
        Encoding::Wide => {
            Some("the file is UTF-16 or UTF-32, which HashiCorp's agent rejects; save it as UTF-8")
        }
        _ => file.warning(),
    };
    if let Some(warning) = warning {
        collector.report_source(Kind::Warning, &Location::File(path.into()), warning, "");
    }

    if has_only_comments(&file.text) {
        return;
    }

    let text = &*without_comments(&file.text);
    let (entries, trailing_text) = match reader::file(text) {
        Ok(read) => read,
        Err(error) => {
            let location = location_of(&error, path);
            let remedy = cause(text, &error).unwrap_or_default();
            return collector.report_source(Kind::Decode, &location, without_position(&error), remedy);
        }
    };

    let mut decoder = Decoder { collector, path: path.into(), text, errors: 0, cursor: Cursor::START };
    decoder.decode_object("", "", &entries);

    if let Some(error) = trailing_text {
        let text = "text after the configuration object is ignored";
        collector.report_source(Kind::Warning, &location_of(&error, path), text, "");
    }
}

/// A file that is being decoded.
struct Decoder<'a> {
    collector: &'a mut Collector,
    path: Arc<Path>,
    text: &'a str,
    errors: usize,
    /// The last location. Most locations follow it, so lines are counted from there.
    cursor: Cursor,
}

impl Decoder<'_> {
    /// `parent` is the canonical prefix of the keys, and `written` the prefix as written.
    fn decode_object(&mut self, parent: &str, written: &str, entries: &[Entry<'_>]) {
        let mut repeated = BTreeSet::new();
        for Entry { key, member, meaning, is_repeated, last_spelling, .. } in entries {
            if self.errors >= ERRORS_MAX {
                return;
            }

            let shown = logged_name(format!("{written}{key}").as_bytes());
            match meaning {
                Meaning::Removed(text) => self.warn(member.key, text.clone()),
                Meaning::Row(_) | Meaning::Object(..) if last_spelling != key => {
                    let text = format!(
                        "'{shown}' is the same key as '{written}{last_spelling}'; remove one of them"
                    );
                    self.reject(member.key, "", text);
                }
                Meaning::Row(_) | Meaning::Object(..) if *is_repeated => {
                    if repeated.insert(key) {
                        self.warn(member.key, format!("duplicate key '{shown}'; the last value is used"));
                    }
                }
                Meaning::Row(row) => self.decode_value(row.key, member.value),
                Meaning::Object(name, Ok(inner)) => {
                    self.decode_object(&format!("{name}."), &format!("{shown}."), inner)
                }
                Meaning::Object(_, Err(error)) => self.reject(member.value, &shown, without_position(error)),
                _ => {
                    let mut hint = nearest_key(key, parent).map(|key| format!("; did you mean '{key}'?"));
                    if parent.is_empty() && matches!(key.as_str(), "service" | "check") {
                        hint.get_or_insert_default()
                            .push_str(" Consul's files belong in 'consul_config_dir'");
                    }
                    self.reject(
                        member.key,
                        "",
                        format!("'{shown}' is not a known key{}", hint.unwrap_or_default()),
                    );
                }
            }
        }
    }

    fn decode_value(&mut self, key: &str, raw: &RawValue) {
        let value: Value = match serde_json::from_str(raw.get()) {
            Ok(Value::Null) => return,
            Ok(value) => value,
            Err(error) => return self.reject(raw, key, without_position(&error)),
        };
        let value = match normalize(key, value) {
            Ok(value) => value,
            Err(error) => return self.reject(raw, key, error),
        };

        // The items of a list, or the whole value.
        let parts: Vec<&RawValue> = serde_json::from_str(raw.get()).unwrap_or_else(|_| vec![raw]);
        let locations: Vec<_> = parts.iter().map(|part| self.locate(part)).collect();

        if let Err(error) = self.collector.insert(key, &value, &locations) {
            let (part, name) = match invalid_item(key, &value) {
                Some(item) => (*parts.get(item.part).unwrap_or(&raw), format!("{key}[{}]", item.name)),
                None => (raw, key.to_owned()),
            };
            return self.reject_with_remedy(part, &name, &error, error.remedy(key));
        }

        if let Some(text) = members::duplicate_warning(raw.get())
            && let Some(location) = locations.first()
        {
            self.collector.report_at(Kind::Warning, location, key, text);
        }
    }

    fn warn(&mut self, part: &RawValue, text: String) {
        let location = self.locate(part);
        self.collector.report_source(Kind::Warning, &location, text, "");
    }

    fn reject(&mut self, part: &RawValue, key: &str, text: impl Display) {
        self.reject_with_remedy(part, key, text, "");
    }

    fn reject_with_remedy(&mut self, part: &RawValue, key: &str, text: impl Display, remedy: &str) {
        self.errors += 1;
        let location = self.locate(part);
        self.collector.push(Diagnostic::new(Kind::Decode, Some(location), key, text, remedy));
    }

    fn locate(&mut self, part: &RawValue) -> Location {
        self.cursor.locate(&self.path, self.text, part)
    }
}

/// An item of a list, or a member of an object.
struct Item {
    /// The index in a list. An object has only the part 0.
    part: usize,
    /// The index or the name, as messages show it.
    name: String,
}

/// The item that makes a list or an object invalid.
fn invalid_item(key: &str, value: &Value) -> Option<Item> {
    match value {
        Value::Array(items) if accepts(key, &json!([])) => {
            let index = items.iter().position(|item| !accepts(key, &json!([item])))?;
            Some(Item { part: index, name: index.to_string() })
        }
        Value::Object(members) if accepts(key, &json!({})) => {
            let (name, _) = members.iter().find(|(name, item)| !accepts(key, &json!({ *name: item })))?;
            Some(Item { part: 0, name: name.clone() })
        }
        _ => None,
    }
}

/// The keys in an object, without their parent, such as `gossip.`.
fn keys_in(parent: &str) -> Vec<&'static str> {
    let below = keys::all().chain(table::objects()).filter_map(|key| key.strip_prefix(parent));
    below.filter(|key| !key.contains('.')).collect()
}

/// Suggests a key for an unknown one: the same key in another object, a similar key in this object, or a
/// similar key in another object.
fn nearest_key(key: &str, parent: &str) -> Option<&'static str> {
    let is_elsewhere = |full: &&str| full.strip_suffix(without_parent(full)) != Some(parent);
    let elsewhere: Vec<_> = keys::all().filter(is_elsewhere).collect();
    let find_elsewhere =
        |name: &str| elsewhere.iter().copied().find(|full| without_parent(full).eq_ignore_ascii_case(name));

    if let Some(same) = find_elsewhere(key) {
        return Some(same);
    }
    if let Some(similar) = nearest(key, keys_in(parent)) {
        return Some(similar);
    }
    let similar = nearest(key, elsewhere.iter().copied().map(without_parent))?;
    find_elsewhere(similar)
}

fn without_parent(key: &str) -> &str {
    key.split_once('.').map_or(key, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::decode;
    use crate::collector::Collector;
    use crate::diagnostic::Location;

    #[test]
    fn corrupt_files_cause_errors_with_their_place_and_no_panic() {
        let text = r#"{"tags": {"é": "1"}, "bind": "a", "retry_join": ["x", "y"], "mdns": {"interface": null},
            "gossip": {"cidrs_allowed": ["::/0"], "probe_interval": "1s"}, "retry_max_attempts": 3.5}"#;
        let decoded = |bytes: &[u8]| {
            let mut collector = Collector::default();
            decode(&mut collector, Path::new("a.json"), bytes);
            collector.into_diagnostics()
        };
        assert_eq!(decoded(text.as_bytes()), []);
        for at in 0..text.len() {
            let error = decoded(&text.as_bytes()[..at]).pop().expect("an error");
            assert!(error.is_error() && matches!(error.location, Some(Location::Position(..))), "{error}");
            for byte in *b"\"{}[],:\\\0x1\xff" {
                let mut corrupt = text.as_bytes().to_vec();
                corrupt[at] = byte;
                decoded(&corrupt);
            }
        }
    }
}
