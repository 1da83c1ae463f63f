//! The lasting faults of this agent. Each part reports its own, and withdraws them when their cause ends.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serfdom_discovery::local::actions::Omission;
pub use serfdom_discovery::problems::reported::Fault;
use serfdom_support::connection_limit::LimitReached;
use tokio::sync::Notify;

/// How often an active node looks for faults that no part reports.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// How long a client that was turned away counts as a problem. Most come back within seconds.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(60);

/// Who has reported some faults. A report replaces the last one from its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Start,
    /// The warnings about the configuration that the agent runs with.
    Configuration,
    Reload,
    Certificate,
    Join,
    /// The seed with this name.
    Seed(String),
    Multicast,
    DataDir,
    /// The files of the node whose data directory was copied.
    Copy,
    /// The listeners of the services.
    Listeners,
    /// The writer of this content.
    Write(&'static str),
    Collector(String),
    /// The event handler with this script.
    Handler(Arc<str>),
    /// The event handler with this script, and the minimum size of its majority.
    Majority(Arc<str>, usize),
    HandlerQueue,
    /// The connection limit of this server.
    Clients(&'static str),
    DnsBuffer,
    Omitted(Omission),
    Containers {
        token: Option<String>,
        engine: String,
    },
}

/// Clones share the reports.
#[derive(Clone, Default)]
pub struct Reports(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    review: Notify,
}

#[derive(Default)]
struct State {
    reports: Vec<Report>,
    reviewed: Option<Instant>,
    /// When each current problem was first seen, in seconds since 1970, by its text.
    onsets: BTreeMap<String, u64>,
}

struct Report {
    source: Source,
    faults: Vec<Fault>,
    expires: Option<Instant>,
}

impl Reports {
    pub fn set(&self, source: Source, faults: impl IntoIterator<Item = Fault>) {
        self.replace(Report { source, faults: Vec::from_iter(faults), expires: None });
    }

    /// For a source that cannot tell when the cause ends, and repeats its report instead.
    pub fn set_for(&self, lifetime: Duration, source: Source, faults: impl IntoIterator<Item = Fault>) {
        self.replace(Report {
            source,
            faults: Vec::from_iter(faults),
            expires: Some(Instant::now() + lifetime),
        });
    }

    /// The function with which a server reports that a client has lost something to one of its limits.
    pub fn of_full(&self, server: &'static str) -> impl Fn(LimitReached) + use<> {
        let reports = self.clone();
        move |reached| {
            let fault = Fault::TooManyClients { server, reason: reached.to_string() };
            reports.set_for(REFUSAL_LIFETIME, Source::Clients(server), Some(fault));
        }
    }

    pub fn clear(&self, is_cleared: impl Fn(&Source) -> bool) {
        self.state().reports.retain(|report| !is_cleared(&report.source));
        self.0.review.notify_one();
    }

    pub fn count_sources(&self, is_counted: impl Fn(&Source) -> bool) -> usize {
        self.current().reports.iter().filter(|report| is_counted(&report.source)).count()
    }

    /// The oldest first.
    pub(crate) fn faults(&self) -> Vec<Fault> {
        self.current().reports.iter().flat_map(|report| report.faults.clone()).collect()
    }

    pub(crate) fn onsets(&self) -> BTreeMap<String, u64> {
        self.state().onsets.clone()
    }

    /// Takes the texts of all current problems, and returns the time at which each was first among them.
    pub(crate) fn note_onsets(&self, texts: impl Iterator<Item = String>) -> BTreeMap<String, u64> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let known = self.onsets();
        let with_onset = |text| {
            let onset = known.get(&text).copied().unwrap_or(now);
            (text, onset)
        };
        let onsets: BTreeMap<_, _> = texts.map(with_onset).collect();
        self.state().onsets.clone_from(&onsets);
        onsets
    }

    /// Call it whenever the node is awake. That way, the reviews need no timer of their own.
    pub(crate) fn tick(&self) {
        let mut state = self.state();
        if state.reviewed.is_none_or(|time| time.elapsed() >= REVIEW_INTERVAL) {
            state.reviewed = Some(Instant::now());
            self.0.review.notify_one();
        }
    }

    /// Waits until a report has changed, or a review is due. Only one task may wait.
    pub(crate) async fn next_review(&self) {
        self.0.review.notified().await;
    }

    fn replace(&self, report: Report) {
        let reports = &mut self.current().reports;
        let position = reports.iter().position(|old| old.source == report.source);
        if position.map_or(&[][..], |at| &reports[at].faults) != report.faults {
            self.0.review.notify_one();
        }

        match position {
            Some(at) => reports[at] = report,
            None => reports.push(report),
        }
    }

    fn current(&self) -> MutexGuard<'_, State> {
        let (mut state, now) = (self.state(), Instant::now());
        state
            .reports
            .retain(|report| !report.faults.is_empty() && report.expires.is_none_or(|end| now < end));
        state
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_replaces_only_that_of_its_source_and_can_expire() {
        let reports = Reports::default();
        reports.set(Source::Start, [Fault::KeysLocked]);
        reports.set(Source::Join, [Fault::UdpBlocked]);
        reports.set(Source::Start, [Fault::HandlerSlow]);
        assert_eq!(reports.faults(), [Fault::HandlerSlow, Fault::UdpBlocked]);

        reports.set(Source::Start, None);
        reports.set_for(Duration::ZERO, Source::Join, [Fault::UdpBlocked]);
        assert_eq!(reports.count_sources(|_| true), 0);
    }
}
