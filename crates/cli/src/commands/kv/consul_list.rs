//! Reads the list that `consul kv import` takes: an export, a saved response of `/v1/kv/?recurse`, or one written by hand.
//!
//! As in Go, fields match in any case, and `null` or a missing field is empty. Where Consul would silently store
//! something that nobody meant, this is an error.

use std::collections::HashSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};
use serfdom::StateError;
use serfdom::text::json::describe;
use serfdom::text::quote;
use serfdom_agent::config::keyring::decode_base64;
use serfdom_client::remote::values::Value;
use serfdom_support::text::nearest;

/// The fields of Consul's responses that an import has no use for.
const UNUSED: [&str; 4] = ["createindex", "modifyindex", "lockindex", "session"];
const IF_PLAIN: &str = r#"if all values in the file are plain text, wrap the list in {"values": [...]}"#;

/// Keys and fields are quoted.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidList {
    #[error("{0}")]
    Json(String),
    #[error("item {number} of the list has no 'key'")]
    NoKey { number: usize },
    #[error(
        "the key {key} has {field} in place of 'value'; a bare list is a Consul export, with base64 in 'value'. \
         For a list from `serf kv export`, restore the {{\"values\": [...]}} around it"
    )]
    NoValue { key: String, field: String },
    #[error(
        "the key {key} is in a namespace or partition, and the cluster has none; remove that field, or the item"
    )]
    Tenant { key: String },
    #[error(
        "the value of {key} is not base64, unlike the others in this Consul export: {reason}; write it in padded standard base64"
    )]
    Damaged { key: String, reason: String },
    #[error(
        "the value of {key} is not base64, as in a Consul export: {reason}; write it in padded standard base64, or, {IF_PLAIN}"
    )]
    NotBase64 { key: String, reason: String },
    #[error(
        "the value of {key} could be plain text, or binary data in base64; if the file is a Consul export with \
         base64, add \"flags\": 0 to this item, and {IF_PLAIN}"
    )]
    Ambiguous { key: String },
}

/// An item whose key or value exceeds its limit.
#[derive(Debug, thiserror::Error)]
#[error("key {}: {source}", quote(.key.as_bytes()))]
pub(super) struct TooLarge {
    pub(super) key: String,
    pub(super) source: StateError,
}

#[derive(Default)]
struct Item {
    key: String,
    flags: Option<u64>,
    value: Option<String>,
    has_tenant: bool,
    unknown_fields: Vec<String>,
}

/// Of a repeated key, the last value is used.
pub(super) fn parse(
    text: &str,
    warnings: &mut Vec<String>,
) -> Result<Vec<Result<Value, TooLarge>>, InvalidList> {
    let items: Vec<Item> =
        serde_json::from_str(text).map_err(|error| InvalidList::Json(describe(text, &error)))?;
    let has_padding = items.iter().any(Item::has_padding);
    let has_flags = items.iter().any(|item| item.flags.is_some());

    let mut values = Vec::new();
    for (index, item) in items.iter().enumerate() {
        item.check_fields(index + 1)?;
        values.push(item.value(item.decode(has_padding, has_flags)?));
    }

    if let Some(field) = items.iter().find_map(|item| item.unknown_fields.first()) {
        warnings.push(format!("unknown fields, such as {}, are ignored", quote(field.as_bytes())));
    }

    let mut keys = HashSet::new();
    let mut repeated = None;
    values.reverse();
    values.retain(|value| {
        let Ok(value) = value else { return true };
        let is_last = keys.insert(value.key.clone());
        if !is_last {
            repeated = Some(quote(value.key.as_bytes()));
        }
        is_last
    });
    values.reverse();
    warnings.extend(repeated.map(|key| format!("keys such as {key} appear twice; the last value is used")));
    Ok(values)
}

impl Item {
    fn has_padding(&self) -> bool {
        self.value.as_ref().is_some_and(|text| text.trim_end().ends_with('=') && decode_base64(text).is_ok())
    }

    fn check_fields(&self, number: usize) -> Result<(), InvalidList> {
        let key = || quote(self.key.as_bytes());
        let is_like_value = |field: &&String| {
            field.to_ascii_lowercase().starts_with("val") || nearest(field, ["value"]).is_some()
        };

        if self.key.is_empty() {
            return Err(InvalidList::NoKey { number });
        }
        if self.has_tenant {
            return Err(InvalidList::Tenant { key: key() });
        }
        match self.unknown_fields.iter().find(is_like_value) {
            Some(field) if self.value.is_none() => {
                Err(InvalidList::NoValue { key: key(), field: quote(field.as_bytes()) })
            }
            _ => Ok(()),
        }
    }

    /// Words such as `true` are valid base64. Padding or `flags` anywhere in the file shows that base64 is meant.
    fn decode(&self, has_padding: bool, has_flags: bool) -> Result<Vec<u8>, InvalidList> {
        let key = || quote(self.key.as_bytes());

        match decode_base64(self.value.as_deref().unwrap_or_default()) {
            Ok(bytes) if has_padding || has_flags || is_text(&bytes) => Ok(bytes),
            Ok(_) => Err(InvalidList::Ambiguous { key: key() }),
            // Wrapping this list would store the other values in their encoded form.
            Err(reason) if has_padding => Err(InvalidList::Damaged { key: key(), reason }),
            Err(reason) => Err(InvalidList::NotBase64 { key: key(), reason }),
        }
    }

    fn value(&self, bytes: Vec<u8>) -> Result<Value, TooLarge> {
        let mut value =
            Value::new(&self.key, bytes).map_err(|source| TooLarge { key: self.key.clone(), source })?;
        value.flags = self.flags.unwrap_or_default();
        Ok(value)
    }
}

fn is_text(bytes: &[u8]) -> bool {
    str::from_utf8(bytes)
        .is_ok_and(|text| text.chars().all(|it| !it.is_control() || it.is_ascii_whitespace()))
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Item {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with 'key' and 'value'")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(field) = map.next_key::<String>()? {
            match field.to_ascii_lowercase().as_str() {
                "key" => self.key = map.next_value::<Option<_>>()?.unwrap_or(self.key),
                "flags" => self.flags = map.next_value::<Option<_>>()?.or(self.flags),
                "value" => self.value = map.next_value::<Option<_>>()?.or(self.value),
                "namespace" | "partition" => {
                    let name: Option<String> = map.next_value()?;
                    self.has_tenant |= name.is_some_and(|name| !name.is_empty() && name != "default");
                }
                other => {
                    map.next_value::<IgnoredAny>()?;
                    if !UNUSED.contains(&other) {
                        self.unknown_fields.push(field);
                    }
                }
            }
        }
        Ok(self)
    }
}
