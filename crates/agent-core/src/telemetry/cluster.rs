//! The agent's view of its cluster, for Prometheus. It is computed for each request.
//!
//! Prometheus compares the digests of all agents. So they must not change between versions, and must omit what healthy
//! agents see differently: round trips, reachability, and members that are gone.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serfdom::proto::serf::Certainty;
use serfdom::{Member, Status};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::catalog::survey::{Count, Survey};
use serfdom_discovery::history::flaps::flapping;
use serfdom_discovery::names::stable_hash;
use serfdom_discovery::node::Node;
use serfdom_discovery::problems::{Facts, Problem, assess};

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
    pub(super) problems: Vec<Problem>,
    pub(super) services: Vec<ServiceCount>,
    pub(super) minimums: Vec<(String, usize)>,
    /// The number of services with an instance, also beyond [`SERVICES_MAX`].
    pub(super) service_total: Option<usize>,
    pub(super) members_digest: Option<u64>,
    pub(super) services_digest: Option<u64>,
    pub(super) values_digest: Option<u64>,
}

#[derive(Clone, derive_more::Deref)]
pub(super) struct ServiceCount {
    pub(super) name: String,
    #[deref]
    count: Count,
    /// The last request at which the service had an instance.
    seen: Instant,
}

impl ClusterView {
    pub(crate) fn of(facts: &Facts, values_digest: u64) -> Self {
        let mut view = Self {
            lost_sites: facts.lost_sites.len(),
            problems: assess(facts),
            members_digest: facts.knowledge.members.is_whole().then(|| members_digest(&facts.members)),
            values_digest: (facts.knowledge.values == Certainty::Confirmed)
                .then_some(values_digest & DIGEST_MASK),
            ..Self::default()
        };
        if facts.knowledge.services.is_whole() {
            let minimums = facts.plans.iter().map(|(name, plan)| (name.clone(), plan.minimum));
            view.minimums = minimums.filter(|(_, minimum)| *minimum > 0).take(SERVICES_MAX).collect();
        }
        for (member, outages) in flapping(&facts.history, facts.now) {
            view.add_flapping(member.to_string(), outages);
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
    fn add_flapping(&mut self, member: String, outages: usize) {
        match self.flapping.iter_mut().find(|(name, _)| *name == member) {
            Some((_, count)) => *count += outages,
            None => self.flapping.push((member, outages)),
        }
    }

    /// `previous` has the services of the last request.
    pub(super) fn add_services(
        &mut self,
        catalog: &Catalog,
        survey: &Survey,
        previous: Vec<ServiceCount>,
        now: Instant,
    ) {
        self.service_total = Some(survey.services.len());
        self.services_digest = Some(survey.digest & DIGEST_MASK);

        // Beyond the limit, a service still has series on the agents of its instances.
        let local: BTreeSet<_> =
            Node::all_services(catalog.local_node()).iter().map(|it| it.lower_name()).collect();
        for (name, &count) in survey.services.iter() {
            if self.services.len() < SERVICES_MAX || local.contains(name) {
                self.services.push(ServiceCount { name: name.clone(), count, seen: now });
            }
        }

        for service in previous.into_iter().filter(|it| !survey.services.contains_key(&it.name)) {
            if now - service.seen < RETENTION && self.services.len() < SERVICES_MAX {
                self.services.push(ServiceCount { count: Count::default(), ..service });
            }
        }
    }
}

fn members_digest(members: &[Member]) -> u64 {
    let alive = members.iter().filter(|member| member.status == Status::Alive);
    let hashes = alive.map(|member| stable_hash(&[member.name.as_bytes()]));
    hashes.fold(0, u64::wrapping_add) & DIGEST_MASK
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::testing::{catalog, member};

    use super::*;

    fn view(nodes: &[&str], previous: ClusterView, now: Instant) -> ClusterView {
        let mut view = ClusterView::default();
        let catalog = catalog(nodes);
        view.add_services(&catalog, &Survey::of(&catalog), previous.services, now);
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
