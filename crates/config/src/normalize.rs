//! Brings the values of all sources into one form, and finds those that probably differ from what was meant.

use serde_json::{Value, json};
use serfdom::{settings_table as table, text};

use crate::doubts::hidden_part;
use crate::keys;
use crate::validate::{ValueError, accepts};

/// Removes the spaces around a text, and evaluates `null` and the case of keys inside lists and objects. The
/// items of a list keep their positions.
pub(crate) fn normalize(key: &str, mut value: Value) -> Result<Value, ValueError> {
    match &mut value {
        Value::String(written) => {
            if let Some(row) = table::find(key) {
                *written = row.text(written).to_owned();
            }
        }
        Value::Array(items) => {
            let takes_text = accepts(key, &json!([""]));
            for item in items {
                // As in HashiCorp's Serf, `null` is an empty text in lists and in tags.
                if item.is_null() && takes_text {
                    *item = json!("");
                } else if let Some(shape) = keys::shape(key) {
                    shape.normalize(item)?;
                }
            }
        }
        Value::Object(tags) => tags.values_mut().filter(|tag| tag.is_null()).for_each(|tag| *tag = json!("")),
        _ => {}
    }
    Ok(value)
}

/// The warning for a valid value that has characters which do not show. It contains no secret.
pub(crate) fn warning(key: &str, value: &Value) -> Option<String> {
    if texts(value).into_iter().any(has_escape_after_drive) {
        return Some(format!("a path contains a control character: {}", text::json::BACKSLASH));
    }
    if !keys::row(key)?.is_verbatim {
        return None;
    }

    let Value::Object(tags) = value else {
        let problem = texts(value).into_iter().find_map(hidden_part)?;
        return Some(format!("the value of '{key}' {problem}, and is used as written"));
    };
    tags.iter().find_map(|(name, tag)| {
        let problem = hidden_part(name).or_else(|| hidden_part(tag.as_str()?))?;
        Some(format!("the tag {name:?}: {tag} {problem}, and is used as written"))
    })
}

/// Whether a text has a Windows path such as `C:\temp`, in which JSON has turned `\t` into a tab.
fn has_escape_after_drive(text: &str) -> bool {
    text.split([' ', '=', '"']).any(|word| match word.as_bytes() {
        [drive, b':', b'\t' | b'\n' | b'\r' | 0x08 | 0x0c, ..] => drive.is_ascii_alphabetic(),
        _ => false,
    })
}

/// All texts in a value, on every level.
pub(crate) fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Object(members) => members.values().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}
