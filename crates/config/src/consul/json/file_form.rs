//! Converts a definition in a file to the form of a request.
//!
//! In a file, a list of objects stands for one object, because HCL's blocks are such lists. Numbers lose their fractions.

use serde_json::{Map, Value};

use super::object::is_time;

pub(super) fn service(value: Value) -> Value {
    let Value::Object(written) = value else { return value };

    let mut service = Map::new();
    let (mut checks, mut last_checks) = (Vec::new(), Vec::new());
    for (key, value) in written {
        if key.eq_ignore_ascii_case("checks") {
            checks.extend(elements(value));
        } else if key.eq_ignore_ascii_case("check") {
            last_checks.extend(elements(value));
        } else if key.eq_ignore_ascii_case("ports") {
            service.insert(key, elements(value).into());
        } else {
            service.insert(key, plain(value));
        }
    }

    // Unlike a request, a file can have several checks under this key.
    service.insert("check".to_owned(), last_checks.into());
    service.insert("checks".to_owned(), checks.into());
    Value::Object(service)
}

/// Converts a value that has no true list of objects.
pub(super) fn plain(value: Value) -> Value {
    match value {
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Array(mut items) if items.iter().all(Value::is_object) => {
            plain(items.iter_mut().filter_map(Value::as_object_mut).flat_map(std::mem::take).collect())
        }
        Value::Object(members) => members.into_iter().map(plain_member).collect(),
        Value::Number(number) if number.is_f64() => number.as_f64().map(|number| number as i64).into(),
        other => other,
    }
}

/// `timeout = 0.5` would become 0, and get no warning.
fn plain_member((key, value): (String, Value)) -> (String, Value) {
    let is_fraction = is_time(&key) && value.as_f64().is_some_and(|time| time > 0.0 && time < 1.0);
    if is_fraction { (key, value) } else { (key, plain(value)) }
}

fn elements(value: Value) -> Vec<Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.into_iter().map(plain).collect(),
        single => vec![plain(single)],
    }
}
