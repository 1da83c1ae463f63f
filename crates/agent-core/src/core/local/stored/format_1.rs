//! The registrations that version 0.1.0 restores. It reads only format 1, and takes a file with any other key for damaged.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;
use serfdom_config::ServiceSettings;
use serfdom_config::consul::definition::ConsulService;
use serfdom_discovery::service::{ID_MAX, Service, Strictness};

/// Each has spaces between its keys.
struct Keys {
    service: &'static str,
    check: &'static str,
}

const NATIVE: Keys = Keys {
    service: "name id port address weight tags meta checks",
    check: "name http tcp run ttl every timeout falls rises remove_after server_name tls_ca_file tls_skip_verify",
};

const CONSUL: Keys = Keys {
    service: "id name address port passing_weight warning_weight tags meta tagged_addresses enable_tag_override checks",
    check: "id name notes status http method header body tls_server_name tls_skip_verify tcp args ttl interval timeout \
            deregister_critical_service_after success_before_passing failures_before_critical",
};

/// Whether format 1 has all keys of these registrations.
pub(super) fn has_keys_of(native: &[ServiceSettings], consul: &[ConsulService]) -> bool {
    newer_keys(native, consul).is_empty()
}

/// The keys of these registrations that format 1 lacks.
pub(super) fn newer_keys(native: &[ServiceSettings], consul: &[ConsulService]) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    keys.extend(native.iter().flat_map(|service| NATIVE.missing_for(service)));
    keys.extend(consul.iter().flat_map(|service| CONSUL.missing_for(service)));
    keys
}

/// Whether version 0.1.0 accepts the name, ID, address, tags and metadata of a service.
pub(super) fn accepts_texts_of(written: &ConsulService) -> bool {
    let service = written.service();
    let has_plain_name = service.name.len() <= ID_MAX && service.safe_name() == service.lower_name();

    // It had the strict rules, except that a name could have dots and the port could be missing.
    let rest = Service { name: "name".into(), port: 1, ..service };
    has_plain_name && rest.free_address().is_none() && rest.validate(Strictness::Strict).is_ok()
}

impl Keys {
    fn missing_for(&self, service: &impl Serialize) -> Vec<String> {
        let service = serde_json::to_value(service).unwrap_or_default();
        let checks = service["checks"].as_array().into_iter().flatten();

        other_keys(&service, self.service)
            .chain(checks.flat_map(|check| other_keys(check, self.check)))
            .collect()
    }
}

fn other_keys(object: &Value, known: &str) -> impl Iterator<Item = String> {
    let keys = object.as_object().into_iter().flat_map(|object| object.keys());
    keys.filter(move |key| !known.split(' ').any(|known| known == *key)).cloned()
}
