//! The current catalog of a running agent.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use log::Level;
use serfdom::{Member, Serf};

use super::settling::Settling;
use crate::config::Config;
use crate::model::catalog::{Catalog, RoundTrips};
use crate::model::names::{LABEL_MAX, stable_hash};
use crate::model::node::Node;
use crate::model::tags::{has_control_character, is_invalid_port};
use crate::support::logging::log_limiter::LogLimiter;
use crate::support::text::{logged_name, quote};
use crate::telemetry::Telemetry;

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
    /// The catalog, and the member list that it was built from.
    cached: Option<(Arc<[Member]>, Arc<Catalog>)>,
    /// Hashes of the current warnings. Each warning is logged only when it is new.
    warnings: BTreeSet<u64>,
}

impl LiveCatalog {
    pub(crate) fn new(serf: &Serf, telemetry: &Telemetry, config: &Config) -> Self {
        let (serf, telemetry, log) = (serf.clone(), telemetry.clone(), LogLimiter::new("agent", Level::Warn));
        let settling = Settling::start(serf.clone(), config.node.gossip.probe_interval);
        let serves_dns = config.dns_addr.is_some();
        Self { serf, telemetry, settling, serves_dns, log, state: Mutex::default() }
    }

    /// The catalog for service discovery. While the node is cut off, its silent members count as alive.
    pub(crate) fn get(&self) -> Arc<Catalog> {
        let members = self.serf.members();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((source, catalog)) = &state.cached
            && Arc::ptr_eq(source, &members)
            && (!catalog.awaits_join() || self.awaits_join())
        {
            return catalog.clone();
        }

        let catalog = Arc::new(self.build(&self.published_members()));
        state.warnings = self.report_warnings(&catalog, &state.warnings);
        state.cached = Some((members, catalog.clone()));
        catalog
    }

    /// The catalog with the statuses of `serf members`, also while the node is cut off.
    pub(crate) fn listed(&self) -> Arc<Catalog> {
        if self.serf.silent_members().is_empty() {
            self.get()
        } else {
            Arc::new(self.build(&self.serf.members()))
        }
    }

    /// The members of [`LiveCatalog::get`].
    pub(crate) fn published_members(&self) -> Arc<[Member]> {
        let (members, silent) = (self.serf.members(), self.serf.silent_members());
        if silent.is_empty() {
            return members;
        }

        let is_silent = |member: &Member| silent.binary_search_by(|it| it.name.cmp(&member.name)).is_ok();
        members.iter().filter(|member| !is_silent(member)).chain(&silent).cloned().collect()
    }

    fn build(&self, members: &[Member]) -> Catalog {
        Catalog::new(self.serf.name().to_string(), members, self.awaits_join())
    }

    /// Whether the member list is incomplete, or may be.
    pub(crate) fn awaits_join(&self) -> bool {
        self.serf.stats().gauges.awaits_state || self.settling.end().is_some()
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

    /// Logs the warnings that are not `known`. Returns the hashes of all current warnings.
    fn report_warnings(&self, catalog: &Catalog, known: &BTreeSet<u64>) -> BTreeSet<u64> {
        let mut current = BTreeSet::new();
        for entry in catalog.nodes().iter().filter(|node| node.is_alive()) {
            for warning in self.warnings(entry) {
                let hash = stable_hash(&[entry.name.as_bytes(), warning.as_bytes()]);
                if current.insert(hash) && !known.contains(&hash) {
                    self.log.log(format_args!("member '{}': {warning}", logged_name(entry.name.as_bytes())));
                }
            }
        }
        self.telemetry.count(|agent| agent.unusable_member_values = current.len() as u64);
        current
    }

    /// Describes the name and the tags of a member that cannot be used as they are.
    fn warnings(&self, entry: &Node) -> impl Iterator<Item = String> {
        let name = (entry.hostname != entry.name)
            .then(|| format!("the name is not a valid and unique host name; using {}", entry.hostname));
        let tags = entry.tags.iter().filter_map(|(key, value)| {
            let problem = if is_invalid_port(key, value) {
                format!("is {}, which is not a port; set a number from 1 to 65535", quote(value.as_bytes()))
            } else if has_control_character(value) {
                "has a line break or control character, which templates reject".to_owned()
            } else if self.serves_dns && key.len().max(value.len()) > LABEL_MAX {
                format!("has no DNS name: its key or value is longer than {LABEL_MAX} bytes")
            } else {
                return None;
            };
            Some(format!("tag '{}' {problem}", logged_name(key.as_bytes())))
        });
        name.into_iter().chain(tags)
    }
}
