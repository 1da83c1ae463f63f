//! Checks that a value has the type of its key.

use serde_json::Value;
use serfdom::InvalidValue;
use serfdom::duration::DurationError;
use serfdom::settings_table::{Owner, Row, ValueType};

use crate::certificate::{CERT_FILE, KEY_FILE};
use crate::form::Form;
use crate::item::{InvalidItem, Shape};
use crate::keys;
use crate::seeds::{entries_of, shown};
use crate::value_type::is_empty;

/// Why a value is invalid for its key. The message does not include the key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error(transparent)]
    Type(#[from] serde_json::Error),
    #[error(transparent)]
    Duration(DurationError),
    /// The library has rejected the value, or the key.
    #[error(transparent)]
    Library(InvalidValue),
    #[error(transparent)]
    Item(#[from] InvalidItem),
    /// It omits the value, which may be a private key.
    #[error("the value is PEM text, not a path; save it in a file, and set the path of that file")]
    PemText,
}

impl ValueError {
    /// How to write a value for the key. Empty if the error has its own remedy.
    pub(crate) fn remedy(&self, key: &str) -> &'static str {
        let form = keys::row(key).and_then(|row| Form::of(row.value_type));
        match (self, form) {
            (Self::Type(_) | Self::Duration(_), Some(form)) => form.remedy(),
            _ => "",
        }
    }
}

/// Validates a value. Returns whether it sets the key: an empty text, and most zeros, leave the default.
pub(crate) fn validate(key: &str, value: &Value) -> Result<bool, ValueError> {
    match keys::row(key) {
        Some(row) if row.owner != Owner::Library => validate_type(row, value),
        _ => validate_in_library(key, value),
    }
}

/// Whether a value is valid for a key.
pub(crate) fn accepts(key: &str, value: &Value) -> bool {
    validate(key, value).is_ok()
}

fn validate_type(row: &Row, value: &Value) -> Result<bool, ValueError> {
    let is_pem = value.as_str().is_some_and(|text| text.contains("-----BEGIN"));
    if is_pem && [CERT_FILE, KEY_FILE].contains(&row.key) {
        return Err(ValueError::PemText);
    }

    let without_secrets = match value {
        // A text in place of a join list is an error that repeats the text.
        Value::String(text) if row.value_type == ValueType::Addresses => {
            let entries: Vec<_> = entries_of(text).into_iter().map(shown).collect();
            entries.join(",").into()
        }
        _ if row.value_type == ValueType::Tokens => without_texts(value),
        _ => value.clone(),
    };

    if let (Some(shape), Value::Array(items)) = (Shape::of(row.value_type), &without_secrets) {
        items.iter().try_for_each(|item| shape.validate(item))?;
    }

    let is_meant_as_zero = row.zero_is_value && value != "";
    Ok(!is_empty(row.value_type, without_secrets)? || is_meant_as_zero)
}

/// Replaces a text, also in a list. A text in place of a token, or of a list of rights, is probably its secret.
fn without_texts(value: &Value) -> Value {
    match value {
        Value::String(_) => "(not shown)".into(),
        Value::Array(items) => items.iter().map(without_texts).collect(),
        Value::Object(fields) => {
            let is_misplaced =
                |key: &str, field: &Value| field.is_string() && !matches!(key, "name" | "sha256");
            let shown = |(key, field): (&String, &Value)| {
                (key.clone(), if is_misplaced(key, field) { without_texts(field) } else { field.clone() })
            };
            fields.iter().map(shown).collect()
        }
        _ => value.clone(),
    }
}

fn validate_in_library(key: &str, value: &Value) -> Result<bool, ValueError> {
    let mut settings = serfdom::Settings::new();
    match settings.set(key, value.clone()) {
        Ok(()) => Ok(settings.get(key).is_some()),
        Err(InvalidValue::Duration(error)) => Err(ValueError::Duration(error)),
        Err(error) => Err(ValueError::Library(error)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serfdom::settings_table::rows;

    use super::{accepts, validate};
    use crate::keys::default_value;

    #[test]
    fn defaults_are_valid_values() {
        for row in rows().filter(|row| row.default.is_some()) {
            let default = default_value(row).expect(row.key);
            assert_eq!(validate(row.key, &default).ok(), Some(true), "{}", row.key);
        }
    }

    #[test]
    fn empty_value_sets_a_key_only_if_its_row_allows_zero() {
        for (key, value, is_set) in [
            ("node_name", json!(""), false),
            ("tags", json!({}), false),
            ("checks", json!([]), false),
            ("retry_max_attempts", json!(0.5), false),
            ("retry_interval", json!("0s"), false),
            ("retry_interval", json!("-1s"), true),
            ("leave_on_terminate", json!(false), true),
            ("event_handler_patience", json!("0s"), true),
            ("event_handler_patience", json!(""), false),
        ] {
            assert_eq!(validate(key, &value).ok(), Some(is_set), "{key}: {value}");
        }
    }

    #[test]
    fn error_omits_a_secret_in_place_of_a_token() {
        for value in
            [json!("serf_SECRET"), json!(["serf_SECRET"]), json!([{"name": "ci", "value": "serf_SECRET"}])]
        {
            let error = validate("tokens", &value).expect_err("rejected").to_string();
            assert!(!error.contains("SECRET"), "{error}");
        }
    }

    #[test]
    fn pem_text_in_place_of_a_path_is_rejected_and_omitted() {
        for key in ["tls_cert_file", "tls_key_file"] {
            let pem = json!("-----BEGIN PRIVATE KEY-----\nSECRET\n-----END PRIVATE KEY-----");
            let error = validate(key, &pem).expect_err("rejected").to_string();
            assert!(error.contains("not a path") && !error.contains("SECRET"), "{error}");
        }
    }

    #[test]
    fn key_of_the_library_is_validated_by_it() {
        assert!(accepts("gossip.gossip_nodes", &json!(4)));
        assert!(!accepts("gossip.gossip_nodes", &json!(0)));
        assert!(!accepts("no_such_key", &json!(4)));
    }
}
