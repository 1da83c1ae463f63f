//! A service with Consul's definition, as the agent stores it.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serfdom_discovery::service::Service;
use serfdom_discovery::service::details::{Details, NamedPort, ServiceLocality, TaggedAddress};

use super::check::ConsulCheck;

/// A service as written, with the defaults of its ID and weights.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConsulService {
    pub id: String,
    pub name: String,
    /// An IP address, a host name, or empty for the address of the node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) address: String,
    /// 0 if it has none.
    pub(crate) port: u16,
    pub(crate) passing_weight: u16,
    pub(crate) warning_weight: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) tags: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) meta: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tagged_addresses: BTreeMap<String, TaggedAddress>,
    /// The default among them is also the port of the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ports: Vec<NamedPort>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) socket_path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) locality: Option<Box<ServiceLocality>>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) enable_tag_override: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<ConsulCheck>,
}

impl ConsulService {
    /// The service without its checks. It is not validated.
    pub fn service(&self) -> Service {
        // Java writes an IPv6 address in brackets.
        let bare = self.address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let address = bare.unwrap_or(&self.address).parse().ok();

        let details = Details {
            host: if address.is_some() { String::new() } else { self.address.clone() },
            warning_weight: Some(self.warning_weight),
            tagged_addresses: self.tagged_addresses.clone(),
            ports: self.ports.clone(),
            socket_path: self.socket_path.clone(),
            locality: self.locality.clone(),
            enable_tag_override: self.enable_tag_override,
            ..Details::default()
        };
        Service {
            id: self.id.as_str().into(),
            address,
            weight: self.passing_weight,
            tags: self.tags.iter().map(Into::into).collect(),
            meta: self.meta.clone().into(),
            // Agents of 0.1.0 accept a name with dots, and the port 0, only from a record with details.
            details: Some(Box::new(details)),
            ..Service::new(&self.name, self.port)
        }
    }

    /// Adds the checks of an earlier definition whose IDs this one lacks.
    pub fn keep_checks_of(&mut self, earlier: &Self) {
        for check in &earlier.checks {
            if self.checks.iter().all(|own| own.id != check.id) {
                self.checks.push(check.clone());
            }
        }
    }
}
