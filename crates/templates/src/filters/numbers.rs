//! MiniJinja's conversions to numbers, with errors that show the value. Other filters show none: theirs may be secret.

use minijinja::value::Kwargs;
use minijinja::{Error, ErrorKind, State, Value, filters};
use serfdom::text::trim;
use serfdom_support::text::logged_name;

use super::invalid;

pub(super) fn int(
    state: &State<'_, '_>,
    value: &Value,
    default: Option<Value>,
    base: Option<u32>,
    options: Kwargs,
) -> Result<Value, Error> {
    filters::int(state, &trimmed(value), default, base, options).map_err(|error| explain(error, "int", value))
}

pub(super) fn float(
    state: &State<'_, '_>,
    value: &Value,
    default: Option<Value>,
    options: Kwargs,
) -> Result<Value, Error> {
    filters::float(state, &trimmed(value), default, options).map_err(|error| explain(error, "float", value))
}

fn trimmed(value: &Value) -> Value {
    value.as_str().map_or_else(|| value.clone(), |text| trim(text).into())
}

fn explain(error: Error, filter: &str, value: &Value) -> Error {
    match value.as_str() {
        Some(text) if error.kind() == ErrorKind::InvalidOperation => {
            let text = logged_name(text.as_bytes());
            invalid(format!(
                "{filter}: the value '{text}' is not a number; correct it, or write {filter}(default=0)"
            ))
        }
        _ => error,
    }
}
