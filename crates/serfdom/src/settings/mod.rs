//! Settings from files in the agent's format and from the environment. `docs/configuration.md` describes the keys.

mod environment;
mod join;
mod removed;
mod table;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::time::Duration;
use std::{env, fmt};

use serde_json::Value;

use self::table::SETTINGS;
use crate::config::Config;
use crate::duration::GoDuration;
use crate::store::keyring::write_keyring;
use crate::text::{self, json};

pub use self::table::{InvalidValue, Setting};

/// Limit for the size of a settings file, in bytes. Real files are far smaller.
const FILE_MAX: u64 = 1 << 20;

/// The warning for the key `discover`.
const NO_DISCOVERY: &str = "is ignored, because only the agent has multicast DNS; set 'retry_join'";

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
    values: BTreeMap<&'static str, (String, Value)>,
    warnings: Vec<String>,
}

/// Why settings are invalid, and how to correct them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct SettingsError {
    /// The variable, or the key with the name of its file, if any.
    pub place: String,
    /// What is wrong with the value.
    pub reason: String,
}

impl SettingsError {
    fn new(place: impl Into<String>, reason: impl fmt::Display) -> Self {
        Self { place: place.into(), reason: reason.to_string() }
    }
}

impl Settings {
    /// Creates empty settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds settings from a JSON object.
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

