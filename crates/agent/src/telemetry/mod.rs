//! Metrics of the agent and its node: for Prometheus, statsd and statsite, and in the output of SIGUSR1.
//!
//! The node passes its statistics to a [`serfdom::MetricsObserver`] after every iteration of its driver loop. They
//! only grow, so all values are computed from a [`Reading`], or from the difference between two. No timer is needed.

mod changes;
mod collector;
mod process;
mod prometheus;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serfdom::proto::serf::{self, Gauges};
use serfdom::proto::swim::{self, Histogram};
use serfdom::{DriverStats, MetricsObserver, MetricsSnapshot, Name};
use tokio::sync::watch;

use self::changes::sanitize;
pub(crate) use self::collector::Collectors;
pub(crate) use self::prometheus::CONTENT_TYPE;
use crate::config::Config;
use crate::doctor::history::History;
use crate::templates::Outcome;

/// Maximum number of names of events for which there are separate metrics, and of names of queries and scripts.
/// Peers choose these names, and collectors keep a file for each. Further names count as [`OTHER`].
const NAMES_MAX: usize = 100;
pub(crate) const OTHER: &str = "other";
/// SIGUSR1 prints the changes in intervals of this length.
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of past intervals that SIGUSR1 prints: one minute.
const INTERVALS: u64 = 6;
/// HTTP methods with a label of their own.
const METHODS: [&str; 7] = ["DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"];

/// How a collector combines the values of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The latest value counts.
    Gauge,
    /// The sum counts.
    Counter,
    /// The distribution counts: of times in milliseconds, or sizes.
    Sample,
}

/// All metrics of the process. Clones share them.
#[derive(Clone)]
pub(crate) struct Telemetry(watch::Sender<State>);

#[derive(Clone)]
struct State {
    now: Reading,
    /// The last reading of each past interval in which something changed, the oldest first.
    history: VecDeque<Reading>,
    /// The host name, which becomes part of the names of gauges. `None` if no collector is configured.
    host: Option<String>,
    faults: History,
}

/// The statistics of the node and the agent at one time.
#[derive(Clone, Default)]
struct Reading {
    /// The time since 1970.
    at: Duration,
    /// The start of the agent, in seconds since 1970.
    started: u64,
    gauges: Gauges,
    serf: serf::Stats,
    gossip: swim::Stats,
    driver: DriverStats,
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

/// Counters of the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AgentStats {
    /// RPC connections accepted.
    pub(crate) rpc_connections: u64,
    /// Commands of RPC clients.
    pub(crate) rpc_commands: u64,
    /// RPC connections closed because of a limit.
    pub(crate) dropped_rpc_connections: u64,
    /// RPC connections closed because of an invalid request.
    pub(crate) invalid_rpc_connections: u64,
    /// Events and log lines not sent to RPC clients that read too slowly.
    pub(crate) dropped_rpc_messages: u64,
    /// HTTP connections accepted.
    pub(crate) http_connections: u64,
    /// HTTP connections closed because of a limit.
    pub(crate) dropped_http_connections: u64,
    /// HTTP connections closed because of a malformed request or a timeout.
    pub(crate) invalid_http_connections: u64,
    /// Events not sent to HTTP clients that read too slowly.
    pub(crate) dropped_http_events: u64,
    /// Events not passed to event handlers that are too slow.
    pub(crate) dropped_handler_events: u64,
    /// Samples not sent to statsd or statsite because there were too many.
    dropped_samples: u64,
    /// Runs of event handlers that were skipped because of `majority`.
    pub(crate) handler_runs_without_majority: u64,
    /// DNS responses by their code, which has four bits.
    pub(crate) dns_responses: [u64; 16],
    /// DNS responses with the truncation flag.
    pub(crate) truncated_dns_responses: u64,
    /// DNS queries over UDP from a client that has to use TCP.
    pub(crate) limited_dns_responses: u64,
    /// Malformed DNS queries.
    pub(crate) invalid_dns_queries: u64,
    /// DNS connections closed because of the limit.
    pub(crate) dropped_dns_connections: u64,
    /// Names and tags of live members that DNS or templates cannot use.
    pub(crate) unusable_member_values: u64,
    /// Checks by name.
    pub(crate) checks: BTreeMap<String, Attempts>,
    /// Templates by the file that they write.
    pub(crate) templates: BTreeMap<String, Attempts>,
}

/// The results of a check or a template.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attempts {
    failures: u64,
    is_failing: bool,
    /// Number of times that a template has changed its file.
    updates: u64,
}

impl Attempts {
    /// Records the result of one attempt, and the state after it.
    pub(crate) fn record(&mut self, has_failed: bool, is_failing: bool) {
        self.failures += u64::from(has_failed);
        self.is_failing = is_failing;
    }
}

/// Starts to record metrics, and to send them if a collector is configured.
pub(crate) fn start(config: &Config) -> (Telemetry, Collectors) {
    let is_collected = !config.settings.statsd_addr.is_empty() || !config.settings.statsite_addr.is_empty();
    let host = is_collected.then(|| gethostname::gethostname().to_string_lossy().into_owned());
    let telemetry = Telemetry::new(host.as_deref());
    let collectors = Collectors::start(&telemetry, config);
    (telemetry, collectors)
}

