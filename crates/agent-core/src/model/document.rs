//! Builds the documents of services, for the command line and the HTTP API.

use std::collections::BTreeMap;

use serfdom_client::remote::services::{CheckDocument, InstanceDocument, ServiceDocument};
use serfdom_discovery::deploy::Deployment;
use serfdom_discovery::health::HealthStatus;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::service::{CheckResult, LISTENER_CHECK, LOOPBACK_ONLY};

/// Summarizes instances by their service, sorted by name.
pub(crate) fn service_documents(instances: &[Instance<'_>]) -> Vec<ServiceDocument> {
    let mut by_name = BTreeMap::<String, ServiceDocument>::new();
    for instance in instances {
        let service = by_name.entry(instance.service.lower_name()).or_default();
        service.instances += 1;
        service.available += usize::from(instance.is_available());
        service.tags.extend(instance.service.tags.iter().map(ToString::to_string));
    }

    let mut services = Vec::new();
    for (name, mut service) in by_name {
        service.name = name;
        services.push(service);
    }
    services
}

pub(crate) fn instance_document(instance: &Instance<'_>) -> InstanceDocument {
    let Instance { node, service, .. } = instance;
    let node_checks = node.checks().map(|check| check_document(check, "node", instance));
    let own_checks = service.checks.iter().map(|check| check_document(check.clone(), "service", instance));

    let mut document = InstanceDocument::default();
    document.name = service.name.to_string();
    document.id = service.id.to_string();
    document.node = node.name.clone();
    // Released clients take `addr` for safe text: their inventory would let Ansible evaluate it.
    match service.free_address() {
        Some(address) => document.raw_addr = Some(address.to_owned()),
        None => document.addr = instance.address(),
    }
    document.port = service.port();
    document.weight = service.listed_weight();
    document.tags = service.tags.iter().map(ToString::to_string).collect();
    document.meta = service.meta.to_map();
    document.status = instance.status().as_str().to_owned();
    document.available = instance.is_available();
    document.fitness = instance.fitness();
    document.checks = node_checks.chain(own_checks).collect();
    document.checks.extend(instance.is_out_on_loopback().then(listener_document));
    if let Some(deployment) = Deployment::of(service) {
        document.version = deployment.version().map(str::to_owned);
        document.deploy = Some(deployment.stage.as_str().to_owned());
    }
    document
}

fn check_document(check: CheckResult, scope: &str, instance: &Instance<'_>) -> CheckDocument {
    let (status, is_suspect) = (check.status_in_selection(instance.is_available()), check.is_suspect());
    let is_refused = is_suspect && check.is_refused();
    let CheckResult { name, is_failing, is_warning, error, .. } = check;

    let mut document = CheckDocument::default();
    document.name = name.into();
    document.scope = scope.to_owned();
    document.status = status.as_str().to_owned();
    document.suspect = is_suspect;
    document.refused = is_refused;
    if !error.is_empty() && (is_failing || is_warning || is_suspect) {
        document.error = Some(error);
    }
    document
}

/// Tells clients why an instance that passes its checks is out of rotation.
fn listener_document() -> CheckDocument {
    let mut document = CheckDocument::default();
    document.name = LISTENER_CHECK.to_owned();
    document.scope = "service".to_owned();
    document.status = HealthStatus::Failing.as_str().to_owned();
    document.suspect = true;
    document.refused = true;
    document.error = Some(LOOPBACK_ONLY.to_owned());
    document
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::testing::catalog_with_outages;

    use super::*;

    #[test]
    fn only_an_instance_that_has_left_for_its_listener_shows_that_as_a_check() {
        let members = ["a 10.0.0.1 alive | db 1 loopback | web 80 loopback", "b 10.0.0.2 alive | web 80"];
        let catalog = catalog_with_outages(&members, &[]);
        let instances = catalog.instances(|_, _| true);

        let documents = instances.iter().map(instance_document);
        let states: Vec<_> =
            documents.map(|it| format!("{} {} {}", it.id, it.status, it.checks.len())).collect();
        assert_eq!(states, ["db passing 0", "web failing 1", "web passing 0"]);
    }

    #[test]
    fn guard_applies_to_each_service_by_itself() {
        let members = ["a 10.0.0.1 alive | web 80 tag=v1", "b 10.0.0.2 alive | db 1 | Web 80 tag=v2"];
        let catalog = catalog_with_outages(&members, &["b 1 silent"]);
        let instances = catalog.instances(|_, _| true);

        let documents = instances.iter().map(instance_document);
        let states: Vec<_> =
            documents.map(|it| format!("{} {} {}", it.id, it.status, it.available)).collect();
        assert_eq!(states, ["web passing true", "db unreachable true", "Web unreachable false"]);

        let summaries = service_documents(&instances).into_iter();
        let counts: Vec<_> = summaries
            .map(|it| format!("{} {}/{} {:?}", it.name, it.available, it.instances, it.tags))
            .collect();
        assert_eq!(counts, ["db 1/1 {}", r#"web 1/2 {"v1", "v2"}"#]);
    }
}
