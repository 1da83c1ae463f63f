//! One of Consul's files, in HCL or JSON: its services, checks and other keys, with their places.

use std::path::Path;
use std::sync::Arc;

use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};
use serfdom::text::json::cause;
use serfdom::text::members;

use super::hcl;
use crate::diagnostic::Location;
use crate::position::{Cursor, location_of, without_position};

/// The definitions are in Consul's order: those of `services` precede that of `service`, and likewise for checks.
#[derive(Default)]
pub(super) struct Document {
    pub(super) services: Vec<(Location, Value)>,
    pub(super) checks: Vec<(Location, Value)>,
    pub(super) settings: Vec<Entry>,
    pub(super) warnings: Vec<(Location, String)>,
}

/// A file with invalid syntax.
pub(super) struct Malformed {
    pub(super) location: Location,
    pub(super) text: String,
    pub(super) remedy: String,
}

/// A key of the top level, with its value or the elements of its list.
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) location: Location,
    pub(crate) values: Vec<(Location, Value)>,
}

impl Document {
    /// The text is JSON if the name ends in `.json`, or if it begins with a brace.
    pub(super) fn parse(path: &Path, text: &str) -> Result<Self, Malformed> {
        let mut document = Self::default();
        let is_json = has_suffix(path, ".json") || text.trim_start().starts_with('{');
        let path: Arc<Path> = path.into();

        if text.trim().is_empty() {
            document.warnings.push((
                Location::File(path),
                "the file is empty; any services that it had are missing".to_owned(),
            ));
            return Ok(document);
        }

        let mut entries = if is_json {
            json_entries(&path, text, &mut document.warnings)?
        } else {
            hcl_entries(&path, text)?
        };
        entries
            .sort_by_key(|entry| ["service", "check"].iter().any(|key| entry.key.eq_ignore_ascii_case(key)));

        for entry in entries {
            match entry.key.to_ascii_lowercase().as_str() {
                "service" | "services" => document.services.extend(entry.values),
                "check" | "checks" => document.checks.extend(entry.values),
                _ => document.settings.push(entry),
            }
        }
        Ok(document)
    }
}

pub(super) fn has_suffix(path: &Path, suffix: &str) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(suffix.as_bytes())
}

fn hcl_entries(path: &Arc<Path>, text: &str) -> Result<Vec<Entry>, Malformed> {
    let mut cursor = Cursor::START;
    let mut locate = |offset| cursor.locate_offset(path, text, offset);

    let items = hcl::parse(text).map_err(|error| Malformed {
        location: locate(error.offset),
        text: error.problem.to_string(),
        remedy: String::new(),
    })?;

    let mut entries = Vec::new();
    for item in items {
        let location = locate(item.offset);
        let values = item.values.into_iter().map(|(offset, value)| (locate(offset), value)).collect();
        entries.push(Entry { key: item.key, location, values });
    }
    Ok(entries)
}

fn json_entries(
    path: &Arc<Path>,
    text: &str,
    warnings: &mut Vec<(Location, String)>,
) -> Result<Vec<Entry>, Malformed> {
    let mut input = Deserializer::from_str(text);
    let members = members::read(&mut input).and_then(|members| input.end().map(|()| members));
    let members = members.map_err(|error| Malformed {
        location: location_of(&error, path),
        text: without_position(&error),
        remedy: cause(text, &error).unwrap_or_default().to_owned(),
    })?;

    let mut cursor = Cursor::START;
    let mut entries = Vec::new();
    for member in members {
        let key = serde_json::from_str(member.key.get()).unwrap_or_default();
        let mut entry = Entry { key, location: cursor.locate(path, text, member.key), values: Vec::new() };

        let parts: Vec<&RawValue> = match serde_json::from_str::<Option<_>>(member.value.get()) {
            Ok(list) => list.unwrap_or_default(),
            Err(_) => vec![member.value],
        };
        for part in parts {
            let location = cursor.locate(path, text, part);
            let value = serde_json::from_str(part.get()).map_err(|error| Malformed {
                location: location.clone(),
                text: without_position(&error),
                remedy: String::new(),
            })?;

            warnings.extend(members::duplicate_warning(part.get()).map(|text| (location.clone(), text)));
            entry.values.push((location, value));
        }
        entries.push(entry);
    }
    Ok(entries)
}
