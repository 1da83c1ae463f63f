//! The values that are set, and how later ones replace earlier ones.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use super::error::InvalidValue;
use super::table::{SETTINGS, Setting};
use super::{join, removed};
use crate::config::Config;
use crate::text;

/// The warning for the key `discover`.
pub(super) const NO_DISCOVERY: &str =
    "is ignored, because only the agent has multicast DNS; set 'retry_join'";

/// Values for a [`Config`] from files and the environment. A later value replaces an earlier one for the same key, but
/// tags are merged. `null`, an empty duration and, outside of `gossip`, zero and empty strings leave the default.
///
/// The keys are those of the agent's configuration files that concern a node, such as `node_name`, `bind`,
/// `profile`, `tags`, `encrypt_key` or `gossip.probe_interval`; see [`Settings::keys`]. `start_join`, `retry_join`,
/// `retry_interval` and `retry_max_attempts` set [`Config::join`], and `replay_on_join` sets `replay_events`. An agent's
/// file can be used unchanged: keys that only concern the agent are ignored.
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

    /// All keys but those for joins, with their values and help texts.
    pub fn keys() -> &'static [Setting] {
        SETTINGS
    }

    /// Adds one value.
    ///
    /// # Errors
    /// The key does not exist, or the value is invalid. The settings are unchanged.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) -> Result<(), InvalidValue> {
        if let Some(key) = find_join(key) {
            return self.add_join(key, key, value.into());
        }
        if let Some(warning) = removed::warning(key) {
            self.warn("settings", warning);
            return Ok(());
        }
        let setting = find(key).ok_or_else(unknown_key)?;
        self.add(setting, setting.key, value.into())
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

    /// Validates and stores a value for one of [`join::KEYS`].
    fn add_join(&mut self, key: &'static str, place: &str, value: Value) -> Result<(), InvalidValue> {
        if !value.is_null() && value != "" {
            join::set(key, &mut Config::lan(""), &value)?;
            self.insert(key, place.to_owned(), value);
        }
        Ok(())
    }

    /// An invalid value is only a warning, because the program may make its joins itself.
    pub(super) fn add_join_or_warn(&mut self, key: &'static str, place: &str, value: Value) {
        if let Err(reason) = self.add_join(key, place, value) {
            self.warn(place, format!("is ignored: it {reason}"));
        }
    }

    /// Validates a value, and stores it as it is written in a file, unless it leaves the default.
    pub(super) fn add(
        &mut self,
        setting: &Setting,
        place: &str,
        mut value: Value,
    ) -> Result<(), InvalidValue> {
        if let Value::String(written) = &mut value {
            *written = text::setting(setting.key, written).to_owned();
        }
        if !setting.is_unset(&value) {
            let mut config = Config::lan("");
            setting.set(&mut config, &value)?;
            self.insert(setting.key, place.to_owned(), setting.get(&mut config).unwrap_or(value));
        }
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

/// The error for a key that only the agent supports, but that would change the node. None for all other keys.
pub(super) fn agent_only(is_key: impl Fn(&str) -> bool) -> Option<InvalidValue> {
    let remedies = [("interface", "set 'bind' to the address"), ("tags_file", "copy its content to 'tags'")];
    let (_, remedy) = remedies.into_iter().find(|(key, _)| is_key(key))?;
    Some(format!("only the agent supports this key; {remedy}").into())
}

/// Keys that only concern the agent. They are ignored.
#[rustfmt::skip]
pub(super) const IGNORED_KEYS: &[&str] = &[
    "log_level", "log_format", "enable_syslog", "syslog_facility", "statsite_addr", "statsd_addr",
    "rpc_addr", "rpc_auth", "MsgpackUseNewTimeFormat", "http_addr", "dns_addr", "dns_domain", "checks", "templates",
    "discover", "mdns", "event_handlers", "event_handler_patience", "event_handler_timeout", "event_handler_json",
    "leave_on_terminate", "skip_leave_on_interrupt", "services", "consul_addr", "consul_config_dir",
    "consul_datacenter",
];

pub(super) fn unknown_key() -> InvalidValue {
    InvalidValue::Other("unknown key; see Settings::keys".to_owned())
}

pub(super) fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key.eq_ignore_ascii_case(key))
}

pub(super) fn find_join(key: &str) -> Option<&'static str> {
    join::KEYS.into_iter().find(|known| known.eq_ignore_ascii_case(key))
}
