//! The services that a client registers, from a file or a request. The rules are those of a configuration file.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;
use serfdom::text::json::{cause, without_comments};
use serfdom::text::members;
use serfdom_discovery::check::service::Origin;
use serfdom_discovery::definition::admission::check_size;
use serfdom_support::text::printable;

use crate::item::SERVICE;
use crate::position::without_position;
use crate::service::{ServiceSettings, Written};

/// A valid service, with its place in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Definition {
    /// The line in which the service begins, counted from 1.
    pub line: usize,
    /// The service.
    pub settings: ServiceSettings,
    /// The parts that are valid, but probably differ from what was meant.
    pub warnings: Vec<String>,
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

/// Reads one service, a list, or the `services` of a configuration. It checks only the keys and the forms of their values.
pub fn decode(text: &str) -> Result<Vec<Definition>, InvalidFile> {
    let text = &*without_comments(text);
    let mut lines = Lines { text, offset: 0, line: 1 };
    let mut definitions = Vec::new();
    for item in items(text)? {
        definitions.push(decode_item(item.get(), lines.of(item))?);
    }

    if definitions.is_empty() {
        return Err(InvalidFile { line: 1, reason: "the list of services is empty".to_owned() });
    }
    Ok(definitions)
}

fn decode_item(text: &str, line: usize) -> Result<Definition, InvalidFile> {
    let mut service: Value = serde_json::from_str(text).map_err(|error| invalid(&error, line))?;
    let checked = SERVICE.normalize(&mut service).and_then(|()| SERVICE.validate(&service));
    checked.map_err(|error| InvalidFile { line, reason: error.to_string() })?;

    if let Some(key) = ["service", "check"].into_iter().find(|key| service.get(key).is_some()) {
        let reason = format!(
            "'{key}' is a key of Consul; write a list '{key}s', or put the file into 'consul_config_dir'"
        );
        return Err(InvalidFile { line, reason });
    }

    let doubt = SERVICE.warning(&service);
    let settings = serde_json::from_value(service).map_err(|error| invalid(&error, line))?;
    let warnings = [members::duplicate_warning(text), doubt].into_iter().flatten().collect();
    Ok(Definition { line, settings, warnings })
}

/// The services as written.
fn items(text: &str) -> Result<Vec<&RawValue>, InvalidFile> {
    let whole: &RawValue = serde_json::from_str(text).map_err(|error| {
        let InvalidFile { line, reason } = invalid(&error, 1);
        let remedy = cause(text, &error).map(|cause| format!("; {cause}")).unwrap_or_default();
        InvalidFile { line, reason: reason + &remedy }
    })?;

    // The keys of a configuration match in any case.
    let mut lists = members::read(whole).unwrap_or_default();
    lists.retain(|member| {
        serde_json::from_str(member.key.get()).is_ok_and(|key: String| key.eq_ignore_ascii_case("services"))
    });

    let services = lists.last().map_or(whole, |member| member.value);
    if let Some(lost) = lists.iter().find(|member| member.value.get() != services.get()) {
        let line = Lines { text, offset: 0, line: 1 }.of(lost.key);
        return Err(InvalidFile { line, reason: "duplicate key 'services'; join its lists".to_owned() });
    }

    Ok(serde_json::from_str(services.get()).unwrap_or_else(|_| vec![services]))
}

/// Converts an error in a part of the text that begins in `first_line`.
fn invalid(error: &serde_json::Error, first_line: usize) -> InvalidFile {
    let reason = printable(&without_position(error));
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

/// Reads JSON with one service, a list of services, or a configuration that has the key `services`. It ignores the other
/// keys of a configuration.
///
/// ```
/// # use serfdom_config::service_file::parse;
/// assert_eq!(parse(r#"{"name": "web", "port": 80}"#)?.len(), 1);
/// assert_eq!(parse("[\n{\"name\": \"web\"}]").unwrap_err().line, 2);
/// # Ok::<(), serfdom_config::service_file::InvalidFile>(())
/// ```
///
/// # Errors
///
/// The text has no service, a service that a client cannot register, or two services with one ID.
pub fn parse(text: &str) -> Result<Vec<Definition>, InvalidFile> {
    let definitions = decode(text)?;

    let mut lines_by_id = BTreeMap::new();
    for &Definition { line, ref settings, .. } in &definitions {
        validate(settings).map_err(|reason| InvalidFile { line, reason })?;

        let id = settings.effective_id();
        if let Some(first) = lines_by_id.insert(id.to_owned(), line) {
            let reason =
                format!("the service in line {first} also has the ID '{id}'; give each its own 'id'");
            return Err(InvalidFile { line, reason });
        }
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
    let service = written.define(Origin::Client).map_err(|error| error.to_string())?;
    check_size([&service], &[]).map_err(|(_, error)| error.to_string())
}
