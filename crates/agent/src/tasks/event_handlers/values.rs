//! The watches of the handlers for shared values. Each such handler has a task, which requests one run at a time.
//! The node merges the changes until that run has ended, so a slow script loses none and needs no queue. The changes of
//! a failed run are added to the next one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::mem;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::OptionFuture;
use serde::{Deserialize, Serialize};
use serfdom::proto::serf::Certainty;
use serfdom::proto::serf::Readiness;
use serfdom::{Closed, Error, Failure, NodeState, Serf, SharedValue, ValueWatch};
use serfdom_agent_core::core::catalog::LiveCatalog;
use serfdom_client::remote::values::Change;
use serfdom_config::handlers::EventHandler;
use serfdom_support::confirmation::reason_to_wait;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::backlog::Backlog;

/// A handler that has waited this long for the values logs the reason. A peer usually sends them much sooner.
const FIRST_WARNING_AFTER: Duration = Duration::from_secs(2);
/// Time between further warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// The pauses before a failed run is repeated without a new change. There are few, because a script that always fails may
/// still restart an application each time.
const RETRY_PAUSES: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(9)];

/// A watch without a run ends within this time after its node.
const END_TIME: Duration = Duration::from_millis(50);

/// The input of one run.
pub(super) struct ValuesEvent {
    pub(super) prefix: String,
    /// Whether `changes` are all current values, so that any other key with the prefix does not exist.
    pub(super) is_initial: bool,
    pub(super) changes: Vec<Change>,
    end: oneshot::Sender<RunEnd>,
}

impl ValuesEvent {
    /// Lets the watch request the next run. Dropping the event counts as a failure.
    pub(super) fn finish(self, end: RunEnd) {
        let _ = self.end.send(end);
    }
}

#[derive(Clone, Copy)]
pub(super) enum RunEnd {
    Succeeded,
    Failed,
    TimedOut,
}

/// For each handler that had run for all changes when its node ended: the digest of its values. After a restart, it does
/// not run again for the same values.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct HandledValues(Arc<Mutex<BTreeMap<String, u64>>>);

impl HandledValues {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn digest<'a>(values: impl Iterator<Item = &'a SharedValue>) -> u64 {
    values.fold(0, |hash, value| {
        let hash = xxh3_64_with_seed(value.key.as_bytes(), hash ^ value.flags);
        xxh3_64_with_seed(&value.bytes, hash)
    })
}

/// A script, and the input to run it with.
type Request = (Arc<str>, ValuesEvent);

/// The tasks end when this is dropped.
pub(super) struct ValueWatches {
    serf: Serf,
    catalog: Arc<LiveCatalog>,
    tasks: JoinSet<()>,
    handlers: Vec<(EventHandler, AbortHandle)>,
    /// Each task sends one request at a time, which bounds the queue.
    sender: mpsc::UnboundedSender<Request>,
    requests: mpsc::UnboundedReceiver<Request>,
    tag_changes: watch::Sender<()>,
    reloads: watch::Sender<()>,
    handled: HandledValues,
    /// What `handled` had at the start.
    inherited: BTreeMap<String, u64>,
}

impl ValueWatches {
    pub(super) fn new(serf: &Serf, catalog: &Arc<LiveCatalog>, handled: &HandledValues) -> Self {
        let (sender, requests) = mpsc::unbounded_channel();
        Self {
            serf: serf.clone(),
            catalog: catalog.clone(),
            tasks: JoinSet::new(),
            handlers: Vec::new(),
            sender,
            requests,
            tag_changes: watch::Sender::new(()),
            reloads: watch::Sender::new(()),
            handled: handled.clone(),
            inherited: mem::take(&mut handled.lock()),
        }
    }

    /// Starts and ends watches. A handler that has not changed keeps its watch, so it only runs again if its last run
    /// has failed.
    pub(super) fn replace(&mut self, handlers: &[EventHandler]) {
        self.reloads.send_replace(());
        let mut former = mem::take(&mut self.handlers);
        for handler in handlers.iter().filter(|handler| handler.filter.is_for_values()) {
            let task = match former.iter().position(|(other, _)| other == handler) {
                Some(position) => former.swap_remove(position).1,
                None => self.start(handler),
            };
            self.handlers.push((handler.clone(), task));
        }

        self.inherited.clear();
        former.iter().for_each(|(_, task)| task.abort());
        // Removes the tasks that have ended.
        while self.tasks.try_join_next().is_some() {}
    }

    /// Reports that the tags of the local node may have changed.
    pub(super) fn check_tags(&self) {
        self.tag_changes.send_replace(());
    }

    /// Waits until a handler has to run. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Option<Request> {
        self.requests.recv().await
    }

    /// Lets the watches record what they have handled. Call it after the node has shut down.
    pub(super) async fn finish(&mut self) {
        let _ = timeout(END_TIME, async { while self.tasks.join_next().await.is_some() {} }).await;
    }

    fn start(&mut self, handler: &EventHandler) -> AbortHandle {
        let key = format!("{}={}", handler.filter.name, handler.script);
        let follower = HandlerWatch {
            serf: self.serf.clone(),
            catalog: self.catalog.clone(),
            handler: handler.clone(),
            requests: self.sender.clone(),
            tag_changes: self.tag_changes.subscribe(),
            reloads: self.reloads.subscribe(),
            handled: self.handled.clone(),
            inherited: self.inherited.get(&key).copied(),
            key,
        };
        self.tasks.spawn(follower.run())
    }
}

