//! Selects members by their tags.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{has_control_character, is_port_tag, parse_port};

/// The tags that a member must have. The value `*` matches any value without control characters, but in a port
/// tag only a valid port. An empty selector matches all members.
///
/// As text, it is `KEY=VALUE,KEY=VALUE`, or `*` if it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Selector(pub BTreeMap<String, String>);

/// A text is not a selector.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid selector {0:?}: write KEY=VALUE with each key once, as in role=web,port=*")]
pub struct InvalidSelector(String);

impl Selector {
    /// Whether a member with these tags is selected.
    #[must_use]
    pub fn matches(&self, tags: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|(key, wanted)| match (tags.get(key), wanted.as_str()) {
            (None, _) => false,
            (Some(value), "*") if is_port_tag(key) => parse_port(value).is_some(),
            (Some(value), "*") => !has_control_character(value),
            (Some(value), wanted) => value == wanted,
        })
    }
}

impl FromStr for Selector {
    type Err = InvalidSelector;

    fn from_str(text: &str) -> Result<Self, InvalidSelector> {
        let mut tags = BTreeMap::new();
        for pair in text.split(',').filter(|_| text != "*") {
            let (key, value) = pair.trim().split_once('=').unwrap_or_default();
            if key.is_empty() || tags.insert(key.to_owned(), value.to_owned()).is_some() {
                return Err(InvalidSelector(text.to_owned()));
            }
        }
        Ok(Self(tags))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<_> = self.0.iter().map(|(key, value)| format!("{key}={value}")).collect();
        if pairs.is_empty() { f.write_str("*") } else { f.write_str(&pairs.join(",")) }
    }
}
