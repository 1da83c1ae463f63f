//! Metrics of the agent and its node: for Prometheus, statsd and statsite, and in the output of SIGUSR1.
//!
//! The node passes its statistics to [`Telemetry::observe`] after every iteration of its driver loop. They only
//! grow, so all values are computed from a [`Reading`], or from the difference between two. No timer is needed.

mod changes;
pub(crate) mod cluster;
mod collector;
mod incidents;
mod prometheus;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant, UNIX_EPOCH};

use serfdom::proto::swim::Histogram;
use serfdom::{MetricsSnapshot, Name, Stats};
use serfdom_discovery::problems::{Facts, Incident};
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::cluster::{ClusterView, ServiceCount};
use self::collector::Collector;
pub use self::collector::Collectors;
use self::incidents::Incidents;
use crate::problems::Reports;

/// Maximum number of names of events for which there are separate metrics, and of names of queries and scripts.
/// Peers choose these names, and collectors keep a file for each. Further names count as [`OTHER`].
const NAMES_MAX: usize = 100;
pub const OTHER: &str = "other";
/// SIGUSR1 prints the changes in intervals of this length.
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of past intervals that SIGUSR1 prints: one minute.
const INTERVALS: u64 = 6;
/// HTTP methods with a label of their own.
const METHODS: [&str; 7] = ["DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"];

/// All metrics of an agent. Clones share them. The node waits while they are borrowed, so readers copy them.
#[derive(Clone)]
pub struct Telemetry {
    state: watch::Sender<State>,
    reports: Reports,
}

#[derive(Clone, Default)]
struct State {
    now: Reading,
    /// The last reading of each past interval in which something changed, the oldest first.
    history: VecDeque<Reading>,
    /// The host name, which becomes part of the names of gauges. `None` if no collector is configured.
    host: Option<String>,
    faults: Incidents,
    /// The services on the last page for Prometheus.
    services: Vec<ServiceCount>,
}

/// The statistics of the node and the agent at one time.
#[derive(Clone, Default, derive_more::Deref)]
struct Reading {
    /// The time since 1970.
    at: Duration,
    /// The start of the agent, in seconds since 1970.
    started: u64,
    #[deref]
    node: Stats,
    agent: AgentStats,
    events: BTreeMap<String, u64>,
    queries: BTreeMap<String, u64>,
    /// Durations of event handlers by command line.
    scripts: BTreeMap<String, Histogram>,
    /// HTTP requests by path, method and status code.
    http_requests: BTreeMap<(String, &'static str, u16), u64>,
    /// Durations of HTTP requests by path.
    http_durations: BTreeMap<String, Histogram>,
}

/// Counters of the agent, which `prometheus.rs` describes. Connections are dropped at a limit, and are invalid after
/// a malformed request or a timeout. Messages and events are dropped for slow clients and handlers.
#[derive(Clone, Debug, Default)]
pub struct AgentStats {
    pub rpc_connections: u64,
    pub rpc_commands: u64,
    pub dropped_rpc_connections: u64,
    pub invalid_rpc_connections: u64,
    pub dropped_rpc_messages: u64,
    pub http_connections: u64,
    pub dropped_http_connections: u64,
    pub invalid_http_connections: u64,
    pub dropped_http_events: u64,
    /// Requests to Consul's API by status code.
    pub consul_requests: BTreeMap<u16, u64>,
    /// Number of blocking queries that are open.
    pub consul_blocking_queries: u64,
    pub consul_wakeups: u64,
    pub dropped_handler_events: u64,
    /// Samples not sent to statsd or statsite because there were too many.
    dropped_samples: u64,
    pub handler_runs_without_majority: u64,
    /// DNS responses by their code, which has four bits.
    pub dns_responses: [u64; 16],
    pub truncated_dns_responses: u64,
    /// DNS queries over UDP from a client that has to use TCP.
    pub limited_dns_responses: u64,
    pub invalid_dns_queries: u64,
    pub dropped_dns_connections: u64,
    pub(crate) unusable_member_values: u64,
    /// When the certificate of the HTTP listeners expires, in seconds since 1970.
    pub certificate_expiry: Option<u64>,
    /// Checks by name.
    pub(crate) checks: BTreeMap<String, Attempts>,
    /// Number of services of this node.
    pub(crate) services: u64,
    /// The checks of services, by the ID of the service and the name of the check.
    pub(crate) service_checks: BTreeMap<(String, String), Attempts>,
    /// Templates by the file that they write.
    pub templates: BTreeMap<String, Attempts>,
}

/// The results of a check or a template.
#[derive(Clone, Debug, Default)]
pub struct Attempts {
    failures: u64,
    is_failing: bool,
    /// Number of times that a template has changed its file.
    updates: u64,
}

impl AgentStats {
    /// The results of a check of the service with this ID, or else of the node.
    pub(crate) fn check(&mut self, service: Option<&str>, name: String) -> &mut Attempts {
        match service {
            Some(id) => self.service_checks.entry((id.to_owned(), name)).or_default(),
            None => self.checks.entry(name).or_default(),
        }
    }

