//! Selection of members by their tags.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::node::Node;
use crate::tags::{has_control_character, is_invalid_port};

/// The tags that a member must have.
///
/// The value `*` matches any value without control characters, but in a port tag only a valid port. As text, a
/// selector is `KEY=VALUE,KEY=VALUE`. An empty one is `*`, and matches all members. Spaces around a key or a value are
/// ignored. Quotes are part of it, as in the flag `-tag`.
///
/// ```
/// # use serfdom_discovery::selector::Selector;
/// let selector: Selector = "role=web,port=*".parse()?;
/// let tags = |port: &str| [("role".into(), "web".into()), ("port".into(), port.into())].into();
/// assert!(selector.matches(&tags("8080")));
/// assert!(!selector.matches(&tags("eighty")));
/// # Ok::<(), serfdom_discovery::selector::InvalidSelector>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Selector(pub BTreeMap<String, String>);

/// A text is not a selector.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid selector {0:?}: write KEY=VALUE with each key once, as in role=web,port=*")]
pub struct InvalidSelector(String);

impl Selector {
    /// Whether a member with these tags is selected.
    pub fn matches(&self, tags: &BTreeMap<String, String>) -> bool {
        self.matches_values(|key| tags.get(key).map(String::as_str))
    }

    fn matches_values<'a>(&self, value_of: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().all(|(key, wanted)| match value_of(key) {
            None => false,
            Some(value) if wanted == "*" => !is_invalid_port(key, value) && !has_control_character(value),
            Some(value) => value == wanted,
        })
    }
}

impl Node {
    pub fn matches(&self, selector: &Selector) -> bool {
        selector.matches_values(|key| self.tags.get(key))
    }
}

impl FromStr for Selector {
    type Err = InvalidSelector;

    fn from_str(text: &str) -> Result<Self, InvalidSelector> {
        if text.trim() == "*" {
            return Ok(Self::default());
        }

        let mut tags = BTreeMap::new();
        for pair in text.split(',') {
            let (key, value) = pair.split_once('=').unwrap_or_default();
            let (key, value) = (key.trim(), value.trim());
            if key.is_empty() || tags.contains_key(key) {
                return Err(InvalidSelector(text.to_owned()));
            }
            tags.insert(key.to_owned(), value.to_owned());
        }
        Ok(Self(tags))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("*");
        }
        let pairs: Vec<_> = self.0.iter().map(|(key, value)| format!("{key}={value}")).collect();
        f.write_str(&pairs.join(","))
    }
}
