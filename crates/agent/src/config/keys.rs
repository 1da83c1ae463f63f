//! All keys of a configuration: the rows of the agent, and the keys that only the library has.

use serde_json::Value;
use serfdom::InvalidValue;

use super::row::{Owner, Row};
use super::settings::{PrivateSettings, Settings};
use crate::seeds::{entries_of, shown};

/// The tables of the agent.
const TABLES: [&[Row]; 2] = [Settings::ROWS, PrivateSettings::ROWS];

/// The rows of the agent.
pub(super) fn rows() -> impl Iterator<Item = &'static Row> {
    TABLES.into_iter().flatten()
}

/// The row of a key. `None` if only the library has the key, or if it does not exist.
pub(super) fn row(key: &str) -> Option<&'static Row> {
    rows().find(|row| row.key == key)
}

/// All keys with their parents: those of the agent, then those of the library.
pub(super) fn all() -> impl Iterator<Item = &'static str> {
    let library = serfdom::Settings::keys().iter().map(|setting| setting.key);
    rows().map(|row| row.key).chain(library)
}

/// The keys whose value is an object with further keys, such as `gossip`.
pub(super) fn objects() -> Vec<&'static str> {
    let mut objects = Vec::new();
    for (parent, _) in all().filter_map(|key| key.split_once('.')) {
        if !objects.contains(&parent) {
            objects.push(parent);
        }
    }
    objects
}

/// Whether the library writes the value of this key into the configuration of the node.
pub(super) fn is_for_library(key: &str) -> bool {
    row(key).is_none_or(|row| row.owner == Owner::Library)
}

/// Whether a running agent applies a change of this key. All keys that only the library has need a restart.
pub(super) fn reloads(key: &str) -> bool {
    row(key).is_some_and(|row| row.reloads)
}

/// Whether the text of this key is used exactly as written, because a space can be part of it.
pub(super) fn is_verbatim(key: &str) -> bool {
    match row(key) {
        Some(row) => row.is_verbatim,
        None => serfdom::text::is_verbatim(key),
    }
}

/// Validates a value. Returns whether it sets the key: an empty text, and most zeros, leave the default.
/// The error is the text for the operator.
pub(super) fn validate(key: &str, value: &Value) -> Result<bool, String> {
    if let Some(row) = row(key) {
        // A text in place of a join list is an error that repeats the text.
        let result = match value {
            Value::String(text) if row.has_addresses => {
                let entries: Vec<_> = entries_of(text).into_iter().map(shown).collect();
                row.validate(&entries.join(",").into())
            }
            _ => row.validate(value),
        };
        return result.map_err(|error| error.to_string());
    }

    let mut settings = serfdom::Settings::new();
    match settings.set(key, value.clone()) {
        Ok(()) => Ok(settings.get(key).is_some()),
        Err(InvalidValue::Duration(error)) => Err(error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// Whether a value is valid for a key.
pub(super) fn accepts(key: &str, value: &Value) -> bool {
    validate(key, value).is_ok()
}

/// The default of a key as the help of its flag shows it. `None` if the agent has no default for the key.
#[doc(hidden)]
pub const fn flag_default(key: &str) -> Option<&'static str> {
    // The tables of flags are constants, so iterators and `==` on texts are not available.
    let mut tables = TABLES.as_slice();
    while let [table, other_tables @ ..] = tables {
        let mut rows = *table;
        while let [row, other_rows @ ..] = rows {
            if row.key.eq_ignore_ascii_case(key) {
                return row.flag_default;
            }
            rows = other_rows;
        }
        tables = other_tables;
    }
    None
}

/// What an environment variable sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Variable {
    pub(super) key: &'static str,
    /// Whether the value of the variable is the path of a file with a secret.
    pub(super) names_file: bool,
}

/// Finds a variable by its full name, such as `SERF_NODE_NAME`.
pub(super) fn variable(name: &str) -> Option<Variable> {
    let name = name.strip_prefix("SERF_")?;

    if let Some(stem) = name.strip_suffix("_FILE")
        && let Some(row) = rows().find(|row| row.is_secret() && variable_name(row.key) == stem)
    {
        return Some(Variable { key: row.key, names_file: true });
    }

    let key = all().find(|key| variable_name(key) == name)?;
    Some(Variable { key, names_file: false })
}

/// The name of the variable for a key, without the prefix.
pub(super) fn variable_name(key: &str) -> String {
    key.to_uppercase().replace('.', "_")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::{Variable, accepts, flag_default, row, rows, validate, variable, variable_name};
    use crate::config::row::Owner;
    use crate::config::settings::Settings;

    #[test]
    fn each_row_has_its_own_variable() {
        let names: BTreeSet<_> = rows().map(|row| variable_name(row.key)).collect();
        assert_eq!(names.len(), rows().count());
    }

    #[test]
    fn defaults_are_valid_values() {
        for row in rows().filter(|row| row.default.is_some()) {
            let default = row.default_value().expect(row.key);
            assert_eq!(validate(row.key, &default), Ok(true), "{}", row.key);
        }
    }

    #[test]
    fn rows_agree_with_the_library() {
        for row in rows() {
            let is_in_library = serfdom::Settings::keys().iter().any(|setting| setting.key == row.key);
            assert_eq!(row.owner != Owner::Agent, is_in_library, "{}", row.key);

            if is_in_library || serfdom::text::is_verbatim(row.key) {
                assert_eq!(row.is_verbatim, serfdom::text::is_verbatim(row.key), "{}", row.key);
            }
        }
    }

    #[test]
    fn public_settings_are_serialized_under_their_keys() {
        let empty = json!(Settings::default());

        let keys = empty.as_object().expect("an object").keys();
        assert!(keys.eq(Settings::ROWS.iter().map(|row| row.key)));
        assert_eq!(empty["retry_interval"], "0s");
        assert_eq!(empty["bind"], "");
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
            assert_eq!(validate(key, &value), Ok(is_set), "{key}: {value}");
        }
    }

    #[test]
    fn key_without_a_row_is_validated_by_the_library() {
        assert!(row("gossip.gossip_nodes").is_none());
        assert!(accepts("gossip.gossip_nodes", &json!(4)));
        assert!(!accepts("gossip.gossip_nodes", &json!(0)));
        assert!(!accepts("no_such_key", &json!(4)));
    }

    #[test]
    fn only_secrets_can_come_from_a_file() {
        assert_eq!(variable("SERF_RPC_AUTH_FILE"), Some(Variable { key: "rpc_auth", names_file: true }));
        assert_eq!(variable("SERF_TAGS_FILE"), Some(Variable { key: "tags_file", names_file: false }));
        assert_eq!(variable("SERF_CHECKS_FILE"), None);
    }

    #[test]
    fn flags_get_the_defaults_of_both_tables() {
        assert_eq!(flag_default("retry_interval"), Some("30s"));
        assert_eq!(flag_default("log_level"), Some("info"));
        assert_eq!(flag_default("example.limit"), Some("7"));
        assert_eq!(flag_default("node_name"), None);
        assert_eq!(flag_default("protocol"), None);
    }
}
