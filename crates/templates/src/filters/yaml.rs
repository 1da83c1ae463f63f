//! Reads YAML, and writes it in block style.

use minijinja::value::Kwargs;
use minijinja::{Error, Value};
use serde_json::Value as Json;

use super::invalid;
use super::json::{from_value, quoted};

/// Words that YAML 1.1 reads as a boolean or as null, in any case.
const RESERVED: [&str; 9] = ["false", "n", "no", "null", "off", "on", "true", "y", "yes"];

/// The parser's default budget refuses aliases that expand to more than a million items or 64 MiB.
pub(super) fn from_yaml(text: String) -> Result<Value, Error> {
    let options = serde_saphyr::options! {
        // Conditions read `no` as false anyway, and it may also be a country. `0640` must not become 640.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        // An excerpt could show a password.
        with_snippet: false,
        // A hundred servers may well share one set of defaults.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    };

    let value: Value = serde_saphyr::from_str_with_options(&text, options).map_err(|error| {
        invalid(format!("from_yaml: {}", error.render_with_formatter(&serde_saphyr::UserMessageFormatter)))
    })?;

    // It is usually the output of a command that has failed, and a loop over it would empty the file.
    if value.is_none() {
        return Err(invalid("from_yaml: the value is empty; write {} or [] if that is intended".into()));
    }
    Ok(value)
}

pub(super) fn to_yaml(value: &Value, options: Kwargs) -> Result<Value, Error> {
    format(value, &options, 2)
}

pub(super) fn to_nice_yaml(value: &Value, indent: Option<u8>, options: Kwargs) -> Result<Value, Error> {
    format(value, &options, indent.unwrap_or(4))
}

fn format(value: &Value, options: &Kwargs, indent: u8) -> Result<Value, Error> {
    // An item of a list needs two columns for its dash.
    let indent = options.get::<Option<u8>>("indent")?.unwrap_or(indent).max(2);
    let sorts_keys = options.get::<Option<bool>>("sort_keys")?.unwrap_or(true);
    // Ansible's users set it to keep long lines whole, as they always are here.
    options.get::<Option<Value>>("width")?;
    options.assert_all_used()?;

    let mut json = from_value(value)?;
    if sorts_keys {
        json.sort_all_objects();
    }
    // The only line breaks are those of the layout.
    Ok(Value::from_safe_string(lines(&json, indent.into()).join("\n") + "\n"))
}

fn lines(json: &Json, indent: usize) -> Vec<String> {
    let mut result = Vec::new();
    match json {
        Json::Array(list) if !list.is_empty() => {
            for item in list {
                let width = if is_block(item) { indent } else { 2 };
                for (n, line) in lines(item, indent).into_iter().enumerate() {
                    let dash = if n == 0 { "-" } else { "" };
                    result.push(format!("{dash:width$}{line}"));
                }
            }
        }
        Json::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                let (key, inner) = (string(key), lines(value, indent));
                if is_block(value) {
                    let margin = " ".repeat(if value.is_object() { indent } else { 0 });
                    result.push(format!("{key}:"));
                    result.extend(inner.iter().map(|line| format!("{margin}{line}")));
                } else {
                    result.push(format!("{key}: {}", inner.concat()));
                }
            }
        }
        Json::String(text) => result.push(string(text)),
        other => result.push(other.to_string()),
    }
    result
}

fn is_block(json: &Json) -> bool {
    match json {
        Json::Array(list) => !list.is_empty(),
        Json::Object(map) => !map.is_empty(),
        _ => false,
    }
}

/// Quotes all text that a reader of YAML could take for something else.
fn string(text: &str) -> String {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte));
    let is_reserved = RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text));

    if is_word && !is_reserved { text.to_owned() } else { quoted(text, false) }
}
