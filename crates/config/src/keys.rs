//! The agent's questions to the table of settings, which is in the library.

use serde_json::Value;
use serfdom::settings_table::{self as table, Row, ValueType};

use crate::item::Shape;

/// The row of a key, which has the case of the table.
pub(crate) fn row(key: &str) -> Option<&'static Row> {
    table::find(key).filter(|row| row.key == key)
}

/// All keys with their parents.
pub(crate) fn all() -> impl Iterator<Item = &'static str> {
    table::rows().map(|row| row.key)
}

/// The shape of the objects in the key's list.
pub(crate) fn shape(key: &str) -> Option<Shape> {
    Shape::of(row(key)?.value_type)
}

/// The default of a row as it is written in a file.
pub(crate) fn default_value(row: &Row) -> Option<Value> {
    let text = row.default?;
    match row.value_type {
        ValueType::Text | ValueType::Duration => Some(text.into()),
        _ => serde_json::from_str(text).ok(),
    }
}
