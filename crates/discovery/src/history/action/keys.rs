//! A summary of any number of changed keys in a few names and prefixes.

use std::fmt;
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serfdom_proto::text::list;

/// Maximum number of keys and prefixes in a summary.
const ITEMS_MAX: usize = 8;
/// A longer key is kept as a prefix of this many bytes.
const NAME_MAX: usize = 256;

/// The keys and prefixes that were written, sorted by name, with the number of writes of each.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct KeySummary(Vec<Item>);

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Item {
    name: String,
    #[serde(rename = "prefix", skip_serializing_if = "Not::not")]
    is_prefix: bool,
    puts: u32,
    deletions: u32,
}

impl Item {
    fn covers(&self, key: &str) -> bool {
        if self.is_prefix { key.starts_with(&self.name) } else { key == self.name }
    }

    fn count(&mut self, puts: u32, deletions: u32) {
        self.puts = self.puts.saturating_add(puts);
        self.deletions = self.deletions.saturating_add(deletions);
    }

    fn writes(&self) -> u32 {
        self.puts.saturating_add(self.deletions)
    }

    fn verb(&self) -> &'static str {
        match (self.puts, self.deletions) {
            (_, 0) => "set",
            (0, _) => "deleted",
            _ => "set and deleted",
        }
    }
}

impl KeySummary {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has a prefix in place of keys, because they were too many or too long to name.
    pub(crate) fn is_large(&self) -> bool {
        self.0.iter().any(|item| item.is_prefix)
    }

    /// Whether this key, or its prefix, has been written more than once.
    pub(crate) fn repeats(&self, key: &str) -> bool {
        self.0.iter().any(|item| item.writes() > 1 && item.covers(key))
    }

    /// Keeps what a client may read. The arguments are a name, and whether it is a prefix.
    pub fn retain(&mut self, is_readable: impl Fn(&str, bool) -> bool) {
        self.0.retain(|item| is_readable(&item.name, item.is_prefix));
    }

    pub(crate) fn limit(&mut self) {
        self.0.retain(|item| item.name.len() <= NAME_MAX);
        self.0.truncate(ITEMS_MAX);
    }

    pub(crate) fn add(&mut self, key: &str, is_deleted: bool) {
        let (puts, deletions) = (u32::from(!is_deleted), u32::from(is_deleted));
        if let Some(item) = self.0.iter_mut().find(|item| item.covers(key)) {
            return item.count(puts, deletions);
        }

        let name = key[..key.floor_char_boundary(NAME_MAX)].to_owned();
        self.insert(Item { is_prefix: name.len() < key.len(), name, puts, deletions });
        if self.0.len() > ITEMS_MAX {
            self.merge_closest();
        }
    }

    fn insert(&mut self, item: Item) {
        self.0.insert(self.0.partition_point(|other| other.name < item.name), item);
    }

    /// Replaces the most similar names with their prefix, so a single key stays visible beside a large import.
    fn merge_closest(&mut self) {
        let prefixes = self.0.windows(2).map(|pair| shared_prefix(&pair[0].name, &pair[1].name));
        let name = prefixes.max_by_key(|prefix| prefix.len()).unwrap_or_default().to_owned();

        let mut merged = Item { name: name.clone(), is_prefix: true, ..Item::default() };
        for item in self.0.extract_if(.., |item| item.name.starts_with(&name)) {
            merged.count(item.puts, item.deletions);
        }
        self.insert(merged);
    }
}

/// The deepest folder of both names, or else their common start without a number.
fn shared_prefix<'a>(a: &'a str, b: &str) -> &'a str {
    let length = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
    let shared = &a[..a.floor_char_boundary(length)];
    match shared.rfind('/') {
        Some(slash) => &shared[..=slash],
        None => shared.trim_end_matches(|character: char| character.is_ascii_digit()),
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}{}'", self.name, if self.is_prefix { "*" } else { "" })?;
        if self.writes() > 1 { write!(f, " ({} changes)", self.writes()) } else { Ok(()) }
    }
}

impl fmt::Display for KeySummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for verb in ["set", "deleted", "set and deleted"] {
            let items: Vec<_> = self.0.iter().filter(|item| item.verb() == verb).collect();
            if !items.is_empty() {
                write!(f, "{separator}{verb} {}", list(items))?;
                separator = "; ";
            }
        }
        Ok(())
    }
}
