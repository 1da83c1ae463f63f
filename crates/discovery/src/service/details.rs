//! The fields that most services and checks lack. Consul's clients register them, and expect them back.

use std::collections::BTreeMap;
use std::ops::Not;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::names::LABEL_MAX;

/// Maximum length of a host name in bytes, as in DNS.
const HOST_MAX: usize = 253;

/// What a service has if it has no details.
pub(super) static NONE: Details = Details {
    host: String::new(),
    warning_weight: None,
    tagged_addresses: BTreeMap::new(),
    ports: Vec::new(),
    socket_path: String::new(),
    locality: None,
    enable_tag_override: false,
    drain_reason: String::new(),
    weight_override: None,
    is_loopback_only: false,
};

/// The rare fields of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(default)]
pub struct Details {
    /// The address of the service if it is not an IP address, or else empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// The weight while a check warns. It may be 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning_weight: Option<u16>,
    /// Further addresses, by a name such as `wan`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
    /// The named ports. The default one is also the port of the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<NamedPort>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub socket_path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Box<ServiceLocality>>,
    /// Consul's `EnableTagOverride`. It has no effect, because only its own agent can change a service.
    #[serde(skip_serializing_if = "Not::not")]
    pub enable_tag_override: bool,
    /// Why the service is drained. It may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub drain_reason: String,
    /// The weight that an operator has set. With 0, the service is drained, and its field `weight` is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight_override: Option<u16>,
    /// Whether its agent has found that it only listens on loopback, and that another instance accepts connections.
    #[serde(rename = "loopback_only", skip_serializing_if = "Not::not")]
    pub is_loopback_only: bool,
}

/// A further address of a service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
pub struct TaggedAddress {
    pub address: String,
    pub port: u16,
}

/// One of several ports of a service, with the keys of Consul's API.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NamedPort {
    pub name: String,
    pub port: u16,
    pub default: bool,
}

/// Where a service runs, with the keys of Consul's API. It selects no instances: the site and zone of the node do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceLocality {
    pub region: String,
    pub zone: String,
}

/// The rare fields of a check. The name of a check that has them is its ID in Consul's API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(default)]
pub struct CheckDetails {
    /// The name for people, which need not be unique.
    pub title: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub notes: String,
    /// Consul's `Type`, such as `http` or `ttl`.
    pub kind: String,
    /// Consul's `Interval` as Go prints it, such as `1m30s`. It is empty if the check sets none.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub interval: CompactString,
    /// Consul's `Timeout`, in the same form as `interval`.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub timeout: CompactString,
}

/// A host name is safe in DNS, in URLs and in configuration files. Names of containers may have `_`.
pub(super) fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=LABEL_MAX).contains(&label.len())
            && !label.starts_with('-')
            && label.chars().all(|character| character.is_ascii_alphanumeric() || "-_".contains(character))
    };
    let name = text.strip_suffix('.').unwrap_or(text);

    // Digits and dots alone are a mistyped IP address.
    let is_number = name.chars().all(|character| character.is_ascii_digit() || character == '.');
    name.len() <= HOST_MAX && name.split('.').all(is_label) && !is_number
}
