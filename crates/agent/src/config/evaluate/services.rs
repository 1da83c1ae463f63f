//! The list of services. An invalid item is reported and left out.

use std::collections::BTreeMap;

use serfdom::proto::serf;

use crate::checks::service::Origin;
use crate::checks::{Check, all_failing};
use crate::config::collector::Collector;
use crate::config::service::{
    Definition, ServiceSettings, all_passing, allow_services, check_node, check_size,
};

pub(super) fn evaluate(
    collector: &mut Collector,
    written: &[ServiceSettings],
    node_checks: &[Check],
    node: &serf::Config,
) -> Vec<Definition> {
    let mut services = Vec::new();
    let mut index_of_id = BTreeMap::new();
    for (index, settings) in written.iter().enumerate() {
        let first = *index_of_id.entry(settings.effective_id()).or_insert(index);
        match settings.validate(Origin::Configuration) {
            Ok(service) if first == index => services.push((index, service)),
            Ok(service) => {
                let place =
                    collector.values().location(&key(first)).map_or_else(|| key(first), ToString::to_string);
                let id = service.id();
                reject(
                    collector,
                    index,
                    &format!("the service at {place} has the ID '{id}' too; set another 'id'"),
                );
            }
            Err(problem) => reject(collector, index, &problem),
        }
    }

    let (indices, services): (Vec<_>, Vec<_>) = services.into_iter().unzip();
    let Some(&first) = indices.first() else { return services };

    let has_room = allow_services(&node.tags, &all_failing(node_checks));
    if let Err(problem) = check_node(node.protocol_version, has_room) {
        reject(collector, first, &problem);
    }

    let check_first = |count: usize| check_size(&services[..count], all_passing(node_checks));
    if let Err(problem) = check_first(services.len()) {
        // The error is at the first service that does not fit.
        let counts: Vec<usize> = (1..services.len()).collect();
        let fitting = counts.partition_point(|&count| check_first(count).is_ok());
        reject(collector, indices[fitting], &problem);
    }
    services
}

fn reject(collector: &mut Collector, index: usize, problem: &str) {
    collector.reject(&key(index), format!("Invalid service: {problem}"), "");
}

fn key(index: usize) -> String {
    format!("services[{index}]")
}
