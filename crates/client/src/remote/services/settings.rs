//! The settings of a service, as they appear in a configuration file or a registration.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serfdom::duration::GoDuration;
use serfdom::text::logged_name;
#[doc(inline)]
pub use serfdom_discovery::service::WEIGHT_DEFAULT;

use super::check_settings::CheckSettings;
use crate::remote::duration_text;

/// A service of this node: an item of `services` in the configuration, or a registration.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object with a name and a port")]
#[non_exhaustive]
pub struct ServiceSettings {
    /// The name in DNS, which all instances share: up to 63 letters, digits, `-` and `_`.
    pub name: String,
    /// The port of the service, from 1 to 65535.
    #[serde(deserialize_with = "port")]
    #[cfg_attr(feature = "utoipa", schema(minimum = 1, maximum = 65535))]
    pub port: u16,
    /// The ID, which is unique on this node. If it is empty, the name is the ID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The IP address of the service, if it is not that of the node.
    #[serde(default, deserialize_with = "address", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "utoipa", schema(value_type = Option<String>))]
    pub address: Option<IpAddr>,
    /// The share of the traffic, relative to other instances: from 1, the default, to 65535.
    #[serde(default = "default_weight", deserialize_with = "weight")]
    #[cfg_attr(feature = "utoipa", schema(minimum = 1, maximum = 65535))]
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
    /// How the agent installs a version for `serf deploy`. Only a configuration file can set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "utoipa", schema(value_type = Option<Object>))]
    pub deploy: Option<DeploySettings>,
}

/// The `deploy` setting of a service.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with the command in 'run'")]
#[non_exhaustive]
pub struct DeploySettings {
    /// A command that installs and starts the version in `$SERF_DEPLOY_VERSION`.
    pub run: String,
    /// Instead of `run`, the name of a script in `/etc/serf/deploy.d`, which the deploy bridge runs as root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root_script: Option<String>,
    /// How long the instance is out of rotation before the command starts.
    #[serde(with = "duration_text")]
    pub drain_time: GoDuration,
    /// Time after which the command is killed.
    #[serde(with = "duration_text")]
    pub timeout: GoDuration,
    /// How long the checks of the service may take to pass afterwards.
    #[serde(with = "duration_text")]
    pub health_timeout: GoDuration,
}

impl Default for DeploySettings {
    fn default() -> Self {
        let [drain_time, timeout, health_timeout] = [10, 600, 120].map(|it| Duration::from_secs(it).into());
        Self { run: String::new(), root_script: None, drain_time, timeout, health_timeout }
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
            deploy: None,
        }
    }

    /// The ID under which the agent registers the service: `id`, or else the name.
    pub fn effective_id(&self) -> &str {
        if self.id.is_empty() { &self.name } else { &self.id }
    }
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

/// Reads a port or a weight, with an error that names the key, which serde's own would not. 0 passes here,
/// and the agent rejects it later.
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
