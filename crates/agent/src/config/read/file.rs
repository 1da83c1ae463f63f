//! Configuration files: finds them, and decodes them into values with their places.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, iter};

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Value, json};
use serfdom::text::{Encoding, decode, json::cause};

use crate::config::normalize::normalize;
use crate::config::read::directory::files_in;
use crate::config::settings::{all_keys, check};
use crate::config::{Kind, Loader, Location};
use crate::support::files::{self, FileError};
use crate::support::text::{logged_name, nearest};

/// Keys whose value is an object with further keys.
const OBJECTS: [&str; 2] = ["mdns", "gossip"];
/// After this many errors, the rest of a file is skipped.
const ERRORS_MAX: usize = 100;

impl Loader {
    /// Reads a file, or all files of a directory that end in `.json`.
    pub(in crate::config) fn read(&mut self, path: &Path) {
        let listed = if path.is_dir() { files_in(path) } else { Ok(([path.to_owned()].into(), [].into())) };
        let (paths, skipped) = match listed {
            Ok(listed) => listed,
            Err(error) => return self.report_file(Kind::Read, path, FileError::of("readdir", path)(error)),
        };
        self.skipped_files.extend(skipped);
        if paths.is_empty() {
            self.report_file(Kind::Warning, path, "no file in this directory ends in .json");
        }
        for path in &paths {
            match files::read(path) {
                Ok(text) => self.decode(path, &text),
                Err(error) if error.step == "open" => self.report_file(Kind::Read, path, error),
                Err(error) => self.report_file(Kind::Decode, path, error),
            }
        }
    }

    fn report_file(&mut self, kind: Kind, path: &Path, text: impl fmt::Display) {
        self.report_at(kind, &Location::File(path.into()), "", text);
    }

    pub(in crate::config) fn decode(&mut self, path: &Path, content: &[u8]) {
        let file = decode(content);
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
            self.report_file(Kind::Warning, path, warning);
        }

        let text = file.text.as_str();
        let place = |it: &serde_json::Error| Location::Position(path.into(), it.line(), it.column().max(1));
        let mut input = Deserializer::from_str(text);
        let members = match input.deserialize_option(Members) {
            Ok(members) => members,
            Err(error) => {
                let remedy = cause(text, &error).unwrap_or_default();
                return self.report_with_remedy(
                    Kind::Decode,
                    &place(&error),
                    without_position(&error),
                    remedy,
                );
            }
        };
        File { loader: self, path: path.into(), text, errors: 0, last: (0, 1, 1) }.object("", "", &members);
        if let Err(error) = input.end() {
            let text = "text after the configuration object is ignored";
            self.report_at(Kind::Warning, &place(&error), "", text);
        }
    }
}

/// The warning for a key that occurs twice in an object of this JSON, on any level.
pub(in crate::config) fn duplicate_warning(text: &str) -> Option<String> {
    if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) {
        return items.iter().find_map(|item| duplicate_warning(item.get()));
    }
    let mut keys = BTreeSet::new();
    for (key, value) in Deserializer::from_str(text).deserialize_option(Members).ok()? {
        let key: String = serde_json::from_str(key.get()).ok()?;
        if !keys.insert(key.clone()) {
            return Some(format!("duplicate key '{}'; the last value is used", logged_name(key.as_bytes())));
        }
        if let Some(warning) = duplicate_warning(value.get()) {
            return Some(warning);
        }
    }
    None
}

/// The message of an error without its position, which refers to a part of the file.
fn without_position(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    error.to_string().trim_end_matches(&position).to_owned()
}

/// Reads the members of a JSON object as written: in their order, and with duplicates. `null` has no members.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(&'de RawValue, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with settings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        iter::from_fn(|| map.next_entry().transpose()).collect()
    }

    fn visit_some<D: serde::Deserializer<'de>>(self, input: D) -> Result<Self::Value, D::Error> {
        input.deserialize_map(self)
    }

    fn visit_none<E>(self) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }
}

/// A file that is being decoded.
struct File<'a> {
    loader: &'a mut Loader,
    path: Arc<Path>,
    text: &'a str,
    errors: usize,
    /// Offset, line and column of the last location. Most locations follow it, so lines are counted from there.
    last: (usize, usize, usize),
}

