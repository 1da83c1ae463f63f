//! The current catalog of a running agent.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use log::Level;
use serfdom::{Condition, Member, Serf};

use super::settling::Settling;
use crate::config::Config;
use crate::model::catalog::{AWAITS_JOIN, Catalog, RoundTrips};
use crate::model::names::{LABEL_MAX, stable_hash};
use crate::model::node::Node;
use crate::model::outages::Outages;
use crate::model::tags::{has_control_character, is_invalid_port};
use crate::model::view;
use crate::support::logging::log_limiter::LogLimiter;
use crate::support::text::{logged_name, quote};
use crate::telemetry::Telemetry;
use crate::templates::Cluster;

/// Builds the catalog at the first request after a change. An agent that never requests it spends nothing on it.
pub(crate) struct LiveCatalog {
    serf: Serf,
    telemetry: Telemetry,
    settling: Arc<Settling>,
    serves_dns: bool,
    log: LogLimiter,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    cached: Option<Cached>,
    /// Hashes of the current warnings. Each warning is logged only when it is new.
    warnings: BTreeSet<u64>,
}

struct Cached {
    /// The member list that the catalog was built from.
    source: Arc<[Member]>,
    catalog: Arc<Catalog>,
}

/// The members for service discovery at one time.
pub(crate) struct Published {
    pub(crate) members: Vec<Member>,
    /// The unreachable ones among them.
    pub(crate) unreachable: Vec<(Member, Condition)>,
}

/// The agent has no full member list. The error makes clients keep the members that they have.
#[derive(Debug, thiserror::Error)]
#[error("{AWAITS_JOIN}")]
pub(crate) struct Incomplete;

impl LiveCatalog {
    pub(super) fn new(serf: &Serf, telemetry: &Telemetry, config: &Config) -> Self {
        Self {
            serf: serf.clone(),
            telemetry: telemetry.clone(),
            settling: Settling::start(serf.clone(), config.node.serf.gossip.probe_interval),
            serves_dns: config.dns_addr.is_some(),
            log: LogLimiter::new("agent", Level::Warn),
            state: Mutex::default(),
        }
    }

    /// The catalog for service discovery. While the node is cut off, its silent members count as alive.
    pub(crate) fn get(&self) -> Arc<Catalog> {
        let members = self.serf.members();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Cached { source, catalog }) = &state.cached
            && Arc::ptr_eq(source, &members)
            && (!catalog.awaits_join() || self.is_incomplete())
        {
            return catalog.clone();
        }

        let published = self.published_members();
        let outages = Outages::of(&published.unreachable);
        let catalog = Arc::new(self.build(&published.members).with_outages(outages));
        state.warnings = self.report_warnings(&catalog, &state.warnings);
        state.cached = Some(Cached { source: members, catalog: catalog.clone() });
        catalog
    }

    /// Like [`Self::get`], but only if the catalog is complete, or will be in a moment.
    pub(crate) async fn complete(&self) -> Result<Arc<Catalog>, Incomplete> {
        self.settled().await;
        let catalog = self.get();
        if catalog.awaits_join() { Err(Incomplete) } else { Ok(catalog) }
    }

    /// The members of [`Self::complete`].
    pub(crate) async fn complete_members(&self) -> Result<Published, Incomplete> {
        self.settled().await;
        if self.is_incomplete() { Err(Incomplete) } else { Ok(self.published_members()) }
    }

    /// The catalog with the statuses of `serf members`, also while the node is cut off.
    pub(crate) fn listed(&self) -> Arc<Catalog> {
        if self.serf.silent_members().is_empty() {
            self.get()
        } else {
            Arc::new(self.build(&self.serf.members()))
        }
    }

    /// Waits for the short time after the start in which the member list only seems complete. A client then
    /// receives a late answer instead of a short list or an error.
    pub(crate) async fn settled(&self) {
        self.settling.wait().await;
    }

    pub(crate) fn round_trips(&self) -> RoundTrips {
        let Some(local) = self.serf.coordinate() else { return RoundTrips::new() };
        let coordinates = self.serf.coordinates().into_iter();
        coordinates.map(|(name, coordinate)| (name.to_string(), local.distance_to(&coordinate))).collect()
    }

    fn published_members(&self) -> Published {
        let listed = self.serf.conditions();
        let silent = self.serf.silent_members();
        let is_silent =
            |member: &Member| silent.binary_search_by(|other| other.name.cmp(&member.name)).is_ok();

        let mut members = Vec::with_capacity(listed.len());
        let mut unreachable = Vec::new();
        for (member, condition) in listed.into_iter().filter(|(member, _)| !is_silent(member)) {
            if condition.is_unreachable {
                unreachable.push((member.clone(), condition));
            }
            members.push(member);
        }

        members.extend(silent);
        Published { members, unreachable }
    }

    fn build(&self, members: &[Member]) -> Catalog {
        Catalog::new(self.serf.name().to_string(), members, self.is_incomplete())
    }

    /// Whether the member list is incomplete, or may be.
    fn is_incomplete(&self) -> bool {
        self.serf.stats().gauges.awaits_state || self.settling.end().is_some()
    }

    /// Logs the warnings that are not `known`. Returns the hashes of all current warnings.
    fn report_warnings(&self, catalog: &Catalog, known: &BTreeSet<u64>) -> BTreeSet<u64> {
        let mut current = BTreeSet::new();
        for node in catalog.nodes().iter().filter(|node| node.is_alive()) {
            for warning in self.warnings(node) {
                let hash = stable_hash(&[node.name.as_bytes(), warning.as_bytes()]);
                if current.insert(hash) && !known.contains(&hash) {
                    self.log.log(format_args!("member '{}': {warning}", logged_name(node.name.as_bytes())));
                }
            }
        }

        self.telemetry.count(|agent| agent.unusable_member_values = current.len() as u64);
        current
    }

    /// Describes the name and the tags of a member that cannot be used as they are.
    fn warnings(&self, node: &Node) -> Vec<String> {
        let mut warnings = Vec::new();
        if node.hostname != node.name {
            warnings.push(format!("the name is not a valid and unique host name; using {}", node.hostname));
        }

        for (key, value) in &node.tags {
            let problem = if is_invalid_port(key, value) {
                format!("is {}, which is not a port; set a number from 1 to 65535", quote(value.as_bytes()))
            } else if has_control_character(value) {
                "has a line break or control character, which templates reject".to_owned()
            } else if self.serves_dns && key.len().max(value.len()) > LABEL_MAX {
                format!("has no DNS name: its key or value is longer than {LABEL_MAX} bytes")
            } else {
                continue;
            };
            warnings.push(format!("tag '{}' {problem}", logged_name(key.as_bytes())));
        }
        warnings
    }
}

impl Cluster for LiveCatalog {
    /// The view is not kept, so that only a rendering takes the memory of a second copy.
    fn catalog(&self) -> Arc<view::Catalog> {
        Arc::new(view::Catalog::of(&self.get()))
    }

    fn catalog_with_outages(&self) -> (Arc<view::Catalog>, Outages) {
        let catalog = self.get();
        (Arc::new(view::Catalog::of(&catalog)), catalog.outages().clone())
    }

    /// Each outage counts when it begins, and again when it ends. That needs no catalog.
    fn reachability_changes(&self) -> u64 {
        let stats = self.serf.stats();
        let begun = stats.serf.unreachable;
        let ended = begun.saturating_sub(stats.gauges.unreachable as u64);
        begun + ended
    }

    fn awaits_join(&self) -> bool {
        self.get().awaits_join()
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok(self.round_trips())
    }

    async fn settled(&self) {
        self.settled().await;
    }
}