impl Telemetry {
    /// `host` is the host name if a collector is configured.
    pub(crate) fn new(host: Option<&str>) -> Self {
        let now = Reading { started: since_1970().as_secs(), ..Reading::default() };
        Self(watch::Sender::new(State {
            now,
            history: VecDeque::new(),
            host: host.map(sanitize),
            faults: History::default(),
        }))
    }

    /// Creates the observer that records the statistics of the node.
    pub(crate) fn observer(&self) -> MetricsObserver {
        let this = self.clone();
        MetricsObserver::new(move |snapshot| {
            this.0.send_modify(|state| {
                state.record(since_1970(), |reading| reading.observe(snapshot));
                state.faults.record(snapshot.stats);
            })
        })
    }

    /// The recent faults of the node, up to these statistics.
    pub(crate) fn fault_history(&self, stats: &serfdom::Stats) -> History {
        self.0.send_modify(|state| state.faults.record(stats));
        self.0.borrow().faults.clone()
    }

    pub(crate) fn count(&self, count: impl FnOnce(&mut AgentStats)) {
        self.record(|reading| count(&mut reading.agent));
    }

    pub(crate) fn record_script_run(&self, script: &str, took: Duration) {
        self.record(|reading| entry(&mut reading.scripts, script).record(took));
    }

    pub(crate) fn record_template(&self, file: &str, outcome: &Outcome) {
        self.count(|agent| {
            let attempts = agent.templates.entry(file.to_owned()).or_default();
            attempts.record(outcome.is_err(), outcome.is_err());
            attempts.updates += u64::from(*outcome == Ok(true));
        });
    }

    /// Records the response to an HTTP request. `path` is the path of the route, or "other".
    pub(crate) fn record_http_request(&self, path: &str, method: &str, code: u16, took: Duration) {
        let method = METHODS.into_iter().find(|known| *known == method).unwrap_or(OTHER);
        self.record(|reading| {
            *reading.http_requests.entry((path.to_owned(), method, code)).or_default() += 1;
            reading.http_durations.entry(path.to_owned()).or_default().record(took);
        });
    }

    /// Formats all metrics for Prometheus.
    pub(crate) fn page(&self) -> String {
        // The node waits while the state is borrowed.
        let now = self.0.borrow().now.clone();
        prometheus::page(&now)
    }

    /// Formats the changes of the last minute for SIGUSR1, or the state if nothing has changed.
    pub(crate) fn dump(&self) -> String {
        let state = self.0.borrow().clone();
        state.dump(since_1970())
    }

    fn record(&self, record: impl FnOnce(&mut Reading)) {
        self.0.send_modify(|state| state.record(since_1970(), record));
    }
}

impl State {
    fn record(&mut self, at: Duration, record: impl FnOnce(&mut Reading)) {
        if interval(at) != interval(self.now.at) {
            // One reading more than intervals, because each interval is a difference.
            if self.history.len() as u64 > INTERVALS {
                self.history.pop_front();
            }
            self.history.push_back(self.now.clone());
        }
        self.now.at = at;
        record(&mut self.now);
    }

    fn dump(&self, at: Duration) -> String {
        let host = self.host.as_deref();
        let is_shown = |reading: &Reading| {
            interval(reading.at) < interval(at) && interval(reading.at) + INTERVALS >= interval(at)
        };
        let ends = self.history.iter().skip(1).chain([&self.now]);
        let changes = self.history.iter().zip(ends).filter(|(_, end)| is_shown(end));
        let text: String = changes.map(|(start, end)| changes::dump(start, end, host)).collect();
        if !text.is_empty() {
            return text;
        }
        changes::dump(&Reading { at: Duration::ZERO, ..self.now.clone() }, &self.now, host)
    }
}

impl Reading {
    fn observe(&mut self, snapshot: &MetricsSnapshot<'_>) {
        let stats = snapshot.stats;
        add_names(&mut self.events, snapshot.events, stats.serf.events - self.serf.events);
        add_names(&mut self.queries, snapshot.queries, stats.serf.queries - self.serf.queries);
        (self.gauges, self.serf) = (stats.gauges, stats.serf);
        (self.gossip, self.driver) = (stats.gossip, stats.driver);
    }
}

/// Adds the number of events or queries by name. `total` includes names that the node has not listed.
fn add_names(values: &mut BTreeMap<String, u64>, names: &[(Name, u64)], total: u64) {
    let mut rest = total;
    for (name, n) in names {
        *entry(values, &name.to_string()) += n;
        rest = rest.saturating_sub(*n);
    }
    if rest > 0 {
        *entry(values, OTHER) += rest;
    }
}

/// Returns the value for a name, or for [`OTHER`] if there are too many names.
fn entry<'a, T: Default>(values: &'a mut BTreeMap<String, T>, name: &str) -> &'a mut T {
    let has_room = values.len() < NAMES_MAX || values.contains_key(name);
    values.entry(if has_room { name } else { OTHER }.to_owned()).or_default()
}

fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Number of the interval that contains this time.
fn interval(at: Duration) -> u64 {
    at.as_secs() / INTERVAL.as_secs()
}
