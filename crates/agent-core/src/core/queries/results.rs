//! The results of this node's handlers, for the members that have asked for them.
//!
//! A member opens a watch, sends an ordinary query, and then requests the progress of the watch. So the query is the
//! same for all programs, and the node keeps no output that was not requested.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use serfdom::{Name, QueryEvent};
use serfdom_client::remote::queries::{HandlerResult, HandlerStatus, Progress};
use serfdom_config::events::EventFilter;
use serfdom_support::text::lossy;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Maximum number of watches. At the limit, the one that was requested longest ago is dropped.
const WATCHES_MAX: usize = 256;
/// A watch expires this long after its last request. Its member repeats the request every few seconds.
const WATCH_LIFETIME: Duration = Duration::from_secs(300);

/// The watches of all members. Clones share them.
#[derive(Clone)]
pub struct Results(Arc<Mutex<Table>>);

struct Table {
    watches: BTreeMap<u64, Watch>,
    hasher: RandomState,
    /// The number of watches so far.
    opened: u64,
    /// The filters of the event streams whose clients can respond to queries.
    responders: Vec<Weak<[EventFilter]>>,
    /// Whether the agent is part of another program, which can respond to any query.
    is_embedded: bool,
}

struct Watch {
    origin: Name,
    /// The hash of the name and the payload.
    query: u64,
    progress: watch::Sender<Progress>,
    requested_at: Instant,
}

impl Results {
    pub(crate) fn new(is_embedded: bool) -> Self {
        let hasher = RandomState::new();
        let table =
            Table { watches: BTreeMap::new(), hasher, opened: 0, responders: Vec::new(), is_embedded };
        Self(Arc::new(Mutex::new(table)))
    }

    /// Opens a watch for the next query of `origin` with this name and payload. Returns its ID.
    pub(crate) fn watch(&self, origin: &Name, name: &str, payload: &str) -> u64 {
        let mut table = self.table();
        if table.watches.len() >= WATCHES_MAX
            && let Some((&oldest, _)) = table.watches.iter().min_by_key(|(_, watch)| watch.requested_at)
        {
            table.watches.remove(&oldest);
        }

        // The hasher has a random key. So a restarted agent does not repeat an ID, and a client cannot derive the ID of
        // a query for which its token has no right.
        table.opened += 1;
        let id = table.hasher.hash_one(table.opened);

        let watch = Watch {
            origin: origin.clone(),
            query: table.hasher.hash_one((name, payload)),
            progress: watch::Sender::new(Progress::Waiting),
            requested_at: Instant::now(),
        };
        table.watches.insert(id, watch);
        id
    }

    /// Returns the progress of a watch of `origin` when its handlers have ended, or after `wait`.
    pub(crate) async fn progress(&self, origin: &Name, id: u64, wait: Duration) -> Progress {
        let mut progress = match self.table().watches.get_mut(&id) {
            Some(watch) if watch.origin == *origin => {
                watch.requested_at = Instant::now();
                watch.progress.subscribe()
            }
            _ => return Progress::Unknown,
        };

        let _ = timeout(wait, progress.wait_for(|progress| matches!(progress, Progress::Ended(_)))).await;
        progress.borrow().clone()
    }

    /// Notes that a client can respond to the queries that pass these filters, until they are dropped.
    pub fn add_responder(&self, filters: &Arc<[EventFilter]>) {
        let mut table = self.table();
        table.responders.retain(|filters| filters.strong_count() > 0);
        table.responders.push(Arc::downgrade(filters));
    }

    /// Starts to collect the results for a query that has arrived. `None` if no watch waits for it.
    pub fn collect(&self, query: &QueryEvent) -> Option<Arc<Collector>> {
        let table = self.table();
        if table.watches.is_empty() {
            return None;
        }

        let name = lossy(query.name.as_bytes());
        let hash = table.hasher.hash_one((name.as_str(), lossy(&query.payload).as_str()));

        // An interrupted command leaves a watch behind, so the query counts for all that wait for it.
        let mut watches = Vec::new();
        for watch in table.watches.values() {
            let is_waiting = *watch.progress.borrow() == Progress::Waiting;
            if is_waiting && watch.origin == query.source && watch.query == hash {
                watch.progress.send_replace(Progress::Running);
                watches.push(watch.progress.clone());
            }
        }
        if watches.is_empty() {
            return None;
        }

        let mut streams = table.responders.iter().filter_map(Weak::upgrade);
        let has_client = streams.any(|filters| filters.iter().any(|filter| filter.admits("query", &name)));
        Some(Arc::new(Collector::new(watches, has_client || table.is_embedded)))
    }

