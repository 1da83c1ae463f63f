//! The configuration of a template.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;

use super::engine::Source;
use super::{Template, TemplateError};
use crate::catalog::{InvalidSelector, is_hostname};
use crate::config::duration_text;

/// An item of `templates`, or the flags of `serf render`. An empty text means that a key is not set.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with the keys from and to")]
pub struct TemplateSettings {
    /// The name under which the HTTP API serves the result.
    pub name: String,
    /// The path of the template.
    pub from: String,
    /// The path of the file to write.
    pub to: String,
    /// The minimum number of available members, by [`Selector`](crate::catalog::Selector).
    pub needs: BTreeMap<String, usize>,
    /// The command that must accept the new file.
    pub check: String,
    /// The command to run after the file has changed.
    pub then: String,
    /// How long the members must be unchanged before the file is updated. Default: 500 ms.
    #[serde(with = "duration_text")]
    pub wait: GoDuration,
    /// The longest delay of an update while members keep changing. It is at least `wait`. Default: 5 s.
    #[serde(with = "duration_text")]
    pub wait_max: GoDuration,
    /// The time limit for each of `check` and `then`. Default: 30 s.
    #[serde(with = "duration_text")]
    pub timeout: GoDuration,
}

impl Default for TemplateSettings {
    fn default() -> Self {
        let (name, from, to, needs, check, then) = Default::default();
        let [wait, wait_max, timeout] = [500, 5_000, 30_000].map(|ms| Duration::from_millis(ms).into());
        Self { name, from, to, needs, check, then, wait, wait_max, timeout }
    }
}

impl TemplateSettings {
    /// Validates the settings and reads the template. An error in the template itself is kept in the result: see
    /// [`Template::source_error`].
    ///
    /// # Errors
    /// A setting is invalid. The text says what is wrong and what to do.
    pub fn load(self) -> Result<Template, String> {
        if self.from.is_empty() {
            return Err("'from' is missing; set the path of the template".into());
        }
        if !self.name.is_empty() && !is_hostname(&self.name) {
            return Err(format!(
                "'name' is {:?}; set a short name of letters, digits, '-' and '_'",
                self.name
            ));
        }
        if self.to.is_empty() && !(self.check.is_empty() && self.then.is_empty()) {
            return Err("'check' and 'then' need a file; set 'to'".into());
        }
        if self.writes(&self.from) {
            return Err("'to' is the template itself; set another file".into());
        }
        if self.timeout.to_std().is_zero() {
            return Err("'timeout' must be greater than 0".into());
        }
        let needs = self.needs.iter().map(|(selector, count)| Ok((selector.parse()?, *count)));
        let needs =
            needs.collect::<Result<_, InvalidSelector>>().map_err(|error| format!("'needs': {error}"))?;
        Ok(Template {
            source: Source::read(&self.from).map_err(TemplateError::Render),
            needs,
            settings: self,
        })
    }

    /// Whether `to` is this file.
    pub(crate) fn writes(&self, path: &str) -> bool {
        let resolve = |path: &str| Path::new(path).canonicalize().or_else(|_| std::path::absolute(path)).ok();
        !self.to.is_empty() && resolve(&self.to) == resolve(path)
    }
}
