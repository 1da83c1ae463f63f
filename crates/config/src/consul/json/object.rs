//! Takes typed values from an object. Keys match in any case and with any underscores, and `null` is no value.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;
use serfdom::duration::GoDuration;
use serfdom_discovery::check::service::Origin;

use super::rejection::{Rejection, Remark};
use crate::consul::status::ConsulStatus;

/// The keys that have a time.
const TIMES: [&str; 4] = ["TTL", "Interval", "Timeout", "DeregisterCriticalServiceAfter"];
/// The keys of services and checks that have an object.
const BLOCKS: [&str; 9] =
    ["Check", "Checks", "Connect", "Header", "Locality", "Meta", "Proxy", "TaggedAddresses", "Weights"];
/// Clients in Go send times as nanoseconds. A number below this one, 10 ms, was probably meant in another unit.
const NANOSECONDS_MIN: f64 = 1e7;

/// The members of an object that are not read yet: the key as written and the value, by their folded key.
pub(super) struct Object(BTreeMap<String, (String, Value)>);

impl Object {
    /// Of a key in two spellings, the later value holds, and objects are merged.
    pub(super) fn of(what: &'static str, value: Value) -> Result<Self, Rejection> {
        let written = match value {
            Value::Object(members) => members,
            Value::Null => serde_json::Map::new(),
            _ => return Err(Rejection::NoObject(what)),
        };

        let mut members: BTreeMap<String, (String, Value)> = BTreeMap::new();
        for (key, value) in written.into_iter().filter(|(_, value)| !value.is_null()) {
            match (members.get_mut(&folded(&key)), value) {
                (Some((_, Value::Object(earlier))), Value::Object(later)) => earlier.extend(later),
                // Consul has separate fields for a key with and without underscores, and uses the one that is set.
                (Some((earlier, _)), value) if is_blank(&value) && !earlier.eq_ignore_ascii_case(&key) => {}
                (_, value) => {
                    members.insert(folded(&key), (key, value));
                }
            }
        }
        Ok(Self(members))
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Value> {
        self.0.remove(&folded(key)).map(|(_, value)| value)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.0.get(&folded(key)).is_some_and(|(_, value)| !is_blank(value))
    }

    /// Whether no member sets anything. Clients in Go write a time that is not set as `0s`.
    pub(super) fn is_unset(&self) -> bool {
        let is_no_time =
            |text: &str| text.parse::<GoDuration>().is_ok_and(|time| time == GoDuration::default());
        self.0.values().all(|(_, value)| is_blank(value) || value.as_str().is_some_and(is_no_time))
    }

    /// A missing key has the default.
    pub(super) fn read<T: DeserializeOwned + Default>(
        &mut self,
        key: &'static str,
        expected: &'static str,
    ) -> Result<T, Rejection> {
        let Some(value) = self.take(key) else { return Ok(T::default()) };
        serde_json::from_value(value).map_err(|_| Rejection::Type { key, expected })
    }

    pub(super) fn text(&mut self, key: &'static str) -> Result<String, Rejection> {
        self.read(key, "a text in quotes")
    }

    pub(super) fn texts(&mut self, key: &'static str) -> Result<Vec<String>, Rejection> {
        self.read(key, "a list of texts").map(without_nulls)
    }

    pub(super) fn text_map(&mut self, key: &'static str) -> Result<BTreeMap<String, String>, Rejection> {
        let map: BTreeMap<String, Option<String>> = self.read(key, "an object whose values are texts")?;
        Ok(map.into_iter().map(|(name, text)| (name, text.unwrap_or_default())).collect())
    }

    pub(super) fn list_map(&mut self, key: &'static str) -> Result<BTreeMap<String, Vec<String>>, Rejection> {
        let map: BTreeMap<String, Option<_>> = self.read(key, "an object whose values are lists of texts")?;
        Ok(map.into_iter().map(|(name, texts)| (name, without_nulls(texts.unwrap_or_default()))).collect())
    }

    /// A text such as `1m30s`, or a number of nanoseconds. A negative time is not set.
    pub(super) fn time(&mut self, key: &'static str) -> Result<GoDuration, Rejection> {
        let text = match self.take(key).filter(|value| !is_blank(value)) {
            None => return Ok(GoDuration::default()),
            Some(Value::String(text)) => text,
            Some(Value::Number(number)) => format!("{number}ns"),
            Some(other) => other.to_string(),
        };

        match text.parse() {
            Ok(_) if text.starts_with('-') => Ok(GoDuration::default()),
            Ok(time) => Ok(time),
            Err(_) => Err(Rejection::Time { key, text }),
        }
    }

    /// Adds a remark for each time that is a bare number. Consul accepts those only in requests.
    pub(super) fn review_times(&self, origin: Origin, remarks: &mut Vec<Remark>) {
        let is_doubtful =
            |time: f64| time > 0.0 && (origin == Origin::Configuration || time < NANOSECONDS_MIN);
        for key in TIMES {
            if let Some((_, Value::Number(number))) = self.0.get(&folded(key))
                && number.as_f64().is_some_and(is_doubtful)
            {
                remarks.push(Remark::NoUnit { key, number: number.clone() });
            }
        }
    }

    /// Rejects `service "web" { ... }` in a file, which has all its keys one level too deep.
    pub(super) fn reject_label(&self, what: &'static str, origin: Origin) -> Result<(), Rejection> {
        let is_label = |(key, value): &(String, Value)| value.is_object() && !is_among(key, &BLOCKS);
        let members: Vec<_> = self.0.values().filter(|(_, value)| !is_blank(value)).collect();
        match members.first() {
            Some((label, _)) if origin == Origin::Configuration && members.iter().copied().all(is_label) => {
                Err(Rejection::Label { what, label: label.clone() })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn status(&mut self) -> Result<Option<ConsulStatus>, Rejection> {
        let word = self.text("Status")?;
        if word.is_empty() {
            return Ok(None);
        }
        ConsulStatus::parse(&word).map(Some).ok_or(Rejection::Status(word))
    }

    /// Adds a remark for each member that is set and was not read.
    pub(super) fn finish(mut self, remarks: &mut Vec<Remark>) {
        for key in ["Namespace", "Partition"] {
            if self.take(key).is_some_and(|name| !is_blank(&name) && name != "default") {
                remarks.push(Remark::Tenant(key));
            }
        }

        for (key, value) in self.0.into_values().filter(|(_, value)| !is_blank(value)) {
            remarks.push(if has_check(value) { Remark::MisnamedCheck(key) } else { Remark::Ignored(key) });
        }
    }
}

pub(super) fn or_default(text: String, default: impl FnOnce() -> String) -> String {
    if text.is_empty() { default() } else { text }
}

fn has_check(value: Value) -> bool {
    match value {
        Value::Array(items) => items.into_iter().any(has_check),
        other => Object::of("a check", other).is_ok_and(|object| object.has("Interval") || object.has("TTL")),
    }
}

/// As in Go, `null` is an empty text.
fn without_nulls(texts: Vec<Option<String>>) -> Vec<String> {
    texts.into_iter().map(Option::unwrap_or_default).collect()
}

/// Whether a value sets nothing. Clients in typed languages send such values for all keys that they do not use.
pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(_) => value == 0,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_blank),
    }
}

pub(super) fn is_time(key: &str) -> bool {
    is_among(key, &TIMES)
}

fn is_among(key: &str, keys: &[&str]) -> bool {
    let key = folded(key);
    keys.iter().any(|other| other.eq_ignore_ascii_case(&key))
}

fn folded(key: &str) -> String {
    let mut folded = key.to_ascii_lowercase();
    folded.retain(|character| character != '_');
    folded
}
