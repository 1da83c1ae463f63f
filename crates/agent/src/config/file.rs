//! Configuration files: finds them, and decodes them into values with their places.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::Loader;
use super::diagnostic::{Diagnostic, Kind, Location};
use super::settings::{EMPTY, check};
use crate::files::{self, FileError};
use crate::text::{logged_name, nearest};

/// Keys whose value is an object with further keys.
const OBJECTS: [&str; 2] = ["mdns", "gossip"];
/// After this many errors, the rest of a file is skipped.
const ERRORS_MAX: usize = 100;

impl Loader {
    /// Reads a file, or all files of a directory that end in `.json`.
    pub(super) fn read(&mut self, path: &Path) {
        let files = match fs::metadata(path) {
            Ok(found) if found.is_dir() => files_in(path).map_err(FileError::of("readdir", path)),
            Ok(_) => Ok(vec![path.to_owned()]),
            Err(error) => Err(FileError::of("open", path)(error)),
        };
        match files {
            Ok(files) if files.is_empty() => {
                self.report_file(path, Kind::Warning, "no file in this directory ends in .json".to_owned());
            }
            Ok(files) => files.iter().for_each(|path| match files::read(path) {
                Ok(text) => self.decode(path, &text),
                Err(error) => self.report_unreadable(&error),
            }),
            Err(error) => self.report_unreadable(&error),
        }
    }

    fn report_unreadable(&mut self, error: &FileError) {
        let kind = if error.step == "read" { Kind::Decode } else { Kind::Read };
        self.report_file(&error.path, kind, error.to_string());
    }

    fn report_file(&mut self, path: &Path, kind: Kind, text: String) {
        let location = Some(Location::File(path.into(), None));
        self.diagnostics.push(Diagnostic { kind, location, key: String::new(), text, remedy: String::new() });
    }

    pub(super) fn decode(&mut self, path: &Path, text: &[u8]) {
        if text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") {
            let text = "the file begins with a byte order mark of UTF-16; save it as UTF-8";
            return self.report_file(path, Kind::Decode, text.to_owned());
        }
        // As in HashiCorp's Serf, U+FFFD replaces invalid UTF-8.
        let text = String::from_utf8_lossy(text);
        let json = text.trim_start_matches('\u{feff}');
        if json.len() < text.len() {
            let text = "the file begins with a byte order mark, which HashiCorp's agent rejects; save it without one";
            self.report_file(path, Kind::Warning, text.to_owned());
        }
        let mut file =
            File { loader: self, path: path.into(), text: json, errors: 0, offset: 0, position: (1, 1) };
        let mut input = serde_json::Deserializer::from_str(json);
        match Option::<Members<'_>>::deserialize(&mut input) {
            Ok(members) => file.object("", "", &members.unwrap_or_default().0),
            Err(error) => return file.report_json(Kind::Decode, &error, &without_position(&error)),
        }
        if let Err(error) = input.end() {
            file.report_json(Kind::Warning, &error, "text after the configuration object is ignored");
        }
    }
}

/// The files of a directory that end in `.json`, sorted by the bytes of their names. Sub-directories are
/// skipped. Links to directories are not, so reading them fails.
fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().ends_with(b".json") && !entry.file_type()?.is_dir() {
            names.push(entry.file_name());
        }
    }
    names.sort_unstable();
    Ok(names.into_iter().map(|name| directory.join(name)).collect())
}

/// The message of an error without its position, which refers to a part of the file.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    text.strip_suffix(&position).unwrap_or(&text).to_owned()
}

/// The members of a JSON object, as written: in their order, and with duplicates.
#[derive(Default)]
struct Members<'a>(Vec<(&'a RawValue, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct MembersVisitor;
        impl<'de> Visitor<'de> for MembersVisitor {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object with settings")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members<'de>, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }
        input.deserialize_map(MembersVisitor)
    }
}

/// A file that is being decoded.
struct File<'a> {
    loader: &'a mut Loader,
    path: Arc<Path>,
    text: &'a str,
    errors: usize,
    /// The offset of the last location, and its line and column.
    offset: usize,
    position: (usize, usize),
}

