//! Files with services for a client to register.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serfdom::text::json::cause;

use crate::checks::service::Origin;
use crate::config::ServiceSettings;
use crate::config::service::admission::check_size;
use crate::config::service::{Definition as Validated, Written};
use crate::support::text::printable;

/// A valid service, with its place in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Definition {
    /// The line in which the service begins, counted from 1.
    pub line: usize,
    /// The service.
    pub settings: ServiceSettings,
}

/// What is wrong with a file of services.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{line}: {reason}")]
#[non_exhaustive]
pub struct InvalidFile {
    /// The line, counted from 1.
    pub line: usize,
    /// The mistake and its remedy.
    pub reason: String,
}

/// Reads JSON with one service, a list of services, or a configuration that has the key `services`. It ignores the other
/// keys of a configuration.
///
/// ```
/// use serfdom_agent::remote::services::parse;
///
/// assert_eq!(parse(r#"{"name": "web", "port": 80}"#)?.len(), 1);
/// assert_eq!(parse("[\n{\"name\": \"web\"}]").unwrap_err().line, 2);
/// # Ok::<(), serfdom_agent::remote::services::InvalidFile>(())
/// ```
///
/// # Errors
///
/// The text has no service, a service that a client cannot register, or two services with one ID.
pub fn parse(text: &str) -> Result<Vec<Definition>, InvalidFile> {
    let mut lines = Lines { text, offset: 0, line: 1 };
    let mut definitions = Vec::new();
    let mut lines_by_id = BTreeMap::new();

    for item in items(text)? {
        let line = lines.of(item);
        let settings: ServiceSettings =
            serde_json::from_str(item.get()).map_err(|error| invalid(&error, line))?;
        validate(&settings).map_err(|reason| InvalidFile { line, reason })?;

        let id = settings.effective_id();
        if let Some(first) = lines_by_id.insert(id.to_owned(), line) {
            let reason =
                format!("the service in line {first} also has the ID '{id}'; give each its own 'id'");
            return Err(InvalidFile { line, reason });
        }
        definitions.push(Definition { line, settings });
    }

    if definitions.is_empty() {
        return Err(InvalidFile { line: 1, reason: "the list of services is empty".to_owned() });
    }
    Ok(definitions)
}

/// Checks a service as the agent does at a registration. The agent's other services can still leave no room for it.
///
/// # Errors
///
/// A client cannot register the service. The text has the mistake and its remedy.
pub fn validate(settings: &ServiceSettings) -> Result<(), String> {
    let written = Written::Native(settings.clone());
    let service = Validated::new(written, Origin::Client).map_err(|error| error.to_string())?;
    check_size([&service], &[]).map_err(|(_, error)| error.to_string())
}

/// The services as written.
fn items(text: &str) -> Result<Vec<&RawValue>, InvalidFile> {
    let whole: &RawValue = serde_json::from_str(text).map_err(|error| {
        let InvalidFile { line, reason } = invalid(&error, 1);
        let remedy = cause(text, &error).map(|cause| format!("; {cause}")).unwrap_or_default();
        InvalidFile { line, reason: reason + &remedy }
    })?;

    // The keys of a configuration match in any case.
    let keys: BTreeMap<String, &RawValue> = serde_json::from_str(whole.get()).unwrap_or_default();
    let services = keys.into_iter().find(|(key, _)| key.eq_ignore_ascii_case("services"));
    let services = services.map_or(whole, |(_, value)| value);

    Ok(serde_json::from_str(services.get()).unwrap_or_else(|_| vec![services]))
}

/// Converts an error in a part of the text that begins in `first_line`.
fn invalid(error: &serde_json::Error, first_line: usize) -> InvalidFile {
    let position = format!(" at line {} column {}", error.line(), error.column());
    let reason = printable(error.to_string().trim_end_matches(&position));
    InvalidFile { line: first_line + error.line().saturating_sub(1), reason }
}

/// Counts the lines up to each part of a text. The parts must come in their order.
struct Lines<'a> {
    text: &'a str,
    offset: usize,
    line: usize,
}

impl Lines<'_> {
    fn of(&mut self, part: &RawValue) -> usize {
        // Raw values borrow from the text, so the difference of the addresses is the offset.
        let offset = part.get().as_ptr().addr() - self.text.as_ptr().addr();
        self.line += self.text[self.offset..offset].matches('\n').count();
        self.offset = offset;
        self.line
    }
}
