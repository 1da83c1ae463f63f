//! A summary of all instances, for the list of problems and the metrics. It is built in one pass, and is
//! valid until the catalog changes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serfdom_proto::swim::Name;

use super::Catalog;
use crate::deploy::Deployment;
use crate::instance::{Fitness, Instance};
use crate::names::stable_hash;
use crate::node::Node;
use crate::service::Service;

#[derive(Debug, Default)]
pub struct Survey {
    /// The number of instances of each service, by its name in lower case.
    pub services: BTreeMap<String, Count>,
    /// The number of available instances that are suspect or unreachable, for each service that has some.
    pub non_spares: BTreeMap<String, usize>,
    /// The sum of the hashes of the instances in service. Prometheus compares it between agents of any version.
    pub digest: u64,
    /// The live members with a failing check or a drain, sorted by name.
    pub affected: Vec<Arc<Node>>,
    /// The services that other machines are told to reach at a loopback address, each with one such member and that address.
    pub loopback: BTreeMap<String, (Name, String)>,
    /// The instances with a `deploy` command on live members, by the name of their service.
    pub deployed: BTreeMap<String, Vec<Deployed>>,
    /// The services whose instances still have the weight that was set for a canary, each with that weight.
    pub leftover_weights: BTreeMap<String, u16>,
}

#[derive(Debug)]
pub struct Deployed {
    pub node: Name,
    pub id: String,
    pub deployment: Deployment,
    pub is_available: bool,
    /// The reason of the service's drain, such as a failed deploy. It may be empty.
    pub reason: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub instances: usize,
    pub available: usize,
    /// The instances with the weight 0.
    pub standby: usize,
}

impl Survey {
    pub fn of(catalog: &Catalog) -> Self {
        let mut survey = Self::default();
        // A member that is on loopback itself belongs to a cluster on one machine.
        let is_on_network = |node: &Node| node.is_alive() && !is_loopback(node.ip);
        let mut addresses = catalog.nodes().filter(|node| is_on_network(node)).map(|node| node.ip);
        let has_several_machines = addresses.next().is_some_and(|first| addresses.any(|ip| ip != first));

        let mut counts = BTreeMap::<&str, Count>::new();
        let mut weighted = BTreeMap::<String, Vec<&Service>>::new();
        for instance @ Instance { node, service, .. } in catalog.instances(|_, _| true) {
            let count = counts.entry(&service.name).or_default();
            count.instances += 1;
            count.available += usize::from(instance.is_available());
            count.standby += usize::from(service.listed_weight() == 0);

            if instance.is_available() && instance.fitness() != Fitness::Spare {
                *survey.non_spares.entry(service.lower_name()).or_default() += 1;
            }
            if instance.is_in_service() {
                survey.digest = survey.digest.wrapping_add(hash(&instance));
            }
            if let Some(deployment) = Deployment::of(service).filter(|_| node.is_alive()) {
                let (node, id, reason) =
                    (node.id.clone(), service.id.to_string(), service.details().drain_reason.clone());
                survey.deployed.entry(service.lower_name()).or_default().push(Deployed {
                    node,
                    id,
                    deployment,
                    is_available: instance.is_available(),
                    reason,
                });
            }
            if service.details().weight_override.is_some() {
                weighted.entry(service.lower_name()).or_default();
            }
            if has_several_machines && is_on_loopback(service) && is_on_network(node) {
                let place = || (node.id.clone(), service.address_text());
                survey.loopback.entry(service.lower_name()).or_insert_with(place);
            }
        }

        for (name, Count { instances, available, standby }) in counts {
            let count = survey.services.entry(name.to_ascii_lowercase()).or_default();
            count.instances += instances;
            count.available += available;
            count.standby += standby;
        }

        if !weighted.is_empty() {
            for Instance { service, .. } in catalog.instances(|_, _| true) {
                if let Some(all) = weighted.get_mut(&service.lower_name()) {
                    all.push(service);
                }
            }
        }
        let leftovers = weighted.into_iter().filter_map(|(name, all)| Some((name, leftover_weight(&all)?)));
        survey.leftover_weights = leftovers.collect();

        let nodes = catalog.slots().iter().filter_map(|&slot| catalog.at(slot));
        survey.affected = nodes.filter(|node| node.is_alive() && node.is_affected()).cloned().collect();
        survey
    }
}

/// The overridden weight that the instances still share after a canary is gone. `None` if their tags or
/// weights differ, as they do during a canary, or if only one of several has a weight, like a larger machine.
fn leftover_weight(instances: &[&Service]) -> Option<u16> {
    let weights: Vec<_> = instances.iter().filter_map(|it| it.details().weight_override).collect();
    let weight = *weights.first().filter(|weight| **weight > 1)?;

    let are_alike = weights.iter().all(|other| *other == weight)
        && instances.iter().all(|it| it.tags == instances[0].tags);
    (are_alike && weights.len() >= instances.len().min(2)).then_some(weight)
}

fn hash(instance @ Instance { node, service, .. }: &Instance<'_>) -> u64 {
    stable_hash(&[
        node.id.as_bytes(),
        service.id.as_bytes(),
        service.name.as_bytes(),
        instance.address().as_bytes(),
        &service.port.to_be_bytes(),
        &service.weight.to_be_bytes(),
    ])
}

fn is_on_loopback(service: &Service) -> bool {
    let last_label = service.host().and_then(|host| host.trim_end_matches('.').rsplit('.').next());
    service.address.is_some_and(is_loopback)
        || last_label.is_some_and(|it| it.eq_ignore_ascii_case("localhost"))
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{catalog, node};

    fn found(catalog: &Catalog) -> Vec<String> {
        let all = Survey::of(catalog).loopback.into_iter();
        all.map(|(service, (node, address))| format!("{service} {node} {address}")).collect()
    }

    #[test]
    fn each_form_of_loopback_counts_once_for_a_service() {
        let mut named = node("c 10.0.0.3 alive | db 1 | far 1");
        for (service, host) in named.services.iter_mut().zip(["Localhost", "localhost.example"]) {
            Arc::make_mut(service).details.get_or_insert_default().host = host.into();
        }
        let nodes = [
            node("a 10.0.0.1 alive | api 1 address=::1 | web 1 address=127.0.1.1"),
            node("b 10.0.0.2 alive | cache 1 address=::ffff:127.0.0.1 | web 1 address=127.0.0.1"),
            named,
        ];

        let wanted = ["api a ::1", "cache b ::ffff:127.0.0.1", "db c Localhost", "web a 127.0.1.1"];
        assert_eq!(found(&Catalog::of_nodes("a".into(), nodes, false)), wanted);
    }

    #[test]
    fn address_that_no_other_machine_gets_is_fine() {
        for members in [
            &["a 10.0.0.1 alive | web 1 address=127.0.0.1"][..],
            &["a 10.0.0.1 alive | web 1 address=127.0.0.1", "b 10.0.0.1 alive"],
            &["a 10.0.0.1 alive | web 1 address=127.0.0.1", "b 10.0.0.2 left"],
            &["a 127.0.0.1 alive | web 1 address=127.0.0.1", "b 127.0.0.2 alive"],
        ] {
            assert_eq!(found(&catalog(members)), [""; 0], "{members:?}");
        }
    }
}