/// The task of one handler.
struct HandlerWatch {
    serf: Serf,
    catalog: Arc<LiveCatalog>,
    handler: EventHandler,
    requests: mpsc::UnboundedSender<Request>,
    tag_changes: watch::Receiver<()>,
    reloads: watch::Receiver<()>,
    handled: HandledValues,
    /// The handler in `handled`.
    key: String,
    /// The digest of the values that the previous agent has handled.
    inherited: Option<u64>,
}

impl HandlerWatch {
    async fn run(mut self) {
        let script = self.handler.script.clone();
        loop {
            let Err(error) = self.follow().await;
            let Error::Failed(Failure::State(error)) = error else { return };

            // Shorter tags can end this.
            log::warn!(target: "agent", "script '{script}' receives no values: {error}");
            while self.serf.knowledge().values == Certainty::NotExchanged {
                if self.tag_changes.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    /// Runs the handler for the current values, and then for their changes, while the node matches its `where`.
    async fn follow(&mut self) -> Result<Infallible, Error> {
        self.wait_for_cluster().await?;

        let prefix = self.handler.filter.name.clone();
        loop {
            let mut watch = self.serf.values().watch(&prefix);
            self.follow_while_selected(&mut watch).await?;

            // The handler misses changes here, so it starts again with all values.
            log::debug!(target: "agent", "skipped script '{}': 'where' does not match", self.handler.script);
            while !self.matches_local_node() {
                tokio::select! {
                    Ok(()) = self.tag_changes.changed() => {}
                    changes = watch.changed() => drop(changes?),
                }
            }
        }
    }

    /// Returns at the first run that `where` excludes. The watch must be new.
    async fn follow_while_selected(&mut self, watch: &mut ValueWatch) -> Result<(), Error> {
        let mut backlog = Backlog::initial();
        let mut retries = 0_usize;
        let mut pause = None;

        loop {
            let has_failed = retries > 0 && !backlog.is_handled();
            let next = tokio::select! {
                biased;
                changes = watch.changed() => Some(changes),
                Some(()) = OptionFuture::from(pause.take().map(sleep)) => None,
                Ok(()) = self.reloads.changed(), if has_failed => None,
            };
            self.reloads.mark_unchanged();
            let changes = next.transpose().inspect_err(|_| self.record_handled(&backlog))?;
            let inherited = self.inherited.take();
            if !self.matches_local_node() {
                return Ok(());
            }

            if let Some(changes) = changes {
                let values = changes.iter().filter_map(|change| change.value.as_ref());
                if inherited.is_some_and(|inherited| inherited == digest(values)) {
                    backlog.clear();
                    continue;
                }
                backlog.add(changes.into_iter().map(Change::from));
                retries = 0;
            }

            match self.run_script(&backlog).await? {
                RunEnd::Succeeded => {
                    backlog.clear();
                    continue;
                }
                RunEnd::Failed => pause = RETRY_PAUSES.get(retries).copied(),
                // It would hold up the other handlers again.
                RunEnd::TimedOut => {}
            }
            retries += 1;
            if pause.is_none() {
                log::warn!(target: "agent", "script '{}' runs again with the next change or reload", self.handler.script);
            }
            self.limit(&mut backlog);
        }
    }

    /// Replaces too many deletions by all current values.
    fn limit(&self, backlog: &mut Backlog) {
        if backlog.is_overfull()
            && let Ok(values) = self.serf.values().list(&self.handler.filter.name)
        {
            *backlog = Backlog::initial();
            backlog.add(values.into_iter().map(|value| Change::Put(value.into())));
        }
    }

    /// The values of the data directory may be outdated, and an agent without any state only seems to be alone.
    async fn wait_for_cluster(&self) -> Result<(), Error> {
        self.caught_up().await?;
        self.catalog.wait_for(Readiness::HasState).await;
        self.caught_up().await
    }

    /// Waits until the values are confirmed or possibly stale, and logs why that takes long.
    async fn caught_up(&self) -> Result<(), Error> {
        let mut caught_up = pin!(self.serf.wait_for_values());
        let mut pause = FIRST_WARNING_AFTER;
        loop {
            if let Ok(result) = timeout(pause, &mut caught_up).await {
                return result;
            }

            if let Some(wait) = reason_to_wait(&self.serf) {
                log::warn!(target: "agent", "script '{}' has not run: {wait}", self.handler.script);
                pause = WARNING_INTERVAL;
            }
        }
    }

    fn matches_local_node(&self) -> bool {
        self.serf.local_member().is_some_and(|local| self.handler.conditions.is_subject(&local.tags()))
    }

    fn record_handled(&self, backlog: &Backlog) {
        if backlog.is_handled()
            && let Ok(values) = self.serf.values().list(&self.handler.filter.name)
        {
            self.handled.lock().insert(self.key.clone(), digest(values.iter()));
        }
    }

    /// Returns when the run has ended. Fails if the node has shut down meanwhile: the run may then have been dropped.
    async fn run_script(&self, backlog: &Backlog) -> Result<RunEnd, Closed> {
        let (end, ended) = oneshot::channel();
        let prefix = self.handler.filter.name.clone();
        let event = ValuesEvent { prefix, is_initial: backlog.is_initial(), changes: backlog.changes(), end };

        let _ = self.requests.send((self.handler.script.clone(), event));
        let end = ended.await.unwrap_or(RunEnd::Failed);
        if self.serf.state() == NodeState::Shutdown { Err(Closed) } else { Ok(end) }
    }
}
