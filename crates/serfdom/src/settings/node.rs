//! The configuration of a node from its settings.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::error::{SettingsError, after_colon};
use super::file::read;
use super::values::Settings;
use super::{invitation, parse, table};
use crate::config::Config;
use crate::duration::GoDuration;
use crate::store::keyring::write_keyring;
use crate::store::state::create_directory;
use crate::text::{self, json};

impl Settings {
    /// Applies the settings to their profile. The default profile is `lan`, and the default name is the host name.
    ///
    /// # Errors
    /// Two values contradict each other, or the keyring file cannot be read or created. Other conflicts fail the
    /// node's start.
    pub fn config(&self) -> Result<Config, SettingsError> {
        for warning in self.warnings() {
            log::warn!(target: "serf", "{warning}");
        }
        let text = |key: &str| self.get(key).and_then(Value::as_str);
        let host = || gethostname::gethostname().to_string_lossy().into_owned();
        let name = text("node_name").map_or_else(host, str::to_owned);
        let profile = parse::profile(text("profile").unwrap_or("lan"), &name);
        let mut config = profile.map_err(|reason| SettingsError::new("profile", reason))?;
        self.apply(&mut config)?;
        self.keyring(&mut config)?;
        invitation::log_warnings(&config);
        Ok(config)
    }

    /// Writes the values into a configuration, except `profile`. Reads no files.
    ///
    /// # Errors
    /// Two durations conflict, or a value does not fit. The configuration may be changed in part.
    pub fn apply(&self, config: &mut Config) -> Result<(), SettingsError> {
        for row in table::rows() {
            if let Some((place, value)) = self.values.get(row.key) {
                row.apply(config, value).map_err(|reason| SettingsError::new(place, reason))?;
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

    /// Creates a keyring file with the keys of a configuration. The data directory comes first, as it may hold the file.
    ///
    /// # Errors
    /// One of them cannot be written.
    #[doc(hidden)]
    pub fn create_keyring(path: &Path, config: &Config) -> io::Result<()> {
        if let Some(directory) = &config.data_dir {
            create_directory(directory)?;
        }
        write_keyring(path, &config.gossip.keys)
    }

    /// Reads the keyring file, which the node itself only writes. Creates it for `keyring_create`, or for an invitation.
    fn keyring(&self, config: &mut Config) -> Result<(), SettingsError> {
        let mut create = self.get("keyring_create") == Some(&Value::Bool(true));
        let text_of = |key: &str| self.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        if let Some(path) = Self::invitation_keyring(text_of) {
            config.keyring_file = Some(path);
            create = true;
        }

        let source = self.values.get("keyring_file").or_else(|| self.values.get("data_dir"));
        let (Some(path), Some((place, _))) = (&config.keyring_file, source) else {
            if create {
                log::warn!(target: "serf", "keyring_create: has no effect without 'keyring_file'");
            }
            return Ok(());
        };
        let failed =
            |reason: &dyn fmt::Display| SettingsError::new(place, format!("{}: {reason}", path.display()));
        let keys = &mut config.serf.gossip.keys;
        let text = match read(path) {
            Err(reason) if reason.kind() == ErrorKind::NotFound && create && !keys.is_empty() => {
                return Self::create_keyring(path, config).map_err(|reason| failed(&reason));
            }
            content => text::decode(&content.map_err(|reason| failed(&reason))?).text,
        };
        if !keys.is_empty() && !create {
            return Err(failed(&"conflicts with 'encrypt_key': remove one, or set 'keyring_create'"));
        }
        let texts = serde_json::from_str::<Vec<String>>(&text);
        // The message of the parser could contain a key.
        let texts = texts.map_err(|error| {
            let cause = after_colon(json::cause(&text, &error));
            failed(&format!("must be a JSON list of keys in base64{cause}"))
        })?;
        *keys =
            texts.iter().map(|text| parse::key(text)).collect::<Result<_, _>>().map_err(|e| failed(&e))?;
        if keys.is_empty() { Err(failed(&"has no keys: add one, or remove 'keyring_file'")) } else { Ok(()) }
    }
}

impl Config {
    /// Reads the configuration from the environment, such as `SERF_NODE_NAME=web-1`; see [`Settings`].
    ///
    /// Needs the feature `config`.
    ///
    /// # Errors
    /// See [`Settings::env`] and [`Settings::config`].
    pub fn from_env() -> Result<Self, SettingsError> {
        Settings::new().env()?.config()
    }

    /// Reads the configuration from a JSON object; see [`Settings`].
    ///
    /// Needs the feature `config`.
    ///
    /// # Errors
    /// See [`Settings::json`] and [`Settings::config`].
    pub fn from_json(text: &str) -> Result<Self, SettingsError> {
        Settings::new().json(text)?.config()
    }

    /// Reads the configuration from a file, which can be an agent's configuration file; see [`Settings`].
    ///
    /// Needs the feature `config`.
    ///
    /// # Errors
    /// See [`Settings::file`] and [`Settings::config`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, SettingsError> {
        Settings::new().file(path)?.config()
    }
}
