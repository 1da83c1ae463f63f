//! The services of `services` and of `consul_config_dir`. An invalid one is reported and left out.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use serfdom::proto::serf;
use serfdom_client::remote::services::ServiceSettings;

use crate::checks::service::Origin;
use crate::checks::{Check, all_failing};
use crate::config::collector::Collector;
use crate::config::consul::directory;
use crate::config::diagnostic::{Kind, Location};
use crate::config::service::admission::{CheckIds, all_passing, allow_services, check_node, check_size};
use crate::config::service::{Definition, Written};

/// Where a service is written.
enum Place {
    /// An item of `services`, such as `services[0]`.
    Key(String),
    ConsulFile(Location),
}

pub(super) fn evaluate(
    collector: &mut Collector,
    node_checks: &[Check],
    node: &serf::Config,
) -> Vec<Definition> {
    let written = written(collector);

    let mut services = Vec::new();
    let mut places = Vec::new();
    let mut check_ids = CheckIds::default();
    let mut index_of_id = BTreeMap::new();
    for (index, (place, service)) in written.iter().enumerate() {
        let first = *index_of_id.entry(service.id()).or_insert(index);
        let service = match Definition::new(service.clone(), Origin::Configuration) {
            Ok(service) => service,
            Err(problem) => {
                place.reject(collector, problem);
                continue;
            }
        };

        if first != index {
            let (other, id) = (written[first].0.describe(collector), service.id());
            place
                .reject(collector, format!("the service at {other} has the ID '{id}' too; set another 'id'"));
        } else if let Err(problem) = check_ids.check(&service) {
            place.reject(collector, problem);
        } else {
            check_ids.add(&service);
            services.push(service);
            places.push(place);
        }
    }
    let Some(first) = places.first() else { return services };

    let has_room = allow_services(&node.announced_tags(&node.tags), &all_failing(node_checks));
    if let Err(problem) = check_node(node.protocol_version, has_room) {
        first.reject(collector, problem);
    }

    if let Err((position, problem)) = check_size(&services, &all_passing(node_checks)) {
        places[position].reject(collector, problem);
    }
    services
}

fn written(collector: &mut Collector) -> Vec<(Place, Written)> {
    let services: Vec<ServiceSettings> = collector.values().get("services");
    let consul_dir: String = collector.values().get("consul_config_dir");

    let mut written = Vec::new();
    for (index, service) in services.into_iter().enumerate() {
        written.push((Place::Key(format!("services[{index}]")), Written::Native(service)));
    }

    if !consul_dir.is_empty() {
        let files = directory::read(collector, Path::new(&consul_dir));
        for (location, _) in files.node_checks {
            collector.report_source(Kind::Value, &location, "a check of the node is not supported", "");
        }
        for (location, service) in files.services {
            written.push((Place::ConsulFile(location), Written::Consul(service)));
        }
    }
    written
}

impl Place {
    fn describe(&self, collector: &Collector) -> String {
        match self {
            Self::Key(key) => {
                collector.values().location(key).map_or_else(|| key.clone(), ToString::to_string)
            }
            Self::ConsulFile(location) => location.to_string(),
        }
    }

    fn reject(&self, collector: &mut Collector, problem: impl Display) {
        let text = format!("Invalid service: {problem}");
        match self {
            Self::Key(key) => collector.reject(key, text, ""),
            Self::ConsulFile(location) => collector.report_source(Kind::Value, location, text, ""),
        }
    }
}
