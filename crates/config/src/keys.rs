//! The agent's questions to the table of settings, which is in the library.

use serde_json::Value;
use serfdom::settings_table::{
    Owner, Row, ValueType, {self as table},
};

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

/// The default of a key as the help of its flag shows it. `None` if the agent has no default for the key.
#[doc(hidden)]
#[deprecated(since = "0.2.0", note = "`load` returns the settings with their defaults")]
pub const fn flag_default(key: &str) -> Option<&'static str> {
    match table::find(key) {
        Some(row) if !matches!(row.owner, Owner::Library) => row.flag_default,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    #[expect(deprecated)]
    fn flag_default_is_the_default_of_the_agent() {
        assert_eq!(super::flag_default("retry_interval"), Some("30s"));
        assert_eq!(super::flag_default("log_level"), Some("info"));
        assert_eq!(super::flag_default("consul_datacenter"), Some("dc1"));
        assert_eq!(super::flag_default("node_name"), None);
        assert_eq!(super::flag_default("protocol"), None);
    }
}
