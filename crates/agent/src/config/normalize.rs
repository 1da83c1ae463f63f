//! Brings the values of all sources into one form, and finds those that probably differ from what was meant.

use serde_json::{Map, Value, json};
use serfdom::settings_table as table;
use serfdom::text::{self, is_invisible};

use super::keys;
use super::validate::{ValueError, accepts};

/// Removes the spaces around a text, and evaluates `null` and the case of keys inside lists and objects. The
/// items of a list keep their positions.
pub(super) fn normalize(key: &str, mut value: Value) -> Result<Value, ValueError> {
    match &mut value {
        Value::String(written) => {
            if let Some(row) = table::find(key) {
                *written = row.text(written).to_owned();
            }
        }
        Value::Array(items) => {
            let takes_text = accepts(key, &json!([""]));
            for item in items {
                match item {
                    Value::Object(members) => *members = object(std::mem::take(members))?,
                    // As in HashiCorp's Serf, `null` is an empty text in lists and in tags.
                    Value::Null if takes_text => *item = json!(""),
                    _ => {}
                }
            }
        }
        Value::Object(tags) => tags.values_mut().filter(|tag| tag.is_null()).for_each(|tag| *tag = json!("")),
        _ => {}
    }
    Ok(value)
}

/// Normalizes an item of a list, such as a check. The keys of its objects are data, so they keep their case.
fn object(members: Map<String, Value>) -> Result<Map<String, Value>, ValueError> {
    let mut normalized = Map::new();
    for (written, value) in members {
        let key = written.to_ascii_lowercase();
        if normalized.insert(key.clone(), value).is_some() {
            return Err(ValueError::SameKey(key));
        }
    }
    remove_nulls(&mut normalized);

    // The checks of a service have the same form as those of the node.
    let checks = normalized.get_mut("checks").and_then(Value::as_array_mut);
    for check in checks.into_iter().flatten().filter_map(Value::as_object_mut) {
        *check = object(std::mem::take(check))?;
    }
    Ok(normalized)
}

fn remove_nulls(members: &mut Map<String, Value>) {
    members.retain(|_, value| !value.is_null());
    members.values_mut().filter_map(Value::as_object_mut).for_each(remove_nulls);
}

/// The warning for a valid value that has characters which do not show. It contains no secret.
pub(super) fn warning(key: &str, value: &Value) -> Option<String> {
    if texts(value).into_iter().any(has_escape_after_drive) {
        return Some(format!("a path contains a control character: {}", text::json::BACKSLASH));
    }
    if !keys::row(key)?.is_verbatim {
        return None;
    }

    let Value::Object(tags) = value else {
        return Some(format!(
            "the value of '{key}' {}, and is used as written",
            hidden_part(value.as_str()?)?
        ));
    };
    tags.iter().find_map(|(name, tag)| {
        let problem = hidden_part(name).or_else(|| hidden_part(tag.as_str()?))?;
        Some(format!("the tag {name:?}: {tag} {problem}, and is used as written"))
    })
}

fn hidden_part(text: &str) -> Option<&'static str> {
    if text.contains(is_invisible) {
        Some("contains a line break, a non-breaking space or another invisible character")
    } else if text.trim() != text {
        Some("begins or ends with a space")
    } else {
        None
    }
}

/// Whether a text has a Windows path such as `C:\temp`, in which JSON has turned `\t` into a tab.
fn has_escape_after_drive(text: &str) -> bool {
    text.split([' ', '=', '"']).any(|word| match word.as_bytes() {
        [drive, b':', b'\t' | b'\n' | b'\r' | 0x08 | 0x0c, ..] => drive.is_ascii_alphabetic(),
        _ => false,
    })
}

/// All texts in a value, on every level.
pub(super) fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Object(members) => members.values().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}
