//! The values of all settings, merged from files, variables and flags.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use serde_json::{Map, Value};
use serfdom::settings_table::{
    ValueType, {self as table},
};
use serfdom_discovery::check::without_password;

use crate::diagnostic::{Diagnostic, Kind, Location};
use crate::keys;
use crate::seeds::{entries_of, shown};
use crate::settings::Settings;
use crate::validate::{ValueError, validate};
use crate::value_type::Decode;

/// The value of a setting.
#[derive(Clone, Default)]
struct Entry {
    value: Value,
    /// Whether it differs from "not set", which an empty text and most zeros mean.
    is_set: bool,
    /// Where it is set. A list has one location for each item, an object one for each source.
    locations: Vec<Location>,
    /// Where each member of an object is set last.
    members: BTreeMap<String, Location>,
}

/// The values of all settings that the sources contain, by key.
#[derive(Clone, Default)]
pub(crate) struct Values {
    entries: BTreeMap<String, Entry>,
    /// Notes about values that have replaced different ones.
    overrides: Vec<Diagnostic>,
}

impl Values {
    /// Checks and adds a value from a later source. It replaces the earlier value if it is set. Lists and objects are
    /// merged. `locations` has one item, or one for each item of a list.
    pub(crate) fn insert(
        &mut self,
        key: &str,
        value: &Value,
        locations: &[Location],
    ) -> Result<(), ValueError> {
        let is_set = validate(key, value)?;
        let (value, locations) = split_entries(key, value, locations);
        if is_set && let Some(location) = locations.first() {
            self.note_overrides(key, &value, location);
        }

        let entry = self.entries.entry(key.to_owned()).or_default();
        let names: Vec<_> = value.as_object().into_iter().flat_map(Map::keys).cloned().collect();
        match (&mut entry.value, value) {
            (Value::Array(items), Value::Array(more)) => items.extend(more),
            (Value::Object(members), Value::Object(more)) => members.extend(more),
            (_, value) if is_set || !entry.is_set => *entry = Entry { value, is_set, ..Entry::default() },
            _ => return Ok(()),
        }
        entry.is_set |= is_set;
        entry.members.extend(names.into_iter().zip(locations.iter().cycle().cloned()));
        entry.locations.extend(locations);
        Ok(())
    }

    /// Notes each tag that a value changes. For other keys, it notes only that one file overrides another.
    fn note_overrides(&mut self, key: &str, value: &Value, location: &Location) {
        let Some(entry) = self.entries.get(key).filter(|entry| entry.is_set) else { return };
        match (value, entry.locations.last(), location) {
            (Value::Object(tags), ..) => {
                for (name, tag) in tags {
                    if let Some(earlier) = entry.members.get(name)
                        && entry.value[name] != *tag
                    {
                        self.overrides.push(tag_note(key, location, name, earlier));
                    }
                }
            }
            (_, Some(earlier @ Location::Position(..)), Location::Position(..))
                if !value.is_array() && entry.value != *value =>
            {
                self.overrides.push(note(key, location, format!("overrides the value of {earlier}")));
            }
            _ => {}
        }
    }

    /// Notes about values that have replaced different ones.
    pub(crate) fn overrides(&self) -> Vec<Diagnostic> {
        let mut notes = self.overrides.clone();
        // The key `role` overrides the tag in any order.
        if let (Some(role), Some(tags)) = (self.entries.get("role"), self.entries.get("tags"))
            && let (Some(location), Some(earlier)) = (role.locations.last(), tags.members.get("role"))
            && role.is_set
            && role.value != tags.value["role"]
        {
            notes.push(tag_note("role", location, "role", earlier));
        }
        notes
    }

    /// The values that are set, and the defaults of the others.
    pub(crate) fn with_defaults(&self) -> Map<String, Value> {
        let mut values = Map::new();
        for row in table::rows() {
            if let Some(default) = keys::default_value(row) {
                values.insert(row.key.to_owned(), default);
            }
        }

        for (key, entry) in self.entries.iter().filter(|(_, entry)| entry.is_set) {
            values.insert(key.clone(), entry.value.clone());
        }
        values
    }

    /// The value of a key, or its default. `T` is the type of the key's row.
    pub(crate) fn get<T: Decode>(&self, key: &str) -> T {
        let row = keys::row(key).expect("the key is in the table");
        let entry = self.entries.get(key).filter(|entry| entry.is_set);
        let value = entry.map(|entry| entry.value.clone()).or_else(|| keys::default_value(row));

        // Each value was validated when it was inserted.
        value.and_then(|value| T::decode(value).ok()).unwrap_or_default()
    }