    /// Locks the table, and removes expired watches.
    fn table(&self) -> MutexGuard<'_, Table> {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.watches.retain(|_, watch| watch.requested_at.elapsed() < WATCH_LIFETIME);
        table
    }
}

/// Chooses one result among those of all handlers of a query. It reports that result when it is dropped.
pub struct Collector {
    watches: Vec<watch::Sender<Progress>>,
    has_responder: bool,
    chosen: Mutex<(Rank, HandlerResult)>,
}

/// The result with the highest rank is reported, and the first among equals. A general handler has a filter that does
/// not name the query. It often ignores the query, with any exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    NoHandler,
    GeneralSkip,
    GeneralSilence,
    GeneralFailure,
    Skip,
    Silence,
    /// A success with output. The first one is also the ordinary response.
    Response,
    Failure,
}

impl Rank {
    fn of(result: &HandlerResult, names_query: bool) -> Self {
        match (result.status, names_query) {
            (HandlerStatus::Ok, _) if !result.output.is_empty() => Self::Response,
            (HandlerStatus::Ok, true) => Self::Silence,
            (HandlerStatus::Ok, false) => Self::GeneralSilence,
            (HandlerStatus::Skipped, true) => Self::Skip,
            (HandlerStatus::Skipped, false) => Self::GeneralSkip,
            (_, true) => Self::Failure,
            (_, false) => Self::GeneralFailure,
        }
    }
}

impl Collector {
    fn new(watches: Vec<watch::Sender<Progress>>, has_responder: bool) -> Self {
        let none = HandlerResult::failed("the node has no handler for this query");
        Self { watches, has_responder, chosen: Mutex::new((Rank::NoHandler, none)) }
    }

    /// Adds a handler. `names_query` is whether its filter has the name of the query.
    pub fn add_handler(self: &Arc<Self>, names_query: bool) -> PendingResult {
        PendingResult { collector: self.clone(), names_query, result: None }
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        let (rank, result) = self.chosen.get_mut().unwrap_or_else(PoisonError::into_inner);
        // Such a handler may only log events, so a misspelt name would succeed.
        if *rank == Rank::GeneralSilence {
            *result =
                HandlerResult::failed("no handler names this query, and a general one has printed nothing");
        }
        result.may_respond = self.has_responder && *rank <= Rank::Skip;

        for watch in &self.watches {
            watch.send_replace(Progress::Ended(result.clone()));
        }
    }
}

/// The result of one handler. Dropping it without [`Self::report`] reports that the handler has not run.
pub struct PendingResult {
    collector: Arc<Collector>,
    names_query: bool,
    result: Option<HandlerResult>,
}

impl PendingResult {
    pub fn report(mut self, result: HandlerResult) {
        self.result = Some(result);
    }
}

impl Drop for PendingResult {
    fn drop(&mut self) {
        let dropped =
            || HandlerResult::failed("the handler has not run: its queue was full, or the agent stops");
        let result = self.result.take().unwrap_or_else(dropped);
        let rank = Rank::of(&result, self.names_query);

        let mut chosen = self.collector.chosen.lock().unwrap_or_else(PoisonError::into_inner);
        if rank > chosen.0 {
            *chosen = (rank, result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_is_reported_after_the_last_handler_even_if_that_is_dropped() {
        let (sender, progress) = watch::channel(Progress::Running);
        let collector = Arc::new(Collector::new(vec![sender], false));
        let (first, second) = (collector.add_handler(true), collector.add_handler(true));
        drop(collector);

        first.report(HandlerResult::new(HandlerStatus::Ok, ""));
        assert_eq!(*progress.borrow(), Progress::Running);

        drop(second);
        let ended = progress.borrow().clone();
        assert!(matches!(ended, Progress::Ended(result) if result.reason.contains("has not run")));
    }

    #[tokio::test(start_paused = true)]
    async fn watch_belongs_to_its_origin_until_it_is_displaced_or_expires() {
        let results = Results::new(false);
        let origin = Name::from("a");
        let progress = async |id| results.progress(&origin, id, Duration::from_secs(1)).await;

        let unused = results.watch(&origin, "deploy", "");
        let used = results.watch(&origin, "deploy", "");
        assert_eq!(results.progress(&"b".into(), used, Duration::ZERO).await, Progress::Unknown);

        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(progress(used).await, Progress::Waiting);
        for _ in 1..WATCHES_MAX {
            results.watch(&origin, "load", "");
        }
        assert_eq!((progress(unused).await, progress(used).await), (Progress::Unknown, Progress::Waiting));

        tokio::time::advance(WATCH_LIFETIME).await;
        assert_eq!(progress(used).await, Progress::Unknown);
    }
}
