//! The values of all settings, merged from files, variables and flags.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Map, Value};

use super::Location;
use super::settings::{DEFAULTS, SECRETS, check};

/// The value of a setting.
#[derive(Clone, Default)]
struct Entry {
    value: Value,
    /// Whether it differs from "not set", which an empty text and most zeros mean.
    is_set: bool,
    /// Where it is set. A list has one location for each item, an object one for each source.
    locations: Vec<Location>,
}

/// The values of all settings that the sources contain, by key.
#[derive(Clone, Default)]
pub(super) struct Values(BTreeMap<String, Entry>);

impl Values {
    /// Checks and adds a value from a later source. It replaces the earlier value if it is set. Lists and objects are
    /// merged. `locations` has one item, or one for each item of a list.
    pub(super) fn insert(&mut self, key: &str, value: &Value, locations: &[Location]) -> Result<(), String> {
        let is_set = check(key, value)?;
        let entry = self.0.entry(key.to_owned()).or_default();
        match (&mut entry.value, value.clone()) {
            (Value::Array(items), Value::Array(more)) => items.extend(more),
            (Value::Object(members), Value::Object(more)) => members.extend(more),
            (_, value) if is_set || !entry.is_set => *entry = Entry { value, is_set, locations: Vec::new() },
            _ => return Ok(()),
        }
        entry.is_set |= is_set;
        entry.locations.extend(locations.iter().cycle().take(value.as_array().map_or(1, Vec::len)).cloned());
        Ok(())
    }

    /// The values that are set, and the defaults of the others.
    pub(super) fn with_defaults(&self) -> Map<String, Value> {
        let defaults = DEFAULTS.into_iter().map(|(key, value)| (key.to_owned(), value.into()));
        let set = self.0.iter().filter(|(_, entry)| entry.is_set);
        defaults.chain(set.map(|(key, entry)| (key.clone(), entry.value.clone()))).collect()
    }

    /// Where a key is set last, or an item of a list, such as `event_handlers[1]`.
    pub(super) fn location(&self, key: &str) -> Option<&Location> {
        match key.strip_suffix(']').and_then(|key| key.split_once('[')) {
            Some((list, index)) => self.0.get(list)?.locations.get(index.parse::<usize>().ok()?),
            None => self.0.get(key)?.locations.last(),
        }
    }
}

/// One line for each setting, as in a file, without secrets.
impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (key, Entry { value, is_set, locations }) in &self.0 {
            let value = if SECRETS.contains(&key.as_str()) { "(not shown)" } else { &value.to_string() };
            let mut locations: Vec<_> = locations.iter().map(ToString::to_string).collect();
            locations.dedup();
            let note = if *is_set { "" } else { "; the default applies" };
            writeln!(f, "    {key} = {value}  ({}{note})", locations.join(", "))?;
        }
        Ok(())
    }
}
