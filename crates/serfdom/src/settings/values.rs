//! The values that are set, and how later ones replace earlier ones.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use super::error::{InvalidValue, ValueError};
use super::row::{Effect, Row};
use super::setting::{SETTINGS, Setting};
use super::value_type::ValueType;
use super::{removed, table};
use crate::config::Config;

/// Values for a [`Config`] from files and the environment. A later value replaces an earlier one for the same key, but
/// tags are merged. `null`, an empty duration and, outside of `gossip`, zero and empty strings leave the default.
///
/// Needs the feature `config`.
///
/// The keys are those of the agent's configuration files that concern a node, such as `node_name`, `bind`,
/// `profile`, `tags`, `encrypt_key` or `gossip.probe_interval`; see [`Settings::keys`]. `start_join`, `retry_join`,
/// `retry_interval` and `retry_max_attempts` set [`Config::join`], and `replay_on_join` sets `replay_events`. An agent's
/// file can be used unchanged: keys that only concern the agent cause a [warning](Settings::warnings).
///
/// With a file from `serf invite`, the node enforces roles, and keeps its keyring in `data_dir`. That needs the feature
/// `trust`. Without it, `identity` and `trust_audit` are errors.
///
/// The variable for a key has the prefix `SERF_`, capital letters, and an underscore for the dot:
/// `SERF_NODE_NAME`, `SERF_GOSSIP_PROBE_INTERVAL`. Tags have the form `SERF_TAGS=role=web,rack=7`, and lists
/// are separated by commas, too. Durations have the form `300ms` or `1h30m`. Booleans are `true` or `false`, in any
/// case. `SERF_ENCRYPT_KEY_FILE` names a file with the key. Spaces and quotes around a value are ignored.
///
/// ```
/// # use serfdom::Settings;
/// let text = r#"{"node_name": "web-1", "tags": {"role": "web"}, "gossip": {"probe_interval": "2s"}}"#;
/// let config = Settings::new().json(text)?.env()?.config()?;
/// # Ok::<(), serfdom::SettingsError>(())
/// ```
#[derive(derive_more::Debug, Clone, Default, PartialEq)]
#[debug("Settings({:?})", values.keys())]
pub struct Settings {
    /// Values by key, each with the place where it was set, for error messages. `Debug` omits them: they may be keys.
    pub(super) values: BTreeMap<&'static str, (String, Value)>,
    warnings: Vec<String>,
}

impl Settings {
    /// Creates empty settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// What is doubtful in the sources, or has no effect. Each text begins with its place. [`Settings::config`] logs them.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The warning for a key that is accepted but has no effect. `None` for all other keys.
    #[doc(hidden)]
    pub fn removed_key_warning(key: &str) -> Option<String> {
        removed::warning(key)
    }

    /// The keys with their values and help texts, except those for joins, local picks and remote maintenance.
    pub fn keys() -> &'static [Setting] {
        &SETTINGS
    }

    /// Adds one value.
    ///
    /// # Errors
    /// The key does not exist, or the value is invalid. The settings are unchanged.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) -> Result<(), InvalidValue> {
        if let Some(warning) = removed::warning(key) {
            self.warn("settings", warning);
            return Ok(());
        }

        let result = match table::find(key) {
            Some(row) => self.add(row, row.key, value.into()),
            None => Err(ValueError::UnknownKey),
        };
        result.map_err(ValueError::into_public)
    }

    /// The value of a key, if it is set.
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.values.get(key).map(|(_, value)| value)
    }

    /// Adds the values of a later source by the rules of the agent: lists are merged, too.
    pub fn merge(&mut self, later: Self) {
        self.warnings.extend(later.warnings);
        for (key, (place, mut value)) in later.values {
            if let (Some(Value::Array(old)), Value::Array(new)) = (self.get(key), &mut value) {
                new.splice(0..0, old.iter().cloned());
            }
            self.insert(key, place, value);
        }
    }

    pub(super) fn warn(&mut self, place: &str, text: impl fmt::Display) {
        self.warnings.push(format!("{place}: {text}"));
    }

    /// Warns of a value that has no effect.
    pub(super) fn ignore(&mut self, place: &str, reason: &str) {
        self.warn(place, format!("is ignored, because {reason}"));
    }

    /// Adds a value for an [`Effect::Shared`], or warns that it is invalid.
    pub(super) fn add_or_warn(&mut self, row: &Row, place: &str, value: Value) {
        if let Err(reason) = self.add(row, place, value) {
            self.warn_of_invalid(row, place, &reason);
        }
    }

    pub(super) fn warn_of_invalid(&mut self, row: &Row, place: &str, reason: &ValueError) {
        // A typo must not open what the operator meant to close.
        if row.key == "disable_remote_maintenance" {
            self.insert(row.key, place.to_owned(), true.into());
            self.warn(place, format!("is taken as true: it {reason}"));
        } else {
            self.warn(place, format!("is ignored: it {reason}"));
        }
    }

    /// Validates a value, and stores it as it is written in a file, unless it leaves the default.
    pub(super) fn add(&mut self, row: &Row, place: &str, mut value: Value) -> Result<(), ValueError> {
        let mut config = Config::lan("");
        match &mut value {
            Value::String(written) => *written = row.text(written).to_owned(),
            Value::Array(items)
                if row.value_type == ValueType::List && items.iter().all(Value::is_string) =>
            {
                let entries = items.iter().filter_map(Value::as_str).flat_map(|item| row.entries(item));
                *items = entries.map(Value::from).collect();
            }
            _ => {}
        }

        match row.effect {
            Effect::Field(field) => {
                if field.is_unset(&value, row.rules()) {
                    return Ok(());
                }
                row.apply(&mut config, &value)?;
                if config.trust_audit && !cfg!(feature = "trust") {
                    return Err(ValueError::NeedsTrust);
                }
                value = field.get(&mut config).unwrap_or(value);
            }
            Effect::Shared(_) if value.is_null() || value == "" => return Ok(()),
            Effect::Shared(_) => row.apply(&mut config, &value)?,
            Effect::Warning(_) | Effect::Error(_) => return Err(ValueError::UnknownKey),
        }

        self.insert(row.key, place.to_owned(), value);
        Ok(())
    }

    fn insert(&mut self, key: &'static str, place: String, mut value: Value) {
        let earlier = self.values.remove(key);
        if let (Some((_, Value::Object(mut tags))), Value::Object(later)) = (earlier, &mut value) {
            tags.append(later);
            value = tags.into();
        }
        self.values.insert(key, (place, value));
    }
}