    /// Replaces the checks of a service or of the node, each with whether it fails. Those that stay keep their counts.
    pub(crate) fn set_checks(&mut self, service: Option<&str>, checks: Vec<(String, bool)>) {
        let is_kept = |name: &str| checks.iter().any(|(kept, _)| kept == name);
        if let Some(id) = service {
            let from_first = self.service_checks.range((id.to_owned(), String::new())..);
            let own = from_first.map(|(key, _)| key).take_while(|(owner, _)| owner == id);
            for key in Vec::from_iter(own.filter(|(_, name)| !is_kept(name)).cloned()) {
                self.service_checks.remove(&key);
            }
        } else {
            self.checks.retain(|name, _| is_kept(name));
        }

        for (name, is_failing) in checks {
            self.check(service, name).set_failing(is_failing);
        }
    }
}

impl Attempts {
    /// Records the result of one attempt, and the state after it.
    pub fn record(&mut self, has_failed: bool, is_failing: bool) {
        self.failures += u64::from(has_failed);
        self.is_failing = is_failing;
    }

    /// Records a state that no attempt has caused.
    pub(crate) fn set_failing(&mut self, is_failing: bool) {
        self.is_failing = is_failing;
    }

    /// Records that a template has changed its file.
    pub fn record_update(&mut self) {
        self.updates += 1;
    }
}

/// Starts to record metrics, and a task for each collector whose address is not empty.
pub fn start(statsd: &str, statsite: &str) -> (Telemetry, Collectors) {
    let is_collected = !statsd.is_empty() || !statsite.is_empty();
    let host = is_collected.then(|| changes::sanitize(&gethostname::gethostname().to_string_lossy()));
    let now = Reading { started: since_1970().as_secs(), ..Reading::default() };
    let telemetry = Telemetry {
        state: watch::Sender::new(State { now, host, ..State::default() }),
        reports: Reports::default(),
    };

    let mut collectors = Collectors::default();
    if !statsd.is_empty() {
        collectors.start(Collector::Statsd(statsd.to_owned(), None), &telemetry);
    }
    if !statsite.is_empty() {
        collectors.start(Collector::Statsite(statsite.to_owned(), None), &telemetry);
    }
    (telemetry, collectors)
}

impl Telemetry {
    /// Records the statistics of the node.
    pub fn observe(&self, snapshot: &MetricsSnapshot<'_>) {
        self.change(|state| state.observe(snapshot));
        self.reports.tick();
    }

    /// Where the parts of the agent report their lasting faults.
    pub fn reports(&self) -> &Reports {
        &self.reports
    }

    /// The recent faults of the node, up to these statistics.
    pub(crate) fn incidents(&self, stats: &Stats) -> Vec<Incident> {
        self.state.send_modify(|state| state.faults.record(stats));
        self.state.borrow().faults.recent(Instant::now())
    }

    pub fn count(&self, count: impl FnOnce(&mut AgentStats)) {
        self.record(|reading| count(&mut reading.agent));
    }

    pub fn record_script_run(&self, script: &str, took: Duration) {
        self.record(|reading| entry(&mut reading.scripts, script).record(took));
    }

