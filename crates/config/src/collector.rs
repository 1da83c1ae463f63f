//! Collects the values of all sources, and the errors and warnings about them.

use std::fmt::Display;

use serde_json::Value;

use crate::diagnostic::{Diagnostic, Fault, Kind, Location};
use crate::validate::ValueError;
use crate::values::Values;
use crate::{keys, normalize};

/// The values and diagnostics so far. An error does not end the work, so that one run finds all errors.
#[derive(Default)]
pub(crate) struct Collector {
    values: Values,
    diagnostics: Vec<Diagnostic>,
}

impl Collector {
    pub(crate) fn values(&self) -> &Values {
        &self.values
    }

    /// All diagnostics, in the order in which they were reported.
    pub(crate) fn into_diagnostics(self) -> Vec<Diagnostic> {
        self.diagnostics
    }

    /// Whether all files could be read. Otherwise, the rest may have the values that are missing.
    pub(crate) fn is_complete(&self) -> bool {
        !self.diagnostics.iter().any(Diagnostic::is_file_error)
    }

    /// Adds a normalized value; see [`Values::insert`]. Warns of its doubtful parts.
    pub(crate) fn insert(
        &mut self,
        key: &str,
        value: &Value,
        locations: &[Location],
    ) -> Result<(), ValueError> {
        self.values.insert(key, value, locations)?;

        if let Some(text) = normalize::warning(key, value)
            && let Some(location) = locations.first()
        {
            self.report_at(Kind::Warning, location, key, text);
        }

        if let (Some(shape), Value::Array(items)) = (keys::shape(key), value) {
            for (item, location) in items.iter().zip(locations.iter().cycle()) {
                if let Some(text) = shape.warning(item) {
                    self.report_at(Kind::Warning, location, key, text);
                }
            }
        }
        Ok(())
    }

    /// Returns a valid value, or reports the error.
    pub(crate) fn ok_or_report<T>(
        &mut self,
        kind: Kind,
        key: &str,
        result: Result<T, impl Display>,
        remedy: &str,
    ) -> Option<T> {
        result.inspect_err(|error| self.report(kind, key, error, remedy)).ok()
    }

    pub(crate) fn warn(&mut self, key: &str, text: impl Display) {
        self.report(Kind::Warning, key, text, "");
    }

    /// Reports an invalid value.
    pub(crate) fn reject(&mut self, key: &str, text: impl Display, remedy: &str) {
        self.report(Kind::Value, key, text, remedy);
    }

    /// Adds a diagnostic about a key, with the location where it was set last.
    pub(crate) fn report(&mut self, kind: Kind, key: &str, text: impl Display, remedy: &str) {
        let location = self.values.location(key).cloned();
        self.diagnostics.push(Diagnostic::new(kind, location, key, text, remedy));
    }

    /// Like [`Self::report`], for an error that a reload skips.
    pub(crate) fn report_fault(
        &mut self,
        fault: Fault,
        kind: Kind,
        key: &str,
        text: impl Display,
        remedy: &str,
    ) {
        let location = self.values.location(key).cloned();
        let diagnostic = Diagnostic::new(kind, location, key, text, remedy);
        self.diagnostics.push(Diagnostic { fault: Some(fault), ..diagnostic });
    }

    /// Adds a diagnostic about a value that is being read. Its key may have been set at another location.
    pub(crate) fn report_at(&mut self, kind: Kind, location: &Location, key: &str, text: impl Display) {
        self.diagnostics.push(Diagnostic::new(kind, Some(location.clone()), key, text, ""));
    }

    pub(crate) fn push(&mut self, diagnostic: Diagnostic) {
        self.diagnostics.push(diagnostic);
    }

    /// Adds a diagnostic about a file or a variable that concerns no single key.
    pub(crate) fn report_source(
        &mut self,
        kind: Kind,
        location: &Location,
        text: impl Display,
        remedy: &str,
    ) {
        self.diagnostics.push(Diagnostic::new(kind, Some(location.clone()), "", text, remedy));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Collector;
    use crate::diagnostic::{Kind, Location};

    #[test]
    fn diagnostic_has_the_location_where_its_key_was_set_last() {
        let mut collector = Collector::default();
        collector.insert("bind", &json!("a"), &[Location::Flag("first")]).expect("valid");
        collector.insert("bind", &json!("b"), &[Location::Flag("second")]).expect("valid");

        collector.reject("bind", "wrong", "correct it");
        collector.warn("advertise", "doubtful");

        let lines: Vec<_> = collector.into_diagnostics().iter().map(ToString::to_string).collect();
        assert_eq!(lines, ["-second: wrong; correct it", "warning: 'advertise': doubtful"]);
    }

    #[test]
    fn only_an_error_in_a_file_leaves_the_values_incomplete() {
        let mut collector = Collector::default();
        collector.reject("bind", "wrong", "");
        assert!(collector.is_complete());

        collector.report_source(Kind::Read, &Location::File(std::path::Path::new("a").into()), "missing", "");
        assert!(!collector.is_complete());
    }
}