    /// Adds settings from the environment. Unknown variables that begin with `SERF_` are ignored.
    ///
    /// # Errors
    /// A value is invalid or not UTF-8, or the key file cannot be read. Or a variable needs the agent, or
    /// is unknown and begins with `SERF_GOSSIP_`.
    pub fn env(self) -> Result<Self, SettingsError> {
        self.variables(env::vars_os())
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

    /// Applies the settings to their profile. The default profile is `lan`, and the default name is the host name.
    ///
    /// # Errors
    /// Two values contradict each other, or the keyring file cannot be read. Other conflicts fail the node's start.
    pub fn config(&self) -> Result<Config, SettingsError> {
        for warning in &self.warnings {
            log::warn!(target: "serf", "{warning}");
        }
        let text = |key: &str| self.get(key).and_then(Value::as_str);
        let host = || gethostname::gethostname().to_string_lossy().into_owned();
        let name = text("node_name").map_or_else(host, str::to_owned);
        let profile = table::profile(text("profile").unwrap_or("lan"), &name);
        let mut config = profile.map_err(|reason| SettingsError::new("profile", reason))?;
        self.apply(&mut config)?;
        self.keyring(&mut config)?;
        Ok(config)
    }

    /// Writes the values into a configuration, except `profile`. Reads no files.
    ///
    /// # Errors
    /// Two durations conflict, or a value does not fit. The configuration may be changed in part.
    pub fn apply(&self, config: &mut Config) -> Result<(), SettingsError> {
        for setting in SETTINGS {
            if let Some((place, value)) = self.values.get(setting.key) {
                setting.set(config, value).map_err(|reason| SettingsError::new(place, reason))?;
            }
        }
        for key in join::KEYS {
            if let Some((place, value)) = self.values.get(key) {
                join::set(key, config, value).map_err(|reason| SettingsError::new(place, reason))?;
            }
        }
        // Indirect probes use the time between the probe timeout and the end of the probe interval.
        let probe = [config.gossip.probe_timeout, config.gossip.probe_interval];
        self.compare(["probe_timeout", "probe_interval"], probe, false)?;
        let member_events = [config.quiescent_period, config.coalesce_period];
        self.compare(["quiescent_period", "coalesce_period"], member_events, true)?;
        let user_events = [config.user_quiescent_period, config.user_coalesce_period];
        self.compare(["user_quiescent_period", "user_coalesce_period"], user_events, true)
    }

    /// Checks that the first duration is shorter than the second. Zero disables a duration, so it always fits.
    fn compare(&self, keys: [&str; 2], times: [Duration; 2], may_equal: bool) -> Result<(), SettingsError> {
        if times.contains(&Duration::ZERO) || times[0] < times[1] || may_equal && times[0] == times[1] {
            return Ok(());
        }
        let ([shorter, longer], [first, second]) = (keys, times.map(GoDuration::from));
        let or_equal = if may_equal { ", or the same" } else { "" };
        let rule = format!("'gossip.{shorter}' must be shorter than 'gossip.{longer}'{or_equal}");
        let mut reason = format!("{rule}, but {first} is not shorter than {second}");
        let place = |key: &str| self.values.get(format!("gossip.{key}").as_str()).map(|(place, _)| place);
        if let Some(default) = keys.into_iter().find(|key| place(key).is_none()) {
            reason += &format!("; '{default}' has the profile's value; set both");
        }
        let place = place(shorter).or_else(|| place(longer));
        Err(SettingsError::new(place.map_or("gossip", String::as_str), reason))
    }

    /// Adds a JSON object. Errors name the `source` of the text, or a key after its `prefix`.
    fn object(mut self, source: &str, prefix: &str, text: &str) -> Result<Self, SettingsError> {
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
        if let Some(key) = find_join(key) {
            self.add_join_or_warn(key, &place, value);
            return Ok(());
        }
        if let Some(warning) = removed::warning(key) {
            self.warn(&place, warning);
            return Ok(());
        }
        let is_key = |known: &str| known.eq_ignore_ascii_case(key);
        if is_key("discover") && value.as_str().is_some_and(|name| !name.is_empty()) {
            self.warn(&place, NO_DISCOVERY);
        }
        let result = match (find(key), agent_only(is_key)) {
            (Some(setting), _) => self.add(setting, &place, value),
            (_, Some(_)) if value.is_null() || value == "" => Ok(()),
            (_, Some(error)) => Err(error),
            _ if IGNORED_KEYS.iter().copied().any(is_key) => Ok(()),
            _ => Err(unknown_key()),
        };
        result.map_err(|error| SettingsError::new(place, error))
    }

    fn warn(&mut self, place: &str, text: impl fmt::Display) {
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
    fn add_join_or_warn(&mut self, key: &'static str, place: &str, value: Value) {
        if let Err(reason) = self.add_join(key, place, value) {
            self.warn(place, format!("is ignored: it {reason}"));
        }
    }

    /// Validates a value, and stores it as it is written in a file, unless it leaves the default.
    fn add(&mut self, setting: &Setting, place: &str, mut value: Value) -> Result<(), InvalidValue> {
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

    /// Reads the keyring file, which the node itself only writes. Creates it if `keyring_create` is set.
    fn keyring(&self, config: &mut Config) -> Result<(), SettingsError> {
        let (Some(path), Some((place, _))) = (&config.keyring_file, self.values.get("keyring_file")) else {
            return Ok(());
        };
        let failed =
            |reason: &dyn fmt::Display| SettingsError::new(place, format!("{}: {reason}", path.display()));
        let create = self.get("keyring_create") == Some(&Value::Bool(true));
        let keys = &mut config.serf.gossip.keys;
        let text = match read(path) {
            Err(reason) if reason.kind() == ErrorKind::NotFound && create && !keys.is_empty() => {
                return write_keyring(path, keys).map_err(|reason| failed(&reason));
            }
            content => text::decode(&content.map_err(|reason| failed(&reason))?).text,
        };
        if !keys.is_empty() && !create {
            return Err(failed(&"conflicts with 'encrypt_key': remove one, or set 'keyring_create'"));
        }
        let texts = serde_json::from_str::<Vec<String>>(&text);
        // The message of the parser could contain a key.
        let texts = texts.map_err(|error| {
            let cause = json::cause(&text, &error).map(|cause| format!(": {cause}")).unwrap_or_default();
            failed(&format!("must be a JSON list of keys in base64{cause}"))
        })?;
        *keys =
            texts.iter().map(|text| table::key(text)).collect::<Result<_, _>>().map_err(|e| failed(&e))?;
        if keys.is_empty() { Err(failed(&"has no keys: add one, or remove 'keyring_file'")) } else { Ok(()) }
    }
}

impl Config {
    /// Reads the configuration from the environment, such as `SERF_NODE_NAME=web-1`; see [`Settings`].
    ///
    /// # Errors
    /// See [`Settings::env`] and [`Settings::config`].
    pub fn from_env() -> Result<Self, SettingsError> {
        Settings::new().env()?.config()
    }

    /// Reads the configuration from a JSON object; see [`Settings`].
    ///
    /// # Errors
    /// See [`Settings::json`] and [`Settings::config`].
    pub fn from_json(text: &str) -> Result<Self, SettingsError> {
        Settings::new().json(text)?.config()
    }

    /// Reads the configuration from a file, which can be an agent's configuration file; see [`Settings`].
    ///
    /// # Errors
    /// See [`Settings::file`] and [`Settings::config`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, SettingsError> {
        Settings::new().file(path)?.config()
    }
}

/// The error for a key that only the agent supports, but that would change the node. None for all other keys.
fn agent_only(is_key: impl Fn(&str) -> bool) -> Option<InvalidValue> {
    let remedies = [("interface", "set 'bind' to the address"), ("tags_file", "copy its content to 'tags'")];
    let (_, remedy) = remedies.into_iter().find(|(key, _)| is_key(key))?;
    Some(format!("only the agent supports this key; {remedy}").into())
}

/// Keys that only concern the agent. They are ignored.
#[rustfmt::skip]
const IGNORED_KEYS: &[&str] = &[
    "log_level", "log_format", "enable_syslog", "syslog_facility", "statsite_addr", "statsd_addr",
    "rpc_addr", "rpc_auth", "MsgpackUseNewTimeFormat", "http_addr", "dns_addr", "dns_domain", "checks", "templates",
    "discover", "mdns", "event_handlers", "event_handler_patience", "event_handler_timeout", "event_handler_json",
    "leave_on_terminate", "skip_leave_on_interrupt", "services", "consul_addr", "consul_config_dir",
    "consul_datacenter",
];

/// Reads a file up to [`FILE_MAX`], because a device or pipe may be endless.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut content)? as u64 > FILE_MAX {
        return Err(io::Error::other(format!("has more than {FILE_MAX} bytes")));
    }
    Ok(content)
}

