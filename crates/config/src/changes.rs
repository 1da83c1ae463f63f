//! Says what a reload changes. It names settings and their items but no values, because those may be secret.

use std::collections::BTreeMap;

use serde_json::Value;
use serfdom::settings_table as table;
use serfdom_discovery::definition::Source;
use serfdom_discovery::names::stable_hash;
use serfdom_support::text::logged_name;

use crate::evaluated::Config;

/// The fields that can name an item of a list, in the order of preference.
const NAME_FIELDS: [&str; 2] = ["name", "to"];
const NAMED_MAX: usize = 20;

/// A hash of each item of the settings that a reload applies. A setting without named items has one with an empty name.
pub struct Fingerprint(Vec<(&'static str, BTreeMap<String, u64>)>);

impl Fingerprint {
    pub fn of(config: &Config) -> Self {
        let values = config.values.with_defaults();

        let mut settings = Vec::new();
        for key in table::rows().filter(|row| row.reloads).map(|row| row.key) {
            let mut items = BTreeMap::new();
            let mut add = |name: &str, content: String| {
                let hash: &mut u64 = items.entry(name.to_owned()).or_default();
                *hash = stable_hash(&[&hash.to_le_bytes(), content.as_bytes()]);
            };

            match values.get(key) {
                // Some of them come from Consul's files.
                _ if key == "services" => {
                    for service in &config.services {
                        let (Source::Native(text) | Source::Consul(text)) = &service.source;
                        add(service.id(), text.as_str().to_owned());
                    }
                }
                Some(Value::Object(tags)) => {
                    tags.iter().for_each(|(name, value)| add(name, value.to_string()))
                }
                Some(Value::Array(all)) => all.iter().for_each(|item| add(name_of(item), item.to_string())),
                Some(value) => add("", value.to_string()),
                None => {}
            }
            settings.push((key, items));
        }
        Self(settings)
    }

    /// Takes the settings that were applied from a later configuration. Returns a line for each that differs.
    pub fn advance(&mut self, later: Self, rejected: &[&str]) -> Vec<String> {
        let mut lines = Vec::new();
        for ((key, old), (_, new)) in self.0.iter_mut().zip(later.0) {
            if *old != new && !rejected.contains(key) {
                lines.push(describe(key, old, &new));
                *old = new;
            }
        }
        lines
    }
}

fn name_of(item: &Value) -> &str {
    NAME_FIELDS.iter().find_map(|field| item.get(field)?.as_str()).unwrap_or_default()
}

fn describe(key: &str, old: &BTreeMap<String, u64>, new: &BTreeMap<String, u64>) -> String {
    let removed = old.keys().filter(|name| !new.contains_key(*name));

    let mut changes = Vec::new();
    for name in new.keys().chain(removed).filter(|name| !name.is_empty()) {
        let verb = match (old.get(name), new.get(name)) {
            (before, after) if before == after => continue,
            (None, _) => "added",
            (_, None) => "removed",
            _ => "changed",
        };
        changes.push(format!("{verb} {}", logged_name(name.as_bytes())));
    }
    if changes.len() > NAMED_MAX {
        let rest = changes.split_off(NAMED_MAX).len();
        changes.push(format!("and {rest} more"));
    }
    if changes.is_empty() { key.to_owned() } else { format!("{key}: {}", changes.join(", ")) }
}
