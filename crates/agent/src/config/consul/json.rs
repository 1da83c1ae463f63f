//! Reads Consul's definitions from JSON. Keys match in any case and with any underscores, and `null` is no value.

mod check;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;
use serfdom::duration::GoDuration;

use super::check::{ConsulCheck, default_check_id};
use super::definition::ConsulService;
use super::status::ConsulStatus;
use crate::checks::outcome::Outcome;
use crate::model::service::WEIGHT_DEFAULT;
use crate::model::service::details::TaggedAddress;
use crate::support::text::logged_name;

const NUMBER: &str = "a number from 0 to 65535, without quotes";

/// Why a definition is not accepted, and what to do. No text quotes a value that may be secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("{0} is not a JSON object; write it in braces")]
    NoObject(&'static str),
    #[error("{object} has '{}' in two spellings; remove one", logged_name(.key.as_bytes()))]
    TwoSpellings { object: &'static str, key: String },
    #[error("'{key}' is invalid; set {expected}")]
    Type { key: &'static str, expected: &'static str },
    #[error("'{key}' is '{}'; set a time with a unit, such as \"10s\"", logged_name(.text.as_bytes()))]
    Time { key: &'static str, text: String },
    #[error("'Status' is '{}'; set passing, warning or critical", logged_name(.0.as_bytes()))]
    Status(String),
    #[error("set 'Status' to passing, warning or critical")]
    NoStatus,
    #[error("{0} has no name; set 'Name'")]
    NoName(&'static str),
    #[error("set 'Passing' in 'Weights' to a number from 1 to 65535")]
    NoWeight,
    #[error(
        "the agent runs no check with '{0}'; use 'HTTP', 'TCP' or 'TTL', or 'Args' in a file in 'consul_config_dir'"
    )]
    Command(&'static str),
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
}

/// What Consul would accept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unsupported {
    #[error(
        "a client cannot register a check of the whole node; set 'ServiceID', or add the check to 'checks' in the \
         agent's configuration"
    )]
    NodeCheck,
    #[error("Serfdom has no service mesh; remove 'Kind', 'Proxy' and 'Connect' from the service")]
    Mesh,
    #[error("Serfdom cannot run a check with '{0}'; use 'HTTP', 'TCP' or 'TTL'")]
    Kind(&'static str),
}

/// Reads a service. Adds the keys that have no effect to `ignored`.
pub(crate) fn service(value: Value, ignored: &mut Vec<String>) -> Result<ConsulService, Rejection> {
    let mut object = Object::of("the service", value)?;
    reject_mesh(&mut object)?;

    let name = object.text("Name")?;
    if name.is_empty() {
        return Err(Rejection::NoName("the service"));
    }
    let id = or_default(object.text("ID")?, || name.clone());
    let (passing_weight, warning_weight) = weights(object.take("Weights"), ignored)?;

    let mut written: Vec<Value> = object.take("Check").into_iter().collect();
    written.extend(object.read::<Vec<Value>>("Checks", "a list of checks")?);
    written.retain(|check| !is_blank(check));

    let count = written.len();
    let mut checks = Vec::new();
    for (index, value) in written.into_iter().enumerate() {
        let mut object = Object::of("a check", value)?;
        let mut check = check::read(&mut object)?;
        object.finish(ignored);

        check.id = or_default(check.id, || default_check_id(&id, index, count));
        check.name = or_default(check.name, || format!("Service '{name}' check"));
        checks.push(check);
    }

    let service = ConsulService {
        id,
        name,
        address: object.text("Address")?,
        port: object.read("Port", NUMBER)?,
        passing_weight,
        warning_weight,
        tags: object.read("Tags", "a list of texts")?,
        meta: object.read("Meta", "an object whose values are texts")?,
        tagged_addresses: tagged_addresses(object.read("TaggedAddresses", "an object")?, ignored)?,
        enable_tag_override: object.read("EnableTagOverride", "true or false")?,
        checks,
    };
    object.finish(ignored);
    Ok(service)
}

/// Reads a check that is registered alone. Also returns the ID of its service, or `None` for a check of the node.
pub(crate) fn check_of_service(value: Value) -> Result<(Option<String>, ConsulCheck), Rejection> {
    let mut object = Object::of("the check", value)?;
    let mut check = check::read(&mut object)?;
    if check.name.is_empty() {
        return Err(Rejection::NoName("the check"));
    }
    check.id = or_default(check.id, || check.name.clone());

    let service = object.text("ServiceID")?;
    Ok(((!service.is_empty()).then_some(service), check))
}

