//! The services of `services` and of `consul_config_dir`, and Consul's checks of the node.
//! An invalid one is reported and left out.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::path::Path;

use serfdom_client::remote::services::ServiceSettings;
use serfdom_discovery::check::service::Origin;
use serfdom_discovery::check::{Check, all_failing};
use serfdom_discovery::definition::Definition;
use serfdom_discovery::definition::admission::{
    CheckIds, all_passing, allow_services, check_names, check_node, check_size,
};
use serfdom_support::text::printable;

use super::exposure::NO_DEPLOYS;
use crate::collector::Collector;
use crate::consul::check::ConsulCheck;
use crate::consul::directory::{self, Definitions};
use crate::diagnostic::{Kind, Location};
use crate::service::{Written, define_node};

/// Where a service or a check of the node is written.
enum Place {
    /// An item of `services`, such as `services[0]`.
    Key(String),
    ConsulFile(Location),
    NodeCheck(Location),
}

/// Reads `consul_config_dir`, if it is set.
pub(super) fn read_consul_files(collector: &mut Collector) -> Definitions {
    let consul_dir: String = collector.values().get("consul_config_dir");
    if consul_dir.is_empty() {
        return Definitions::default();
    }

    let native = native(collector);
    let ids = native.iter().map(|(_, service)| service.id()).collect();
    directory::read(collector, Path::new(&consul_dir), &ids)
}

pub(super) fn evaluate(
    collector: &mut Collector,
    files: Definitions,
    node_checks: &[Check],
    node: &serfdom::Config,
) -> Vec<Definition> {
    let mut written = native(collector);
    for (place, service) in &written {
        if !matches!(service, Written::Native(settings) if settings.deploy.is_some()) {
            continue;
        }
        if node.data_dir.is_none() {
            place.reject(
                collector,
                "'deploy' needs a 'data_dir', where the agent remembers the installed version",
            );
        }
        if !node.exchanges_values && collector.is_complete() {
            place.reject(collector, NO_DEPLOYS);
        }
    }
    for (location, service) in files.services {
        written.push((Place::ConsulFile(location), Written::Consul(service)));
    }

    let mut services = Vec::new();
    let mut places = Vec::new();
    let mut check_ids = CheckIds::default();
    let mut index_of_id = BTreeMap::new();
    for (index, (place, service)) in written.iter().enumerate() {
        let first = *index_of_id.entry(service.id()).or_insert(index);
        let service = match service.define(Origin::Configuration) {
            Ok(service) => service,
            Err(problem) => {
                place.reject(collector, problem);
                continue;
            }
        };

        if first != index {
            let (other, id) = (written[first].0.describe(collector), printable(service.id()));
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

    let of_node = node_definition(collector, files.node_checks, &check_ids, node_checks);
    if let Some((place, definition)) = &of_node {
        services.push(definition.clone());
        places.push(place);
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

/// The node with its valid checks, and the place of the last one. `None` without any.
fn node_definition(
    collector: &mut Collector,
    written: Vec<(Location, ConsulCheck)>,
    of_services: &CheckIds,
    native: &[Check],
) -> Option<(Place, Definition)> {
    let define = |checks: &[ConsulCheck]| -> Result<Definition, Box<dyn Error>> {
        let definition = define_node(checks.to_vec())?;
        of_services.check(&definition)?;
        check_names(&definition, &all_passing(native))?;
        Ok(definition)
    };

    let mut node = None;
    let mut valid = Vec::new();
    for (location, check) in written {
        let place = Place::NodeCheck(location);
        valid.push(check);
        match define(&valid) {
            Ok(definition) => node = Some((place, definition)),
            Err(problem) => {
                place.reject(collector, problem);
                valid.pop();
            }
        }
    }
    node
}

fn native(collector: &Collector) -> Vec<(Place, Written)> {
    let services: Vec<ServiceSettings> = collector.values().get("services");

    let mut written = Vec::new();
    for (index, service) in services.into_iter().enumerate() {
        written.push((Place::Key(format!("services[{index}]")), Written::Native(service)));
    }
    written
}

impl Place {
    fn describe(&self, collector: &Collector) -> String {
        match self {
            Self::Key(key) => {
                collector.values().location(key).map_or_else(|| key.clone(), ToString::to_string)
            }
            Self::ConsulFile(location) | Self::NodeCheck(location) => location.to_string(),
        }
    }

    fn reject(&self, collector: &mut Collector, problem: impl Display) {
        let subject = if matches!(self, Self::NodeCheck(_)) { "check of the node" } else { "service" };
        let text = format!("Invalid {subject}: {problem}");
        match self {
            Self::Key(key) => collector.reject(key, text, ""),
            Self::ConsulFile(location) | Self::NodeCheck(location) => {
                collector.report_source(Kind::Value, location, text, "")
            }
        }
    }
}
