//! Settings from environment variables, such as `SERF_NODE_NAME` for `node_name`.

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use serde_json::Value;
use serfdom_proto::serf::is_site_name;

use super::error::{SettingsError, ValueError, VariableError};
use super::field::Field;
use super::file::read;
use super::reader::{self, Content};
use super::removed;
use super::row::{Effect, Row};
use super::table::{self, Variable};
use super::value_type::ValueType;
use super::values::Settings;
use crate::text::{self, variable};

impl Row {
    /// Why a variable with this text is ignored, and no error. Release 0.1.0 did not read `SERF_SITE` and `SERF_ZONE`, so a
    /// machine may have them for another purpose.
    pub fn reason_to_ignore(&self, text: &str) -> Option<&'static str> {
        let is_invalid = matches!(self.key, "site" | "zone") && !is_site_name(text);
        is_invalid.then_some("a name must have 1 to 63 lower-case letters, digits, and inner '-' or '_'")
    }
}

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
        for row in table::rows().filter(|row| row.is_secret) {
            let direct = format!("SERF_{}", row.variable_name());
            let file = format!("{direct}_FILE");
            let is_set = |wanted: &str| all.iter().any(|(name, _)| name == wanted);
            if is_set(&direct) && is_set(&file) {
                self.ignore(&file, &format!("{direct} is set"));
                all.retain(|(name, _)| name != file.as_str());
            }
        }

        for (name, value) in all {
            let Some(name) = name.to_str().map(text::trim).filter(|name| name.starts_with("SERF_")) else {
                continue;
            };
            self.variable(name, &value).map_err(|error| SettingsError::new(name, error))?;
        }
        Ok(self)
    }

    fn variable(&mut self, name: &str, value: &OsStr) -> Result<(), ValueError> {
        let Some(variable @ Variable { row, .. }) = table::variable(name) else {
            return self.unknown_variable(name);
        };

        match (row.effect, reader::variable(variable, value)) {
            (Effect::Warning(reason), _) => self.ignore(name, reason),
            (Effect::Error(remedy), _) => return Err(ValueError::AgentOnly { remedy }),
            (_, Content::Blank) => {}
            (_, Content::Foreign(reason)) => self.ignore(name, reason),
            (_, Content::Path(path)) => self.add(row, row.key, read_secret(path)?)?,
            (Effect::Field(field), Content::Text(text)) => self.field_variable(row, field, name, text)?,
            (Effect::Field(_), Content::NotUtf8) => return Err(ValueError::NotUtf8),
            (Effect::Shared(_), Content::Text(text)) => self.add_or_warn(row, name, join_value(row, text)),
            (Effect::Shared(_), Content::NotUtf8) => self.warn_of_invalid(row, name, &ValueError::NotUtf8),
        }
        Ok(())
    }

    fn field_variable(&mut self, row: &Row, field: Field, name: &str, text: &str) -> Result<(), ValueError> {
        if row.value_type == ValueType::Tags
            && let Some(warning) = variable::tags_warning(text)
        {
            self.warn(name, warning);
        }

        let value = row.parse_variable(text).map_err(|error| match error {
            VariableError::Type => ValueError::unexpected_text(field.values(), text),
            VariableError::Tag(_) => ValueError::unexpected_text("tags such as role=web,rack=7", text),
            VariableError::Json(_) => ValueError::Variable(error),
        })?;
        self.add(row, name, value)
    }

    fn unknown_variable(&mut self, name: &str) -> Result<(), ValueError> {
        if name.starts_with("SERF_ENCRYPT") {
            self.warn(name, "is ignored; use SERF_ENCRYPT_KEY or SERF_ENCRYPT_KEY_FILE");
        } else if let Some(key) = name.strip_prefix("SERF_GOSSIP_") {
            self.warn(name, removed::warning(&format!("gossip.{key}")).ok_or(ValueError::UnknownKey)?);
        } else if let Some(meant) = name.strip_prefix("SERF_").and_then(similar_variable) {
            self.warn(name, format!("is not a known variable; did you mean SERF_{meant}?"));
        }
        Ok(())
    }
}

/// Finds the setting behind a typo. Other unknown variables are normal, because commands, event handlers and
/// Kubernetes use the same prefix.
fn similar_variable(name: &str) -> Option<String> {
    let rows = table::rows().filter(|row| matches!(row.effect, Effect::Field(_) | Effect::Shared(_)));
    let names: Vec<_> = rows.map(Row::variable_name).collect();
    text::nearest(name, names.iter().map(String::as_str)).map(str::to_owned)
}

/// Converts the text of a variable for joins. An invalid one stays a text, so that the warning shows it.
fn join_value(row: &Row, text: &str) -> Value {
    let value = match row.value_type {
        ValueType::Number | ValueType::Duration => serde_json::from_str(text).ok(),
        _ => row.parse_variable(text).ok(),
    };
    value.unwrap_or_else(|| text.into())
}

fn read_secret(file: &Path) -> Result<Value, ValueError> {
    let path = || file.display().to_string();
    let content = read(file).map_err(|source| ValueError::UnreadableFile { path: path(), source })?;
    Ok(text::secret(&content).map_err(|source| ValueError::NoSecret { path: path(), source })?.into())
}
