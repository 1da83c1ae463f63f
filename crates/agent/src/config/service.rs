//! A service as a file or a client describes it, and what a node needs to have services.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serfdom::Tags;
use serfdom::proto::serf::{META_MAX, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use serfdom_proto::wire::tags::encode_pairs;
use utoipa::ToSchema;

use super::consul::definition::ConsulService;
use crate::checks::service::{self, Origin, ServiceCheck};
use crate::checks::state::State;
use crate::checks::{Check, CheckSettings, consul};
use crate::model::health::with_failing;
use crate::model::service::announcement::Announcement;
use crate::model::service::{CheckResult, Service, WEIGHT_DEFAULT, default_check_id};
use crate::support::text::logged_name;

/// Maximum size of the tags of a node with services, in bytes. Three bytes after them announce that it has a state.
pub(crate) const TAGS_MAX: usize = META_MAX - 3;

/// A service of this node: an item of `services` in the configuration, or a registration.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object with a name and a port")]
#[non_exhaustive]
pub struct ServiceSettings {
    /// The name in DNS, which all instances share: up to 63 letters, digits, `-` and `_`.
    pub name: String,
    /// The port of the service, from 1 to 65535.
    #[serde(deserialize_with = "port")]
    #[schema(minimum = 1, maximum = 65535)]
    pub port: u16,
    /// The ID, which is unique on this node. If it is empty, the name is the ID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The IP address of the service, if it is not that of the node.
    #[serde(default, deserialize_with = "address", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub address: Option<IpAddr>,
    /// The share of the traffic, relative to other instances: from 1, the default, to 65535.
    #[serde(default = "default_weight", deserialize_with = "weight")]
    #[schema(minimum = 1, maximum = 65535)]
    pub weight: u16,
    /// Words by which clients select instances, such as `v2`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Further data for templates and other readers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// The service is available while all its checks pass.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckSettings>,
}

/// A service with valid settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    /// It is not drained, and has no results of checks.
    pub(crate) service: Service,
    pub(crate) checks: Vec<ServiceCheck>,
    pub(crate) origin: Origin,
    pub(crate) written: Written,
}

/// A service as written, in one of the two formats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Native(ServiceSettings),
    Consul(ConsulService),
}

impl Written {
    pub(crate) fn id(&self) -> &str {
        match self {
            Self::Native(settings) => settings.effective_id(),
            Self::Consul(service) => &service.id,
        }
    }

    /// The error says what is wrong and what to do.
    pub(crate) fn validate(&self, origin: Origin) -> Result<Definition, String> {
        let written = match self {
            Self::Native(settings) => return settings.validate(origin),
            Self::Consul(written) => written,
        };

        let service = written.service();
        service.validate().map_err(|error| error.to_string())?;

        let checks = consul::validate(&written.checks, origin)?;
        Ok(Definition { service, checks, origin, written: self.clone() })
    }
}

impl ServiceSettings {
    /// A service whose ID is its name, without tags and checks.
    pub fn new(name: impl Into<String>, port: u16) -> Self {
        Self {
            name: name.into(),
            port,
            id: String::new(),
            address: None,
            weight: WEIGHT_DEFAULT,
            tags: Vec::new(),
            meta: BTreeMap::new(),
            checks: Vec::new(),
        }
    }

    /// `id`, or else the name.
    pub(crate) fn effective_id(&self) -> &str {
        if self.id.is_empty() { &self.name } else { &self.id }
    }

    /// The error says what is wrong and what to do.
    pub(crate) fn validate(&self, origin: Origin) -> Result<Definition, String> {
        let service = Service {
            id: self.effective_id().into(),
            address: self.address,
            weight: self.weight,
            tags: self.tags.iter().map(Into::into).collect(),
            meta: self.meta.clone().into(),
            ..Service::new(&self.name, self.port)
        };
        service.validate().map_err(|error| error.to_string())?;

        let checks = service::validate(&self.checks, origin)?;
        Ok(Definition { service, checks, origin, written: Written::Native(self.clone()) })
    }
}

impl Definition {
    pub(crate) fn id(&self) -> &str {
        &self.service.id
    }

