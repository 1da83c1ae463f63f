//! JSON in the layout of Python's `json` module.

use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Error, ErrorKind, Value};
use serde_json::Value as Json;
use serfdom::text::trim;

use super::collections::{is_list, items, pairs};
use super::invalid;

pub(super) fn to_json(value: &Value, options: Kwargs) -> Result<Value, Error> {
    format(value, &options, None, false)
}

pub(super) fn to_nice_json(value: &Value, indent: Option<u8>, options: Kwargs) -> Result<Value, Error> {
    format(value, &options, Some(indent.unwrap_or(4)), true)
}

pub(super) fn from_json(text: String) -> Result<Value, Error> {
    let json = serde_json::from_str(trim(&text)).map_err(|error| invalid(format!("from_json: {error}")))?;
    Ok(to_value(json))
}

fn format(value: &Value, options: &Kwargs, indent: Option<u8>, sorts_keys: bool) -> Result<Value, Error> {
    let indent = options.get::<Option<u8>>("indent")?.or(indent).map(usize::from);
    let sorts_keys = options.get::<Option<bool>>("sort_keys")?.unwrap_or(sorts_keys);
    let is_ascii = options.get::<Option<bool>>("ensure_ascii")?.unwrap_or(true);
    options.assert_all_used()?;

    let mut json = from_value(value)?;
    if sorts_keys {
        json.sort_all_objects();
    }
    // The only line breaks are those of the layout.
    Ok(Value::from_safe_string(Layout { indent, is_ascii }.write(&json, 0)))
}

struct Layout {
    /// The spaces for each level. Without it, the result has one line.
    indent: Option<usize>,
    is_ascii: bool,
}

impl Layout {
    fn write(&self, json: &Json, depth: usize) -> String {
        match json {
            Json::String(text) => quoted(text, self.is_ascii),
            Json::Array(list) if !list.is_empty() => {
                let items = list.iter().map(|item| self.write(item, depth + 1));
                format!("[{}]", self.join(items.collect(), depth))
            }
            Json::Object(map) if !map.is_empty() => {
                let pair = |(key, value): (&String, _)| {
                    format!("{}: {}", quoted(key, self.is_ascii), self.write(value, depth + 1))
                };
                format!("{{{}}}", self.join(map.iter().map(pair).collect(), depth))
            }
            other => other.to_string(),
        }
    }

    fn join(&self, items: Vec<String>, depth: usize) -> String {
        let Some(indent) = self.indent else { return items.join(", ") };

        let (outer, inner) = (" ".repeat(indent * depth), " ".repeat(indent * (depth + 1)));
        format!("\n{inner}{}\n{outer}", items.join(&format!(",\n{inner}")))
    }
}

/// A string of JSON, which is also one of YAML unless `is_ascii` is set. It has no line break or control character.
pub(super) fn quoted(text: &str, is_ascii: bool) -> String {
    let mut result = String::new();
    for character in Json::from(text).to_string().chars() {
        let is_special = matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}');
        if character.is_control() || is_special || is_ascii && !character.is_ascii() {
            result.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            result.push(character);
        }
    }
    result
}

/// Converts a value of a template. An undefined value is an error, also inside a list or a map.
pub(super) fn from_value(value: &Value) -> Result<Json, Error> {
    Ok(match value.kind() {
        ValueKind::Undefined => return Err(ErrorKind::UndefinedError.into()),
        ValueKind::None => Json::Null,
        ValueKind::Bool => value.is_true().into(),
        ValueKind::Number => {
            let number = value.to_string().parse();
            Json::Number(number.map_err(|_| invalid(format!("JSON cannot represent the number {value}")))?)
        }
        ValueKind::Map => {
            let mut map = serde_json::Map::new();
            for (key, value) in pairs(value)? {
                map.insert(key.to_string(), from_value(&value)?);
            }
            map.into()
        }
        _ if is_list(value) => items(value)?.iter().map(from_value).collect::<Result<_, _>>()?,
        _ => value.to_string().into(),
    })
}

fn to_value(json: Json) -> Value {
    match json {
        Json::Null => Value::from(()),
        Json::Bool(value) => value.into(),
        Json::Number(number) => number.as_i128().map_or_else(|| number.as_f64().into(), Value::from),
        Json::String(text) => text.into(),
        Json::Array(list) => list.into_iter().map(to_value).collect(),
        Json::Object(map) => Value::from_pairs(map.into_iter().map(|(key, value)| (key, to_value(value)))),
    }
}