    /// Records the response to an HTTP request. `path` is the path of the route, or [`OTHER`].
    pub fn record_http_request(&self, path: &str, method: &str, code: u16, took: Duration) {
        let method = METHODS.into_iter().find(|known| *known == method).unwrap_or(OTHER);
        self.record(|reading| {
            *reading.http_requests.entry((path.to_owned(), method, code)).or_default() += 1;
            entry(&mut reading.http_durations, path).record(took);
        });
    }

    /// Formats all metrics for Prometheus.
    pub(crate) fn page(&self, mut cluster: ClusterView, facts: &Facts) -> String {
        if facts.knowledge.services.is_whole() {
            let previous = self.state.borrow().services.clone();
            cluster.add_services(&facts.catalog, &facts.survey, previous, Instant::now());
            self.state.send_modify(|state| state.services = cluster.services.clone());
        }

        let now = self.state.borrow().now.clone();
        prometheus::page(&now, &cluster)
    }

    /// Formats the changes of the last minute for SIGUSR1, or the state if nothing has changed.
    pub fn dump(&self) -> String {
        let state = self.state.borrow().clone();
        state.dump(since_1970())
    }

    fn record(&self, record: impl FnOnce(&mut Reading)) {
        self.change(|state| record(state.advance(since_1970())));
    }

    /// Only collectors wait for changes. A notification takes several locks, even if nobody waits.
    fn change(&self, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            change(state);
            self.state.receiver_count() > 0
        });
    }
}

impl State {
    /// Sets the time of the current reading, and returns it for a change.
    fn advance(&mut self, at: Duration) -> &mut Reading {
        if interval(at) != interval(self.now.at) {
            // One reading more than intervals, because each interval is a difference.
            if self.history.len() as u64 > INTERVALS {
                self.history.pop_front();
            }
            self.history.push_back(self.now.clone());
        }
        self.now.at = at;
        &mut self.now
    }

    fn observe(&mut self, snapshot: &MetricsSnapshot<'_>) {
        let (stats, now) = (snapshot.stats, self.advance(since_1970()));
        add_names(&mut now.events, snapshot.events, stats.serf.events - now.node.serf.events);
        add_names(&mut now.queries, snapshot.queries, stats.serf.queries - now.node.serf.queries);
        now.node = *stats;
        self.faults.record(stats);
    }

    fn dump(&self, at: Duration) -> String {
        let (host, shown) = (self.host.as_deref(), interval(at).saturating_sub(INTERVALS)..interval(at));
        let ends = self.history.iter().skip(1).chain([&self.now]);
        let changes = self.history.iter().zip(ends).filter(|(_, end)| shown.contains(&interval(end.at)));
        let text: String = changes.map(|(start, end)| changes::dump(start, end, host)).collect();
        let state = || changes::dump(&Reading { at: Duration::ZERO, ..self.now.clone() }, &self.now, host);
        if text.is_empty() { state() } else { text }
    }
}

/// Adds the number of events or queries by name. `total` includes names that the node has not listed.
fn add_names(values: &mut BTreeMap<String, u64>, names: &[(Name, u64)], total: u64) {
    names.iter().for_each(|(name, n)| *entry(values, &name.to_string()) += n);
    let rest = total.saturating_sub(names.iter().map(|(_, n)| n).sum());
    if rest > 0 {
        *entry(values, OTHER) += rest;
    }
}

/// Returns the value for a name, or for [`OTHER`] if there are too many names.
fn entry<'a, T: Default>(values: &'a mut BTreeMap<String, T>, name: &str) -> &'a mut T {
    let has_room = values.len() < NAMES_MAX || values.contains_key(name);
    values.entry(if has_room { name } else { OTHER }.to_owned()).or_default()
}

fn tasks() -> usize {
    Handle::try_current().map_or(0, |runtime| runtime.metrics().num_alive_tasks())
}

fn since_1970() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Number of the interval that contains this time.
fn interval(at: Duration) -> u64 {
    at.as_secs() / INTERVAL.as_secs()
}
