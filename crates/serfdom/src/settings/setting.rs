//! The public view of the rows that set a field of the node's configuration.

use std::sync::LazyLock;

use serde_json::Value;

use super::field::Field;
use super::row::{Effect, Row};
use super::table;
use crate::config::Config;

pub(super) static SETTINGS: LazyLock<Vec<Setting>> =
    LazyLock::new(|| table::rows().filter_map(Setting::of).collect());

/// A setting of a node: a key of the agent's configuration files that sets a field of [`Config`].
///
/// Needs the feature `config`.
#[derive(Debug)]
pub struct Setting {
    /// The key with its parent, such as `gossip.probe_interval`.
    pub key: &'static str,
    /// The effect, in one line of Markdown.
    pub help: &'static str,
    field: Field,
}

impl Setting {
    fn of(row: &Row) -> Option<Self> {
        let Effect::Field(field) = row.effect else { return None };
        Some(Self { key: row.key, help: row.help, field })
    }

    /// The allowed values, such as `10ms to 1h`.
    pub fn values(&self) -> String {
        self.field.values()
    }

    /// The value in a configuration, as it is written in a file. `None` for texts and lists.
    pub fn get(&self, config: &mut Config) -> Option<Value> {
        self.field.get(config)
    }
}
