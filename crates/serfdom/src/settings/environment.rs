//! Settings from environment variables, such as `SERF_NODE_NAME` for `node_name`.

use std::env;
use std::ffi::OsString;

use super::error::{InvalidValue, SettingsError};
use super::file::read;
use super::table::SETTINGS;
use super::values::{NO_DISCOVERY, Settings, agent_only, unknown_key};
use super::{join, removed};
use crate::text::{self, variable};

const KEY_FILE: &str = "SERF_ENCRYPT_KEY_FILE";

impl Settings {
    /// Adds settings from the environment. Unknown variables that begin with `SERF_` are ignored.
    ///
    /// # Errors
    /// A value is invalid or not UTF-8, or the key file cannot be read. Or a variable needs the agent, or
    /// is unknown and begins with `SERF_GOSSIP_`.
    pub fn env(self) -> Result<Self, SettingsError> {
        self.variables(env::vars_os())
    }

    pub(super) fn variables(
        mut self,
        all: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Self, SettingsError> {
        let mut all: Vec<_> = all.filter(|(_, value)| !value.is_empty()).collect();
        if all.iter().any(|(name, _)| name == "SERF_ENCRYPT_KEY")
            && all.iter().any(|(name, _)| name == KEY_FILE)
        {
            self.warn(KEY_FILE, "is ignored, because SERF_ENCRYPT_KEY is set");
            all.retain(|(name, _)| name != KEY_FILE);
        }

        for (name, value) in all {
            let Some(name) = name.to_str().map(text::trim).filter(|name| name.starts_with("SERF_")) else {
                continue;
            };
            self.variable(name, value.to_str()).map_err(|error| SettingsError::new(name, error))?;
        }
        Ok(self)
    }

    /// Adds one variable. `value` is `None` if it is not UTF-8, which is an error only for a known variable.
    fn variable(&mut self, name: &str, value: Option<&str>) -> Result<(), InvalidValue> {
        let is_key = |key: &str| variable_of(key) == name;
        let text_for =
            |key| value.map(|text| variable::value(key, text)).ok_or_else(|| "is not UTF-8".to_owned());

        if let Some(setting) = SETTINGS.iter().find(|setting| is_key(setting.key)) {
            let text = text_for(setting.key)?;
            if setting.key == "tags"
                && let Some(warning) = variable::tags_warning(text)
            {
                self.warn(name, warning);
            }
            if !text.is_empty() {
                self.add(setting, name, setting.parse(text)?)?;
            }
        } else if let Some(key) = join::KEYS.into_iter().find(|key| is_key(key)) {
            match text_for(key) {
                Ok("") => {}
                Ok(text) => self.add_join_or_warn(key, name, join::parse(key, text)),
                Err(reason) => self.warn(name, reason),
            }
        } else if name == KEY_FILE {
            self.key_file(text_for("encrypt_key")?)?;
        } else if name.starts_with("SERF_ENCRYPT") {
            self.warn(name, "is ignored; use SERF_ENCRYPT_KEY or SERF_ENCRYPT_KEY_FILE");
        } else if let Some(key) = name.strip_prefix("SERF_GOSSIP_") {
            self.warn(name, removed::warning(&format!("gossip.{key}")).ok_or_else(unknown_key)?);
        } else if is_key("discover") {
            self.warn(name, NO_DISCOVERY);
        } else if let Some(error) = agent_only(is_key) {
            return Err(error);
        }
        Ok(())
    }

    fn key_file(&mut self, path: &str) -> Result<(), InvalidValue> {
        let content = read(path.as_ref()).map_err(|error| format!("{path}: {error}"))?;
        let key = text::secret(&content).map_err(|error| format!("{path} {error}"))?;
        self.set("encrypt_key", key)
    }
}

pub(super) fn variable_of(key: &str) -> String {
    format!("SERF_{}", key.replace('.', "_").to_ascii_uppercase())
}