    /// Whether a source gives the key a value, so that its default does not apply.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.is_set)
    }

    /// The public view of the values and defaults.
    pub(crate) fn settings(&self) -> Settings {
        serde_json::from_value(self.with_defaults().into()).unwrap_or_default()
    }

    /// Where a key is set last, or an item of a list, such as `event_handlers[1]`.
    pub(crate) fn location(&self, key: &str) -> Option<&Location> {
        match key.strip_suffix(']').and_then(|key| key.split_once('[')) {
            Some((list, index)) => self.entries.get(list)?.locations.get(index.parse::<usize>().ok()?),
            None => self.entries.get(key)?.locations.last(),
        }
    }

    /// The file of [`Self::location`], unless the key has its default.
    pub(crate) fn file_of(&self, key: &str) -> Option<&Path> {
        let (name, _) = key.split_once('[').unwrap_or((key, ""));
        match self.location(key).filter(|_| self.is_set(name))? {
            Location::File(path) | Location::Position(path, ..) => Some(path),
            Location::Variable(_) | Location::Flag(_) => None,
        }
    }
}

/// Gives each entry of a list of texts its own item. Returns one location for each item of a list, or one for the value.
fn split_entries(key: &str, value: &Value, locations: &[Location]) -> (Value, Vec<Location>) {
    let Value::Array(items) = value else {
        return (value.clone(), locations.iter().take(1).cloned().collect());
    };
    let row = keys::row(key);
    let mut split: Vec<(Value, Location)> = Vec::new();
    for (item, location) in items.iter().zip(locations.iter().cycle()) {
        let entries = match (row, item) {
            (Some(row), Value::String(text)) if row.value_type == ValueType::Addresses => entries_of(text),
            (Some(row), Value::String(text)) if row.value_type == ValueType::List => row.entries(text),
            _ => {
                split.push((item.clone(), location.clone()));
                continue;
            }
        };
        split.extend(entries.into_iter().map(|entry| (entry.into(), location.clone())));
    }
    let (items, locations) = split.into_iter().unzip();
    (Value::Array(items), locations)
}

fn tag_note(key: &str, location: &Location, name: &str, earlier: &Location) -> Diagnostic {
    note(key, location, format!("overrides the tag '{}' of {earlier}", name.escape_debug()))
}

fn note(key: &str, location: &Location, text: String) -> Diagnostic {
    Diagnostic::new(Kind::Note, Some(location.clone()), key, text, "")
}

/// A value as `-check-config` shows it.
fn without_secrets(key: &str, value: &Value) -> String {
    let Some(row) = keys::row(key) else { return value.to_string() };
    match row.value_type {
        _ if row.is_secret => "(not shown)".into(),
        ValueType::Checks | ValueType::Services => without_passwords(value.clone()).to_string(),
        ValueType::Addresses => without_arguments(value).to_string(),
        ValueType::Tokens => without_hashes(value.clone()).to_string(),
        _ => value.to_string(),
    }
}

/// Hides the headers, and `USER:PASSWORD` in the URLs, of a list of checks or of services with their checks.
fn without_passwords(mut list: Value) -> Value {
    for (key, value) in list.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut).flatten() {
        match (key.as_str(), value.as_str()) {
            ("checks", _) => *value = without_passwords(value.take()),
            ("headers", _) => *value = "(not shown)".into(),
            ("http", Some(url)) => *value = without_password(url).into(),
            _ => {}
        }
    }
    list
}

/// Removes the hashes from a list of tokens.
fn without_hashes(mut list: Value) -> Value {
    for token in list.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        token.remove("sha256");
    }
    list
}

/// Hides the arguments of the commands in a join list.
fn without_arguments(list: &Value) -> Value {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(shown).collect()
}

/// One line for each setting, as in a file, without secrets.
impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (key, Entry { value, is_set, locations, .. }) in &self.entries {
            let value = without_secrets(key, value);
            let mut locations: Vec<_> = locations.iter().map(ToString::to_string).collect();
            locations.dedup();
            let note = if *is_set { "" } else { "; the default applies" };
            writeln!(f, "    {key} = {value}  ({}{note})", locations.join(", "))?;
        }
        Ok(())
    }
}
