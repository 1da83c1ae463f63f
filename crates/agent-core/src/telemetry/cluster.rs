//! The agent's view of its cluster, for Prometheus. It is computed for each request.
//!
//! Prometheus compares the digests of all agents. So they must not change between versions, and must omit what healthy
//! agents see differently: round trips, reachability, and members that are gone.

use std::time::{Duration, Instant};

use serfdom::proto::serf::Readiness;
use serfdom::{Member, Serf, Status};
use serfdom_client::remote::problems::Problem;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::names::stable_hash;

use crate::model::document::service_documents;

/// Maximum number of services with series, apart from those of the local node. Peers choose the names, and Prometheus
/// stores each of them for each agent.
const SERVICES_MAX: usize = 500;
/// Maximum number of problems with series. Each agent lists those of all members.
const PROBLEMS_MAX: usize = 100;
/// How long a service without instances keeps its series. A comparison with a missing series raises no alert.
const RETENTION: Duration = Duration::from_secs(3600);
/// Digests have 24 bits. That shows a difference, but is too short to test guesses of a secret value and its stamp.
const DIGEST_MASK: u64 = (1 << 24) - 1;

/// What the agent does not have completely yet is `None` or empty, so a start looks like no outage.
#[derive(Default)]
pub(crate) struct ClusterView {
    pub(super) lost_sites: usize,
    /// The members that flap, each with its recent outages. The history limits their number.
    pub(super) flapping: Vec<(String, usize)>,
    /// The files whose templates fail, also those of `serf render`. Each occurs once.
    pub(crate) failing_files: Vec<String>,
    /// Errors are first.
    pub(crate) problems: Vec<Problem>,
    pub(super) services: Vec<ServiceCount>,
    /// The number of services with an instance, also beyond [`SERVICES_MAX`].
    pub(super) service_total: Option<usize>,
    pub(super) members_digest: Option<u64>,
    pub(super) services_digest: Option<u64>,
    pub(super) values_digest: Option<u64>,
}

#[derive(Clone)]
pub(super) struct ServiceCount {
    pub(super) name: String,
    pub(super) instances: usize,
    pub(super) available: usize,
    /// The instances with the weight 0.
    pub(super) standby: usize,
    /// The last request at which the service had an instance.
    seen: Instant,
}

impl ClusterView {
    /// The part of the view that the node has.
    pub(crate) fn of(serf: &Serf) -> Self {
        let mut view = Self { lost_sites: serf.lost_sites().len(), ..Self::default() };

        if serf.readiness() >= Readiness::HasMembers {
            view.members_digest = Some(members_digest(&serf.members()));
        }
        if serf.stats().gauges.values_confirmed {
            view.values_digest = Some(serf.values().digest() & DIGEST_MASK);
        }
        view
    }

