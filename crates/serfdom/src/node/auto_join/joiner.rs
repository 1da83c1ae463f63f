//! The view of a node that its background joins have. It hides the difference between the two kinds of handles.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::{Address, SeedCommand, SeedEvent};
use tokio::sync::mpsc;

use crate::mutex::Mutex;
use crate::node::auto_join::followed::{FollowedNames, SeedProbe};
use crate::node::auto_join::progress::{JoinProgress, Reporter};
use crate::node::endpoint::Endpoint;
use crate::node::error::Error;
use crate::node::join::{JoinTargets, Joined};
use crate::resolve::Lookups;
use crate::runtime::timeout;

/// Seeds in one network all answer within this time. The node calls slower ones in the background.
const PATIENCE: Duration = Duration::from_millis(250);

/// The future of a [`Joiner`]'s method.
pub(in crate::node) type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The operations of a node that its joins need. An implementation must not keep the node running.
pub(in crate::node) trait Joiner: Send + Sync + 'static {
    /// Joins the targets once.
    fn attempt(&self, targets: JoinTargets) -> Pending<'_, Result<Joined, Error>>;

    /// Removes the peers whose addresses the node cannot use.
    fn remove_unfit(&self, _targets: &mut JoinTargets) {}

    /// Whether the joins ignore the user events from before them.
    fn ignores_old_events(&self) -> bool {
        true
    }

    /// Adds the receiver of the events about a join list.
    fn subscribe(&self, list: u64, events: mpsc::UnboundedSender<SeedEvent>);

    /// Queues a command for a join list. It is dropped if the node has stopped.
    fn send(&self, list: u64, command: SeedCommand);

    /// Lets the node confirm to others that these are its seeds.
    fn answer_for_seeds(&self, _entries: &[String]) {}

    /// Ends the running joins that a peer has answered.
    fn end_answered(&self);

    /// Whether the node has neither begun to leave nor stopped.
    fn is_alive(&self) -> bool;

    /// Whether a live member has this address. It may be the node itself.
    fn has_live_member_at(&self, address: &Address) -> bool;

    /// Waits until the node has stopped.
    fn closed(&self) -> Pending<'_, ()>;
}

/// Passes the events about each join list to its task. A list has one job at a time, so few events wait.
#[derive(Default)]
pub(in crate::node) struct ListSubscribers(BTreeMap<u64, mpsc::UnboundedSender<SeedEvent>>);

impl ListSubscribers {
    /// Adds a subscriber, and removes those that are gone.
    pub(in crate::node) fn add(&mut self, list: u64, events: mpsc::UnboundedSender<SeedEvent>) {
        self.0.retain(|_, events| !events.is_closed());
        self.0.insert(list, events);
    }

    pub(in crate::node) fn publish(&self, list: u64, event: SeedEvent) {
        if let Some(events) = self.0.get(&list) {
            let _ = events.send(event);
        }
    }
}

/// A node that joins in the background, and the receiver of its reports.
#[derive(Clone)]
pub(in crate::node) struct JoiningNode {
    pub(super) joiner: Arc<dyn Joiner>,
    pub(super) endpoint: Endpoint,
    reporter: Reporter,
    pub(super) followed: Arc<Mutex<FollowedNames>>,
    pub(super) seed_probe: Option<SeedProbe>,
    /// The agent logs how many seeds have answered. Otherwise, the first answer leaves the others only [`PATIENCE`].
    pub(super) awaits_all_seeds: bool,
}

impl JoiningNode {
    pub(in crate::node) fn new(joiner: impl Joiner, endpoint: Endpoint, reporter: Reporter) -> Self {
        Self {
            joiner: Arc::new(joiner),
            endpoint,
            reporter,
            followed: Arc::default(),
            seed_probe: None,
            awaits_all_seeds: true,
        }
    }

    /// Resolves the addresses anew, and joins them once.
    pub(super) async fn join(&self, addresses: &[String]) -> Result<Joined, Error> {
        let mut lookups = self.endpoint.look_up(addresses.to_vec());
        if !self.awaits_all_seeds
            && let Some(joined) = self.join_early(&mut lookups).await
        {
            return Ok(joined);
        }
        self.attempt(JoinTargets::new(lookups.into_results().await)).await
    }

    /// While a lookup is slow, joins the seeds that are known by now. `None` unless another node answers before the
    /// last lookup ends.
    async fn join_early(&self, lookups: &mut Lookups) -> Option<Joined> {
        let has_ended = timeout(&**self.endpoint.runtime(), PATIENCE, lookups.finish()).await.is_some();
        if has_ended || lookups.results.iter().all(|result| result.found.is_err()) {
            return None;
        }

        let attempt = self.attempt(JoinTargets::new(lookups.results.clone()));
        let joined = tokio::select! {
            biased;
            result = attempt => result.ok()?,
            () = lookups.finish() => return None,
        };
        let own = self.endpoint.advertise_addr();
        joined.contacted.iter().any(|address| !address.same_socket(&own)).then_some(joined)
    }

    async fn attempt(&self, mut targets: JoinTargets) -> Result<Joined, Error> {
        targets.resolutions_mut().iter().for_each(|name| self.followed.lock().follow(name));

        let mut attempt = self.joiner.attempt(targets);
        if self.awaits_all_seeds {
            return attempt.await;
        }

        loop {
            match timeout(&**self.endpoint.runtime(), PATIENCE, &mut attempt).await {
                Some(result) => return result,
                None => self.joiner.end_answered(),
            }
        }
    }

    pub(super) fn report(&self, progress: JoinProgress<'_>) {
        (self.reporter)(progress);
    }
}