fn unknown_key() -> InvalidValue {
    InvalidValue::Other("unknown key; see Settings::keys".to_owned())
}

fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key.eq_ignore_ascii_case(key))
}

fn find_join(key: &str) -> Option<&'static str> {
    join::KEYS.into_iter().find(|known| known.eq_ignore_ascii_case(key))
}

#[cfg(test)]
mod tests {
    use serfdom_proto::wire::checksum::Checksum;
    use serfdom_proto::wire::compress::Compression;
    use serfdom_proto::wire::encrypt::Key;

    use super::environment::variable_of;
    use super::*;
    use crate::testing::Directory;

    fn config_of(text: &str) -> Config {
        Config::from_json(text).unwrap_or_else(|reason| panic!("{text}: {reason}"))
    }

    fn error(text: &str) -> String {
        Config::from_json(text).map(drop).unwrap_err().to_string()
    }

    fn env(pairs: &[(&str, &str)]) -> Result<Config, SettingsError> {
        let pairs = pairs.iter().map(|(name, value)| (name.into(), value.into()));
        Settings::new().variables(pairs)?.config()
    }

    const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

    #[test]
    fn agent_file_configures_a_node() {
        let config = config_of(
            r#"{
            "node_name": "web-1", "bind": "127.0.0.1", "advertise": "10.0.0.1:7000", "profile": "wan", "protocol": 5,
            "tags": {"rack": "7"}, "role": "web", "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==",
            "snapshot_path": "/s", "rejoin_after_leave": true, "disable_name_resolution": true,
            "reconnect_timeout": "1h", "query_size_limit": 0, "user_event_size_limit": 900, "enable_compression": false,
            "rpc_addr": "127.0.0.1:7373", "event_handlers": ["x"], "mdns": {"interface": "eth0"}, "log_level": "debug",
            "gossip": {"label": "blue", "cidrs_allowed": ["10.0.0.0/8"], "probe_timeout": "250ms",
                       "suspicion_mult": 5, "Buddy": false}
        }"#,
        );
        assert_eq!(
            (config.gossip.name.clone(), config.bind),
            ("web-1".into(), "127.0.0.1:7946".parse().unwrap())
        );
        assert_eq!((config.advertise, config.advertise_port), ("10.0.0.1".parse().ok(), Some(7000)));
        assert_eq!(config.tags, [("rack", "7"), ("role", "web")].map(|(k, v)| (k.into(), v.into())).into());
        assert_eq!(config.gossip.keys, [Key::new(b"0123456789abcdef").unwrap()]);
        assert_eq!((config.protocol_version, config.rejoin_after_leave), (5, true));
        assert!(
            !config.enable_name_conflict_resolution && !config.gossip.compression && !config.gossip.buddy
        );
        assert_eq!(config.reconnect_timeout, Duration::from_secs(3600));
        assert_eq!((config.query_size_limit, config.user_event_size_limit), (1024, 900));
        assert_eq!((&config.gossip.label[..], config.gossip.suspicion_mult), (&b"blue"[..], 5));
        assert_eq!(config.gossip.allowed_networks.len(), 1);
        // The value of the profile.
        assert_eq!(config.gossip.probe_interval, Duration::from_secs(5));
        assert_eq!(config.gossip.probe_timeout, Duration::from_millis(250));
    }

    #[test]
    fn every_key_sets_its_own_field_from_file_and_variable() {
        let mut seen = vec![format!("{:?}", Config::lan("n"))];
        for setting in SETTINGS {
            let (json, text) = setting.sample();
            let mut file = Settings::new();
            file.set(setting.key, json).expect(setting.key);
            let variable = [(variable_of(setting.key).into(), text.into())];
            let variable = Settings::new().variables(variable.into_iter()).expect(setting.key);
            assert_eq!(file.get(setting.key), variable.get(setting.key), "{}", setting.key);
            let mut config = Config::lan("n");
            setting.set(&mut config, file.get(setting.key).expect(setting.key)).expect(setting.key);
            let shown = format!("{config:?}");
            let has_field = !matches!(setting.key, "profile" | "keyring_create");
            assert_eq!(!seen.contains(&shown), has_field, "{}", setting.key);
            seen.push(shown);
        }
    }

    /// Otherwise a profile's own values could not be written into a file.
    #[test]
    fn profile_values_are_in_range_and_consistent() {
        for profile in ["lan", "wan", "local", "fast"] {
            let mut config = table::profile(profile, "n").unwrap();
            assert_eq!(Settings::new().apply(&mut config), Ok(()));
            for setting in SETTINGS {
                if let Some(value) = setting.get(&mut config) {
                    assert_eq!(setting.set(&mut config.clone(), &value), Ok(()), "{}", setting.key);
                }
            }
        }
    }

    #[test]
    fn later_values_replace_earlier_ones_but_tags_are_merged() {
        let settings = Settings::new()
            .json(r#"{"node_name": "a", "tags": {"x": "1", "y": "1"}, "gossip": {"gossip_nodes": 5, "cidrs_allowed": ["::/0"]}}"#)
            .and_then(|s| s.json(r#"{"node_name": "b", "tags": {"y": "2"}, "profile": null, "role": ""}"#))
            .and_then(|s| s.json(r#"{"gossip": {"cidrs_allowed": ["10.0.0.0/8"]}}"#))
            .unwrap();
        let networks = |settings: &Settings| settings.config().unwrap().gossip.allowed_networks.len();
        assert_eq!(networks(&settings), 1);
        // The agent merges lists, too.
        let mut merged = settings.clone();
        merged.merge(settings.clone());
        assert_eq!(networks(&merged), 2);
        let config = settings.config().unwrap();
        assert_eq!((config.gossip.name.clone(), config.gossip.gossip_nodes), ("b".into(), 5));
        assert_eq!(config.tags, [("x", "1"), ("y", "2")].map(|(k, v)| (k.into(), v.into())).into());
    }

    #[test]
    fn variables_are_read_as_people_type_them() {
        let directory = Directory::new();
        let key = directory.write("key", &format!("\u{feff}{KEY} \r\n")).display().to_string();
        let config = env(&[
            ("SERF_TAGS", "\"role=web, rack=7\"\r"),
            ("SERF_DISABLE_COORDINATES", "True"),
            ("SERF_GOSSIP_CIDRS_ALLOWED", r#"["::/0"]"#),
            ("SERF_ENCRYPT_KEY_FILE", &key),
            ("SERF_START_JOIN", r#"["a"]"#),
            ("SERF_RETRY_JOIN", "'b c,d'"),
            ("SERF_RETRY_INTERVAL", "2s"),
            ("SERF_RETRY_MAX_ATTEMPTS", "3"),
            ("SERF_REPLAY_ON_JOIN", "yes"),
        ])
        .unwrap();
        assert_eq!(config.tags, [("rack", "7"), ("role", "web")].map(|(k, v)| (k.into(), v.into())).into());
        assert!(config.disable_coordinates && config.replay_events);
        assert_eq!((config.gossip.allowed_networks.len(), config.gossip.keys.len()), (1, 1));
        assert_eq!(config.join.start, ["a"]);
        assert_eq!(config.join.retry, ["b", "c", "d"]);
        assert_eq!((config.join.retry_interval.as_secs(), config.join.retry_max_attempts), (2, 3));
    }

    #[test]
    fn setting_without_effect_is_a_warning() {
        let variable = |name: &str| Settings::new().variables([(name.into(), "1".into())].into_iter());
        let mut set = Settings::new();
        set.set("gossip.strict_members", true).unwrap();
        for (settings, warning) in [
            (
                Settings::new().json(r#"{"gossip": {"Replay_Window": 9}}"#),
                "'gossip.replay_window' has no effect: ",
            ),
            (variable("SERF_GOSSIP_STRICT_NETWORKS"), "'gossip.strict_networks' has no effect: "),
            (Ok(set), "'gossip.strict_members' has no effect: "),
            (variable("SERF_ENCRYPT"), "SERF_ENCRYPT: is ignored; use "),
            (Settings::new().json(r#"{"discover": "a"}"#), "only the agent has multicast DNS"),
            (Settings::new().json(r#"{"retry_interval": 5}"#), "is ignored: it must be a duration, not 5"),
            (Settings::new().json("{} x"), "text after the configuration object"),
        ] {
            let settings = settings.unwrap();
            assert!(
                matches!(settings.warnings(), [only] if only.contains(warning)),
                "{:?}",
                settings.warnings()
            );
        }
    }

    #[test]
    fn node_name_defaults_to_host_name() {
        assert!(!config_of("{}").gossip.name.as_bytes().is_empty());
    }

    #[test]
    fn errors_name_the_key_and_the_remedy() {
        for (text, reason) in [
            ("{", "settings: EOF while parsing an object at line 1 column 1"),
            ("[]", "settings: must be an object: {\"node_name\": ...}"),
            (r#"{"nope": 1}"#, "nope: unknown key; see Settings::keys"),
            (r#"{"gossip": {"nope": 1}}"#, "gossip.nope: unknown key; see Settings::keys"),
            (r#"{"gossip": 1}"#, "gossip: must be an object"),
            (r#"{"profile": "slow"}"#, "profile: must be one of lan, wan, local, fast, not \"slow\""),
            (
                r#"{"bind": "web-1"}"#,
                "bind: must be an IP address such as 10.0.0.1 or 10.0.0.1:7946, not \"web-1\"",
            ),
            (
                r#"{"interface": "eth0"}"#,
                "interface: only the agent supports this key; set 'bind' to the address",
            ),
            (
                r#"{"encrypt_key": "secret"}"#,
                "encrypt_key: must be a key in base64; create one with `serf keygen`",
            ),
            (
                r#"{"encrypt_key": "c2VjcmV0"}"#,
                "encrypt_key: must be a key of 16, 24 or 32 bytes in base64, not 6",
            ),
            (
                r#"{"reconnect_timeout": 5}"#,
                "reconnect_timeout: must be a string with a duration, not a number",
            ),
            (r#"{"gossip": {"buddy": "yes"}}"#, "gossip.buddy: must be a boolean, not a string"),
            (
                r#"{"gossip": {"suspicion_mult": 4294967296}}"#,
                "gossip.suspicion_mult: must be a whole number, 1 to 1000, not 4294967296",
            ),
            (r#"{"gossip": {"reap_interval": "-1s"}}"#, "gossip.reap_interval: must be 100ms to 1h, not -1s"),
            (r#"{"tags": {"a": 1}}"#, "tags: [a] must be a string, not a number"),
            (
                r#"{"gossip": {"probe_interval": "200ms"}}"#,
                "gossip.probe_interval: 'gossip.probe_timeout' must be shorter than 'gossip.probe_interval', but 500ms \
                 is not shorter than 200ms; 'probe_timeout' has the profile's value; set both",
            ),
            (
                r#"{"gossip": {"coalesce_period": "1s", "quiescent_period": "2s"}}"#,
                "gossip.quiescent_period: 'gossip.quiescent_period' must be shorter than 'gossip.coalesce_period', or \
                 the same, but 2s is not shorter than 1s",
            ),
            (
                r#"{"gossip": {"compression": ["lzw", "x"]}}"#,
                "gossip.compression: has an unknown compression \"x\": expected one of lzw, lz4, snappy, zstd, brotli",
            ),
            (
                r#"{"gossip": {"cidrs_allowed": ["x"]}}"#,
                "gossip.cidrs_allowed: has an invalid network \"x\": expected an address and a prefix length, such as \
                 10.0.0.0/8",
            ),
        ] {
            assert_eq!(error(text), reason);
        }
        for (variable, value, reason) in [
            ("SERF_GOSSIP_NOPE", "1", "unknown key; see Settings::keys"),
            ("SERF_INTERFACE", "eth1", "only the agent supports this key; set 'bind' to the address"),
            ("SERF_GOSSIP_GOSSIP_NODES", "many", "must be 1 to 64, not \"many\""),
            ("SERF_TAGS", "web", "must be tags such as role=web,rack=7, not \"web\""),
            ("SERF_DISABLE_COORDINATES", "2", "must be true or false, not \"2\""),
        ] {
            assert_eq!(env(&[(variable, value)]).unwrap_err().to_string(), format!("{variable}: {reason}"));
        }
        // Unknown variables and empty values are not errors.
        env(&[("SERF_RPC_ADDR", "x"), ("SERF_EVENT", "member-join"), ("SERF_BIND", "")]).unwrap();
    }

    #[test]
    fn keys_are_read_from_the_keyring_file_and_never_printed() {
        let directory = Directory::new();
        let ring = directory.path().join("ring");
        let settings = |more: &str| {
            let path = ring.display();
            Settings::new().json(&format!("{{\"keyring_file\": \"{path}\" {more}}}")).unwrap()
        };
        let failed = |more: &str| settings(more).config().map(drop).unwrap_err().to_string();
        assert!(failed("").ends_with("No such file or directory (os error 2)"), "{}", failed(""));
        // With `keyring_create`, the file is created from the key, but only if it does not exist.
        let create = format!(r#", "encrypt_key": "{KEY}", "keyring_create": true"#);
        assert_eq!(settings(&create).config().unwrap().gossip.keys.len(), 1);
        assert!(!format!("{:?}", settings(&create)).contains(KEY));
        directory.write("ring", &format!(r#"["{KEY}", "MDEyMzQ1Njc4OWFiY2RlZmdoaWprbG1u"]"#));
        assert_eq!(settings(&create).config().unwrap().gossip.keys.len(), 2);
        assert_eq!(settings("").config().unwrap().gossip.keys.len(), 2);
        let both = format!(r#", "encrypt_key": "{KEY}""#);
        assert!(failed(&both).ends_with("conflicts with 'encrypt_key': remove one, or set 'keyring_create'"));
        directory.write("ring", "[]");
        assert!(failed("").ends_with("has no keys: add one, or remove 'keyring_file'"));
        directory.write("ring", r#"["secret"]"#);
        assert!(failed("").ends_with("must be a key in base64; create one with `serf keygen`"));
    }

    #[test]
    fn errors_name_the_file() {
        let directory = Directory::new();
        let path = directory.write("node.json", r#"{"bind": 5}"#);
        let error = Config::from_file(&path).map(drop).unwrap_err();
        assert_eq!(error.place, format!("{}: bind", path.display()));
        let error = Config::from_file(directory.path().join("gone")).map(drop).unwrap_err().to_string();
        assert!(error.contains("gone: No such file"), "{error}");
        let path = directory.write("large", &" ".repeat(FILE_MAX as usize + 1));
        let error = Config::from_file(path).map(drop).unwrap_err().to_string();
        assert!(error.contains("more than 1048576 bytes"), "{error}");
    }

    /// HashiCorp's agent accepts such values, so files may contain them.
    #[test]
    fn keys_outside_of_gossip_follow_hashicorps_agent() {
        let config = config_of(
            r#"{"reconnect_timeout": "-5s", "tombstone_timeout": "0s", "protocol": -1,
            "query_size_limit": 99.9, "query_response_size_limit": -1}"#,
        );
        assert_eq!((config.reconnect_timeout, config.protocol_version), (Duration::ZERO, 4));
        assert_eq!(config.tombstone_timeout, Duration::from_secs(24 * 3600));
        assert_eq!((config.query_size_limit, config.query_response_size_limit), (99, 0));
    }

    #[test]
    fn available_codecs_depend_on_build_features() {
        for algorithm in Compression::ALL {
            let result =
                Settings::new().json(&format!(r#"{{"gossip": {{"compression": ["{algorithm}"]}}}}"#));
            if algorithm.is_built() {
                assert_eq!(result.unwrap().config().unwrap().gossip.algorithms, [algorithm]);
            } else {
                let reason = format!(
                    "has an unavailable compression \"{algorithm}\": this build lacks the feature '{algorithm}'"
                );
                assert_eq!(result.unwrap_err().reason, reason);
            }
        }
        let built: Vec<_> = Checksum::ALL.into_iter().filter(|checksum| checksum.is_built()).collect();
        let names: Vec<_> = built.iter().map(ToString::to_string).collect();
        assert_eq!(env(&[("SERF_GOSSIP_CHECKSUMS", &names.join(","))]).unwrap().gossip.checksums, built);
    }
}