    /// The labels of the series for the problems. Several problems can share one.
    pub(super) fn problem_labels(&self) -> Vec<[(&'static str, &str); 4]> {
        let mut series = Vec::new();
        for Problem { code, severity, node, service, .. } in &self.problems {
            let service = service.as_deref().unwrap_or_default();
            let labels = [
                ("code", code.as_str()),
                ("level", severity.as_str()),
                ("member", node),
                ("service", service),
            ];
            if series.len() < PROBLEMS_MAX && !series.contains(&labels) {
                series.push(labels);
            }
        }
        series
    }

    /// Names with invalid UTF-8 can have the same text. They share a series, which must not occur twice.
    pub(crate) fn add_flapping(&mut self, member: String, outages: usize) {
        match self.flapping.iter_mut().find(|(name, _)| *name == member) {
            Some((_, count)) => *count += outages,
            None => self.flapping.push((member, outages)),
        }
    }

    /// Counts the instances as `serf services` does. `previous` has the services of the last request.
    pub(super) fn add_services(&mut self, catalog: &Catalog, previous: Vec<ServiceCount>, now: Instant) {
        let instances = catalog.instances(|_, _| true);
        let services = service_documents(&instances);
        self.service_total = Some(services.len());
        self.services_digest = Some(services_digest(&instances));

        // Beyond the limit, a service still has series on the agents of its instances.
        let local = service_documents(&catalog.instances(|node, _| node.name == catalog.local_name()));
        for service in &services {
            let is_local = local.binary_search_by(|other| other.name.cmp(&service.name)).is_ok();
            if is_local || self.services.len() < SERVICES_MAX {
                self.services.push(ServiceCount {
                    name: service.name.clone(),
                    instances: service.instances,
                    available: service.available,
                    standby: 0,
                    seen: now,
                });
            }
        }

        for instance in instances.iter().filter(|instance| instance.service.listed_weight() == 0) {
            let name = instance.service.lower_name();
            if let Ok(at) = self.services.binary_search_by(|service| service.name.cmp(&name)) {
                self.services[at].standby += 1;
            }
        }

        for service in previous {
            let is_gone = services.binary_search_by(|other| other.name.cmp(&service.name)).is_err();
            if is_gone && now - service.seen < RETENTION && self.services.len() < SERVICES_MAX {
                self.services.push(ServiceCount { instances: 0, available: 0, standby: 0, ..service });
            }
        }
    }
}

fn members_digest(members: &[Member]) -> u64 {
    let alive = members.iter().filter(|member| member.status == Status::Alive);
    let hashes = alive.map(|member| stable_hash(&[member.name.as_bytes()]));
    hashes.fold(0, u64::wrapping_add) & DIGEST_MASK
}

fn services_digest(instances: &[Instance<'_>]) -> u64 {
    let hashes = instances.iter().filter(|instance| instance.is_in_service()).map(|instance| {
        let Instance { node, service, .. } = instance;
        stable_hash(&[
            node.id.as_bytes(),
            service.id.as_bytes(),
            service.name.as_bytes(),
            instance.address().as_bytes(),
            &service.port.to_be_bytes(),
            &service.weight.to_be_bytes(),
        ])
    });
    hashes.fold(0, u64::wrapping_add) & DIGEST_MASK
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::testing::{catalog, member};

    use super::*;

    fn view(nodes: &[&str], previous: ClusterView, now: Instant) -> ClusterView {
        let mut view = ClusterView::default();
        view.add_services(&catalog(nodes), previous.services, now);
        view
    }

    fn counts(view: &ClusterView) -> Vec<String> {
        view.services.iter().map(|it| format!("{} {} of {}", it.name, it.available, it.instances)).collect()
    }

    #[test]
    fn service_without_instances_counts_zero_until_the_retention_ends() {
        let start = Instant::now();
        let nodes = ["b 10.0.0.2 alive | Web 80", "c 10.0.0.3 failed | web 80"];
        let present = view(&nodes, ClusterView::default(), start);
        assert_eq!(counts(&present), ["web 1 of 2"]);

        let gone = view(&["b 10.0.0.2 left | web 80"], present, start + RETENTION / 2);
        assert_eq!(counts(&gone), ["web 0 of 0"]);
        assert_eq!(gone.service_total, Some(0));

        assert!(view(&[], gone, start + RETENTION).services.is_empty());
    }

    #[test]
    fn only_local_services_exceed_the_limit() {
        let now = Instant::now();
        let earlier = view(&["b 10.0.0.2 alive | gone 80"], ClusterView::default(), now);
        let many: Vec<_> = (0..=SERVICES_MAX).map(|n| format!("s{n:04} 80")).collect();
        let peer = format!("b 10.0.0.2 alive | {} | web 80", many.join(" | "));

        let full = view(&["a 10.0.0.1 alive | web 80", &peer], earlier, now);
        assert_eq!(counts(&full)[SERVICES_MAX..], ["web 2 of 2"]);
        assert_eq!(full.service_total, Some(SERVICES_MAX + 2));
    }

    #[test]
    fn digest_of_services_depends_on_the_instances_in_service() {
        let digest = |nodes: &[&str]| view(nodes, ClusterView::default(), Instant::now()).services_digest;
        let node = "a 10.0.0.1 alive | web 80";
        assert_eq!(digest(&[node]), digest(&[node, "b 10.0.0.2 failed | web 80"]));

        for service in ["api 80", "web 81", "web 80 drained", "web 80 weight=2", "web 80 address=10.0.0.9"] {
            assert_ne!(digest(&[node]), digest(&[&format!("a 10.0.0.1 alive | {service}")]), "{service}");
        }
    }

    /// The value is the end of the test vector of XXH64.
    #[test]
    fn digest_of_members_is_stable_and_omits_those_that_are_gone() {
        let members = ["abc 10.0.0.1 alive", "b 10.0.0.2 failed", "c 10.0.0.3 left"].map(member);
        assert_eq!(members_digest(&members), 0x77_0999);
    }
}