/// Reads the report for a `TTL` check.
pub(crate) fn report(value: Value) -> Result<Outcome, Rejection> {
    let mut object = Object::of("the report", value)?;
    let status = object.status()?.ok_or(Rejection::NoStatus)?;
    Ok(Outcome::new(status.into(), object.text("Output")?))
}

fn reject_mesh(service: &mut Object) -> Result<(), Rejection> {
    // An empty sidecar asks for one with all defaults.
    let mut connect = Object::of("'Connect'", service.take("Connect").unwrap_or_default())?;
    let uses_connect =
        connect.take("SidecarService").is_some() || connect.has("Native") || connect.has("Proxy");

    let kind = service.text("Kind")?;
    if uses_connect || service.has("Proxy") || !matches!(kind.as_str(), "" | "typical") {
        return Err(Unsupported::Mesh.into());
    }
    Ok(())
}

/// The weights while the service passes, and while it warns.
fn weights(value: Option<Value>, ignored: &mut Vec<String>) -> Result<(u16, u16), Rejection> {
    let Some(value) = value else { return Ok((WEIGHT_DEFAULT, WEIGHT_DEFAULT)) };

    let mut object = Object::of("'Weights'", value)?;
    let (passing, warning) = (object.read("Passing", NUMBER)?, object.read("Warning", NUMBER)?);
    object.finish(ignored);

    if passing == 0 {
        return Err(Rejection::NoWeight);
    }
    Ok((passing, warning))
}

fn tagged_addresses(
    written: BTreeMap<String, Value>,
    ignored: &mut Vec<String>,
) -> Result<BTreeMap<String, TaggedAddress>, Rejection> {
    let mut addresses = BTreeMap::new();
    for (name, value) in written {
        let mut object = Object::of("a tagged address", value)?;
        addresses.insert(
            name,
            TaggedAddress { address: object.text("Address")?, port: object.read("Port", NUMBER)? },
        );
        object.finish(ignored);
    }
    Ok(addresses)
}

fn or_default(text: String, default: impl FnOnce() -> String) -> String {
    if text.is_empty() { default() } else { text }
}

/// Whether a value sets nothing. Clients in typed languages send such values for all keys that they do not use.
fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(_) => value == 0,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_blank),
    }
}

/// The members of an object that are not read yet: the key as written and the value, by their folded key.
struct Object(BTreeMap<String, (String, Value)>);

impl Object {
    fn of(what: &'static str, value: Value) -> Result<Self, Rejection> {
        let written = match value {
            Value::Object(members) => members,
            Value::Null => serde_json::Map::new(),
            _ => return Err(Rejection::NoObject(what)),
        };

        let mut members = BTreeMap::new();
        for (key, value) in written.into_iter().filter(|(_, value)| !value.is_null()) {
            if let Some((key, _)) = members.insert(folded(&key), (key, value)) {
                return Err(Rejection::TwoSpellings { object: what, key });
            }
        }
        Ok(Self(members))
    }

    fn take(&mut self, key: &str) -> Option<Value> {
        self.0.remove(&folded(key)).map(|(_, value)| value)
    }

    fn has(&self, key: &str) -> bool {
        self.0.get(&folded(key)).is_some_and(|(_, value)| !is_blank(value))
    }

    /// A missing key has the default.
    fn read<T: DeserializeOwned + Default>(
        &mut self,
        key: &'static str,
        expected: &'static str,
    ) -> Result<T, Rejection> {
        let Some(value) = self.take(key) else { return Ok(T::default()) };
        serde_json::from_value(value).map_err(|_| Rejection::Type { key, expected })
    }

    fn text(&mut self, key: &'static str) -> Result<String, Rejection> {
        self.read(key, "a text in quotes")
    }

    /// A text such as `1m30s`, or a number of nanoseconds.
    fn time(&mut self, key: &'static str) -> Result<GoDuration, Rejection> {
        let text = match self.take(key).filter(|value| !is_blank(value)) {
            None => return Ok(GoDuration::default()),
            Some(Value::String(text)) => text,
            Some(Value::Number(number)) => format!("{number}ns"),
            Some(other) => other.to_string(),
        };

        match text.parse() {
            Ok(time) if !text.starts_with('-') => Ok(time),
            _ => Err(Rejection::Time { key, text }),
        }
    }

    fn status(&mut self) -> Result<Option<ConsulStatus>, Rejection> {
        let word = self.text("Status")?;
        if word.is_empty() {
            return Ok(None);
        }
        ConsulStatus::parse(&word).map(Some).ok_or(Rejection::Status(word))
    }

    fn finish(self, ignored: &mut Vec<String>) {
        ignored.extend(self.0.into_values().filter(|(_, value)| !is_blank(value)).map(|(key, _)| key));
    }
}

fn folded(key: &str) -> String {
    key.replace('_', "").to_ascii_lowercase()
}
