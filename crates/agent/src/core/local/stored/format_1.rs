//! The keys of registrations in format 1. Version 0.1.0 takes a file with any other key for damaged.

use serde::Serialize;
use serde_json::Value;

use crate::config::ServiceSettings;
use crate::config::consul::definition::ConsulService;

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
    native.iter().all(|service| NATIVE.cover(service)) && consul.iter().all(|service| CONSUL.cover(service))
}

impl Keys {
    fn cover(&self, service: &impl Serialize) -> bool {
        let service = serde_json::to_value(service).unwrap_or_default();
        let mut checks = service["checks"].as_array().into_iter().flatten();

        has_only(&service, self.service) && checks.all(|check| has_only(check, self.check))
    }
}

fn has_only(object: &Value, keys: &str) -> bool {
    object
        .as_object()
        .is_some_and(|object| object.keys().all(|key| keys.split(' ').any(|known| known == key)))
}
