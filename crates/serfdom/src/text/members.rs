//! The members of JSON objects as written: in their order, with duplicates, and with their places.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::logged_name;

/// A member of an object. Both parts borrow from the text of the whole file.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Member<'a> {
    /// With its quotes.
    pub key: &'a RawValue,
    /// As JSON.
    pub value: &'a RawValue,
}

/// Reads the members of an object. `null` has none.
///
/// # Errors
/// The input is not valid JSON, or no object.
pub fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Member<'de>>, D::Error> {
    input.deserialize_option(MembersVisitor)
}

/// The warning for a key that occurs twice in an object of this JSON, on any level.
pub fn duplicate_warning(text: &str) -> Option<String> {
    if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) {
        return items.iter().find_map(|item| duplicate_warning(item.get()));
    }

    let members = read(&mut serde_json::Deserializer::from_str(text)).ok()?;
    let mut keys = BTreeSet::new();
    for member in members {
        let key: String = serde_json::from_str(member.key.get()).ok()?;
        if !keys.insert(key.clone()) {
            return Some(format!("duplicate key '{}'; the last value is used", logged_name(key.as_bytes())));
        }
        if let Some(warning) = duplicate_warning(member.value.get()) {
            return Some(warning);
        }
    }
    None
}

struct MembersVisitor;

impl<'de> Visitor<'de> for MembersVisitor {
    type Value = Vec<Member<'de>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with settings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some((key, value)) = map.next_entry()? {
            members.push(Member { key, value });
        }
        Ok(members)
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<Self::Value, D::Error> {
        input.deserialize_map(self)
    }

    fn visit_none<E>(self) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }
}