impl File<'_> {
    /// Decodes the members of an object. Keys match in any case. If a key is repeated, the last value is
    /// used. `parent` is the canonical prefix of the keys, `written` the prefix as written.
    fn object(&mut self, parent: &str, written: &str, members: &[(&RawValue, &RawValue)]) {
        // Keys with invalid escapes are unknown keys.
        let decode = |key: &RawValue| serde_json::from_str::<String>(key.get()).unwrap_or_default();
        let keys: Vec<_> = members.iter().map(|(key, _)| decode(key)).collect();
        let last: BTreeMap<_, _> = keys.iter().zip(0..).map(|it| (it.0.to_ascii_lowercase(), it)).collect();
        let mut repeated = BTreeSet::new();
        for (at, (key, &(raw_key, raw))) in keys.iter().zip(members).enumerate() {
            if self.errors >= ERRORS_MAX {
                return;
            }
            let shown = logged_name(format!("{written}{key}").as_bytes());
            if let Some(text) = serfdom::Settings::removed_key_warning(&format!("{parent}{key}")) {
                let location = self.location(raw_key);
                self.loader.report_at(Kind::Warning, &location, "", text);
                continue;
            }
            let Some(name) = keys_in(parent).find(|name| name.eq_ignore_ascii_case(key)) else {
                let hint = nearest_key(key, parent).map(|key| format!("; did you mean '{key}'?"));
                self.error(raw_key, "", format!("'{shown}' is not a known key{}", hint.unwrap_or_default()));
                continue;
            };
            let (last_key, last_at) = last[&key.to_ascii_lowercase()];
            if last_key != key {
                let text = format!("'{shown}' is the same key as '{written}{last_key}'; remove one of them");
                self.error(raw_key, "", text);
            } else if at < last_at {
                if repeated.insert(name) {
                    let text = format!("duplicate key '{shown}'; the last value is used");
                    let location = self.location(raw_key);
                    self.loader.report_at(Kind::Warning, &location, "", text);
                }
            } else if parent.is_empty() && OBJECTS.contains(&name) {
                match raw.deserialize_option(Members) {
                    Ok(members) => self.object(&format!("{name}."), &format!("{shown}."), &members),
                    Err(error) => self.error(raw, &shown, without_position(&error)),
                }
            } else {
                self.value(&format!("{parent}{name}"), raw);
            }
        }
    }

    fn value(&mut self, key: &str, raw: &RawValue) {
        let value: Value = match serde_json::from_str(raw.get()) {
            Ok(Value::Null) => return,
            Ok(value) => value,
            Err(error) => return self.error(raw, key, without_position(&error)),
        };
        let value = match normalize(key, value) {
            Ok(value) => value,
            Err(text) => return self.error(raw, key, text),
        };
        let parts: Vec<&RawValue> = serde_json::from_str(raw.get()).unwrap_or_else(|_| vec![raw]);
        let locations: Vec<_> = parts.iter().map(|part| self.location(part)).collect();
        let Err(text) = self.loader.insert(key, &value, &locations) else {
            if let (Some(text), Some(location)) = (duplicate_warning(raw.get()), locations.first()) {
                self.loader.report_at(Kind::Warning, location, key, text);
            }
            return;
        };
        match invalid_item(key, &value) {
            Some((index, item)) => {
                self.error(parts.get(index).unwrap_or(&raw), &format!("{key}[{item}]"), text)
            }
            None => self.error(raw, key, text),
        }
    }

    fn error(&mut self, part: &RawValue, key: &str, text: String) {
        self.errors += 1;
        let location = self.location(part);
        self.loader.report_at(Kind::Decode, &location, key, text);
    }

    fn location(&mut self, part: &RawValue) -> Location {
        // Raw values borrow from the text, so the difference of the addresses is the offset.
        let offset = part.get().as_ptr().addr().saturating_sub(self.text.as_ptr().addr());
        let (from, mut line, mut column) = if offset < self.last.0 { (0, 1, 1) } else { self.last };
        for character in self.text.get(from..offset).unwrap_or_default().chars() {
            (line, column) = if character == '\n' { (line + 1, 1) } else { (line, column + 1) };
        }
        self.last = (offset, line, column);
        Location::Position(self.path.clone(), line, column)
    }
}

/// The item that makes a list or object invalid: its index (0 in an object), and its index or name as a text.
fn invalid_item(key: &str, value: &Value) -> Option<(usize, String)> {
    let is_valid = |value: Value| check(key, &value).is_ok();
    match value {
        Value::Array(items) if is_valid(json!([])) => {
            items.iter().position(|item| !is_valid(json!([item]))).map(|index| (index, index.to_string()))
        }
        Value::Object(members) if is_valid(json!({})) => {
            let (name, _) = members.iter().find(|(name, item)| !is_valid(json!({ *name: item })))?;
            Some((0, name.clone()))
        }
        _ => None,
    }
}

/// The keys in an object, without their parent, such as `gossip.`.
fn keys_in(parent: &str) -> impl Iterator<Item = &'static str> {
    all_keys().chain(OBJECTS).filter_map(move |key| key.strip_prefix(parent)).filter(|key| !key.contains('.'))
}

/// Suggests a key for an unknown one: the same key in another object, then a similar key.
fn nearest_key(key: &str, parent: &str) -> Option<&'static str> {
    let name = |full: &'static str| full.split_once('.').map_or(full, |(_, name)| name);
    let elsewhere = || all_keys().filter(|full| full.strip_suffix(name(full)) != Some(parent));
    let find = |wanted: &str| elsewhere().find(|full| name(full).eq_ignore_ascii_case(wanted));
    find(key).or_else(|| nearest(key, keys_in(parent))).or_else(|| find(nearest(key, elsewhere().map(name))?))
}
