//! The current catalog of a running agent.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use log::Level;
use serfdom::{Member, Serf, Stats};

use super::{Catalog, Entry, LABEL_MAX, RoundTrips, has_control_character, is_invalid_port, stable_hash};
use crate::config::Config;
use crate::logging::log_limiter::LogLimiter;
use crate::rpc::service::member_record;
use crate::telemetry::Telemetry;
use crate::text::{logged_name, quote};

/// Builds the catalog at the first request after a change. An agent that never requests it spends nothing on it.
pub(crate) struct LiveCatalog {
    serf: Serf,
    telemetry: Telemetry,
    /// Whether the configuration names a cluster to join.
    joins: bool,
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
        let (joins, serves_dns) = (config.node.awaits_join, config.dns_addr.is_some());
        Self { serf, telemetry, joins, serves_dns, log, state: Mutex::default() }
    }

    pub(crate) fn get(&self) -> Arc<Catalog> {
        let members = self.serf.members();
        // The first join is that of the local node. A snapshot also names a cluster.
        let is_waiting = |stats: Stats| stats.serf.joins <= 1 && (self.joins || stats.gauges.rejoining);
        let awaits_join = members.len() <= 1 && is_waiting(self.serf.stats());
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = state.cached.as_ref().filter(|(source, _)| Arc::ptr_eq(source, &members));
        if let Some((_, catalog)) = cached.filter(|(_, catalog)| catalog.awaits_join == awaits_join) {
            return catalog.clone();
        }
        let records = members.iter().map(member_record);
        let catalog = Arc::new(Catalog::new(self.serf.name().to_string(), records, awaits_join));
        state.warnings = self.report_warnings(&catalog, &state.warnings);
        state.cached = Some((members, catalog.clone()));
        catalog
    }

    pub(crate) fn round_trips(&self) -> RoundTrips {
        let Some(local) = self.serf.coordinate() else { return RoundTrips::new() };
        let coordinates = self.serf.coordinates().into_iter();
        coordinates.map(|(name, coordinate)| (name.to_string(), local.distance_to(&coordinate))).collect()
    }

    /// Logs the warnings that are not `known`. Returns the hashes of all current warnings.
    fn report_warnings(&self, catalog: &Catalog, known: &BTreeSet<u64>) -> BTreeSet<u64> {
        let mut current = BTreeSet::new();
        for entry in catalog.entries.iter().filter(|entry| entry.status == "alive") {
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
    fn warnings(&self, entry: &Entry) -> impl Iterator<Item = String> {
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