    /// The IDs of its checks in Consul's API, in their order.
    pub(crate) fn check_ids(&self) -> impl Iterator<Item = String> {
        self.checks.iter().enumerate().map(|(index, check)| match check.details {
            Some(_) => check.name.clone(),
            None => default_check_id(self.id(), index, self.checks.len()),
        })
    }
}

/// Checks that no check with Consul's definition shares its ID with one of another service. Reports name only that ID.
pub(crate) fn check_ids_are_free<'a>(
    definition: &Definition,
    others: impl IntoIterator<Item = &'a Definition>,
) -> Result<(), String> {
    let is_native = |definition: &Definition| matches!(definition.written, Written::Native(_));

    for other in others.into_iter().filter(|other| !is_native(definition) || !is_native(other)) {
        if let Some(id) = other.check_ids().find(|id| definition.check_ids().any(|own| own == *id)) {
            let (id, other) = (logged_name(id.as_bytes()), other.id());
            return Err(format!("a check of the service '{other}' has the ID '{id}' too; set another one"));
        }
    }
    Ok(())
}

/// Checks that these services, and the checks of the node, fit into its member state.
pub(crate) fn check_size<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    node_checks: Vec<CheckResult>,
) -> Result<(), String> {
    let announced = |definition: &Definition| {
        let result =
            |check: &ServiceCheck| CheckResult { details: check.details.clone(), ..passing(&check.name) };
        let checks = definition.checks.iter().map(result).collect();
        Service { checks, ..definition.service.clone() }
    };

    let announcement = Announcement {
        services: definitions.into_iter().map(announced).collect(),
        node_checks,
        ..Announcement::default()
    };
    announcement.check_size().map_err(|error| error.to_string())
}

/// The results of these checks while they pass.
pub(crate) fn all_passing(checks: &[Check]) -> Vec<CheckResult> {
    checks.iter().map(|check| passing(&check.name)).collect()
}

fn passing(name: &str) -> CheckResult {
    State::reported(None).result(name)
}

/// Whether tags are within [`TAGS_MAX`], also while the checks with these names fail.
pub(crate) fn allow_services(tags: &Tags, checks: &str) -> bool {
    let fit = |tags: &Tags| encode_pairs(PROTOCOL_VERSION_MAX, tags.iter()).len() <= TAGS_MAX;
    fit(tags) && fit(&with_failing(tags, checks))
}

/// Checks that a node can announce services. `has_room` is the result of [`allow_services`].
pub(crate) fn check_node(protocol: u8, has_room: bool) -> Result<(), String> {
    if protocol == PROTOCOL_VERSION_MIN {
        return Err("a node with protocol 2 cannot announce services; start it without 'protocol'".into());
    }
    if !has_room {
        return Err(format!(
            "a node with services may have {TAGS_MAX} bytes of tags, with the names of its checks; shorten the tags"
        ));
    }
    Ok(())
}

fn default_weight() -> u16 {
    WEIGHT_DEFAULT
}

fn port<'de, D: Deserializer<'de>>(input: D) -> Result<u16, D::Error> {
    number("port", input)
}

fn weight<'de, D: Deserializer<'de>>(input: D) -> Result<u16, D::Error> {
    number("weight", input)
}

/// Unlike that of serde, the error names the key. [`Service::validate`] rejects 0.
fn number<'de, D: Deserializer<'de>>(key: &str, input: D) -> Result<u16, D::Error> {
    let value = Value::deserialize(input)?;
    let number = value.as_u64().and_then(|number| u16::try_from(number).ok());

    let note = if value.is_string() { ", without quotes" } else { "" };
    number.ok_or_else(|| {
        D::Error::custom(format!("'{key}' is {}; set a number from 1 to 65535{note}", shown(&value)))
    })
}

fn address<'de, D: Deserializer<'de>>(input: D) -> Result<Option<IpAddr>, D::Error> {
    let value = Value::deserialize(input)?;
    if value.is_null() || value == "" {
        return Ok(None);
    }

    match value.as_str().map(str::parse) {
        Some(Ok(address)) => Ok(Some(address)),
        _ => Err(D::Error::custom(format!(
            "'address' is {}; set an IP address, without a port",
            shown(&value)
        ))),
    }
}

fn shown(value: &Value) -> String {
    logged_name(value.to_string().as_bytes())
}