impl File<'_> {
    /// Decodes the members of an object. Keys match in any case. If a key is repeated, the last value is
    /// used. `parent` is the canonical prefix of the keys, `written` the prefix as written.
    fn object(&mut self, parent: &str, written: &str, members: &[(&RawValue, &RawValue)]) {
        // Keys with invalid escapes are unknown keys.
        let keys = members.iter().map(|(key, _)| serde_json::from_str(key.get()).unwrap_or_default());
        let keys: Vec<String> = keys.collect();
        let find = |key: &String| keys_in(parent).find(|name| name.eq_ignore_ascii_case(key));
        let names: Vec<_> = keys.iter().map(find).collect();
        let last: BTreeMap<_, _> =
            names.iter().zip(&keys).enumerate().map(|(at, (name, key))| (name, (at, key))).collect();
        let mut repeated = BTreeSet::new();
        for (at, (key, &(raw_key, raw))) in keys.iter().zip(members).enumerate() {
            if self.errors >= ERRORS_MAX {
                return;
            }
            let (shown, at_key) = (logged_name(format!("{written}{key}").as_bytes()), self.location(raw_key));
            let Some(name) = names[at] else {
                let hint = nearest_key(key, parent).map(|key| format!("; did you mean '{key}'?"));
                let text = format!("'{shown}' is not a known key{}", hint.unwrap_or_default());
                self.report(Kind::Decode, at_key, "", text);
                continue;
            };
            match last[&names[at]] {
                (later, other) if later > at && other != key => {
                    let text = format!("'{shown}' is the same key as '{written}{other}'; remove one of them");
                    self.report(Kind::Decode, at_key, "", text);
                }
                (later, _) if later > at => {
                    if repeated.insert(name) {
                        let text = format!("duplicate key '{shown}'; the last value is used");
                        self.report(Kind::Warning, at_key, "", text);
                    }
                }
                _ if parent.is_empty() && OBJECTS.contains(&name) => {
                    match serde_json::from_str::<Option<Members<'_>>>(raw.get()) {
                        Ok(members) => {
                            let members = members.unwrap_or_default().0;
                            self.object(&format!("{name}."), &format!("{shown}."), &members);
                        }
                        Err(error) => {
                            let location = self.location(raw);
                            self.report(Kind::Decode, location, &shown, without_position(&error));
                        }
                    }
                }
                _ => self.value(&format!("{parent}{name}"), raw),
            }
        }
    }

    fn value(&mut self, key: &str, raw: &RawValue) {
        let location = self.location(raw);
        let mut value: Value = match serde_json::from_str(raw.get()) {
            Ok(Value::Null) => return,
            Ok(value) => value,
            Err(error) => return self.report(Kind::Decode, location, key, without_position(&error)),
        };
        // As in HashiCorp's Serf, `null` is an empty text in lists and objects.
        let empty = |item: &mut Value| {
            if item.is_null() {
                *item = "".into();
            }
        };
        let mut locations = vec![location.clone()];
        match &mut value {
            Value::Array(items) => {
                items.iter_mut().for_each(empty);
                let items: Vec<&RawValue> = serde_json::from_str(raw.get()).unwrap_or_default();
                locations = items.iter().map(|item| self.location(item)).collect();
            }
            Value::Object(members) => members.values_mut().for_each(empty),
            _ => {}
        }
        match check(key, &value) {
            Ok(is_set) => self.loader.values.insert(key, value, is_set, locations),
            Err(text) => {
                let (item, key) = invalid_item(key, &value).unwrap_or_else(|| (usize::MAX, key.to_owned()));
                let location = locations.get(item).unwrap_or(&location).clone();
                self.report(Kind::Decode, location, &key, text);
            }
        }
    }

    /// Reports an error of the JSON parser at its own position.
    fn report_json(&mut self, kind: Kind, error: &serde_json::Error, text: &str) {
        let position = (error.line(), error.column().max(1));
        self.report(kind, Location::File(self.path.clone(), Some(position)), "", text.to_owned());
    }

    fn report(&mut self, kind: Kind, location: Location, key: &str, text: String) {
        self.errors += usize::from(kind == Kind::Decode);
        let (location, key, remedy) = (Some(location), key.to_owned(), String::new());
        self.loader.diagnostics.push(Diagnostic { kind, location, key, text, remedy });
    }

    /// The location of a part of the text. Counts lines from the last location, because most follow it.
    fn location(&mut self, part: &RawValue) -> Location {
        // Raw values borrow from the text, so the difference of the addresses is the offset.
        let offset =
            part.get().as_ptr().addr().saturating_sub(self.text.as_ptr().addr()).min(self.text.len());
        if offset < self.offset {
            (self.offset, self.position) = (0, (1, 1));
        }
        for character in self.text.get(self.offset..offset).unwrap_or_default().chars() {
            self.position = match (character, self.position) {
                ('\n', (line, _)) => (line + 1, 1),
                (_, (line, column)) => (line, column + 1),
            };
        }
        self.offset = offset;
        Location::File(self.path.clone(), Some(self.position))
    }
}

/// The item that makes a list or object invalid, with its index in a list.
fn invalid_item(key: &str, value: &Value) -> Option<(usize, String)> {
    let is_valid = |value: Value| check(key, &value).is_ok();
    match value {
        Value::Array(items) if is_valid(json!([])) => {
            let item = items.iter().position(|item| !is_valid(json!([item])))?;
            Some((item, format!("{key}[{item}]")))
        }
        Value::Object(members) if is_valid(json!({})) => {
            let (name, _) = members.iter().find(|(name, item)| !is_valid(json!({ *name: item })))?;
            Some((0, format!("{key}[{name}]")))
        }
        _ => None,
    }
}

/// All keys with their parents: those of the agent, then those of the library.
pub(super) fn all_keys() -> impl Iterator<Item = &'static str> {
    let node = serfdom::Settings::keys().iter().map(|setting| setting.key);
    EMPTY.keys().map(String::as_str).chain(node)
}

/// The keys in an object, without their parent, such as `gossip.`.
fn keys_in(parent: &str) -> impl Iterator<Item = &'static str> {
    let objects = if parent.is_empty() { &OBJECTS[..] } else { &[] };
    let keys = all_keys().filter_map(move |key| key.strip_prefix(parent)).filter(|key| !key.contains('.'));
    keys.chain(objects.iter().copied())
}

/// Suggests a key for an unknown one: the same key in another object, then a similar key.
fn nearest_key(key: &str, parent: &str) -> Option<&'static str> {
    let name = |full: &'static str| full.split_once('.').map_or(full, |(_, name)| name);
    let elsewhere = || all_keys().filter(|full| full.strip_suffix(name(full)) != Some(parent));
    let find = |wanted: &str| elsewhere().find(|full| name(full).eq_ignore_ascii_case(wanted));
    find(key).or_else(|| nearest(key, keys_in(parent))).or_else(|| find(nearest(key, elsewhere().map(name))?))
}
