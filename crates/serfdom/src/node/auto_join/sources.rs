//! Seed sources: entries of a join list that return other addresses each time, such as a command of the agent.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serfdom_proto::swim::{Address, Peer};

use crate::net::Boxed;
use crate::node::auto_join::joiner::{JoiningNode, Pending};
use crate::node::auto_join::progress::JoinProgress;
use crate::node::auto_join::random::random;
use crate::node::error::Error;
use crate::node::join::{JoinFailures, JoinTargets, Joined};
use crate::resolve::{Resolution, ResolveError};

/// The longest pause between two checks for a split, unless `retry_interval` is longer.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);
/// Number of members that make each check. All members usually have the same sources.
const CHECKING_MEMBERS: f64 = 3.0;
/// Most addresses of one source that a check joins. One that answers is enough to heal a split.
const CHECKED_MAX: usize = 8;

/// A source of join addresses. The addresses that it returns go to the node's resolver, never to another source.
pub trait SeedSource: Send + Sync + 'static {
    /// The text for messages. It contains no secret.
    fn name(&self) -> &str;

    /// Returns at least one address, within a time limit of its own. The future may be dropped at any time.
    ///
    /// # Errors
    /// A node without peers repeats the call after [`ResolveError::Lookup`] as often as a failed lookup of a host.
    /// After other errors it waits for its next attempt.
    fn addresses(self: Arc<Self>) -> Boxed<Result<Vec<String>, ResolveError>>;
}

/// The sources of one join list.
pub(super) type Sources = Arc<[Arc<dyn SeedSource>]>;

/// The peers that a source lists now.
pub(super) async fn resolve(node: &JoiningNode, source: &Arc<dyn SeedSource>) -> JoinTargets {
    match source.clone().addresses().await {
        Ok(addresses) => node.endpoint.resolve(addresses).await,
        Err(error) => {
            JoinTargets::new(vec![Resolution { text: source.name().to_owned(), found: Err(error) }])
        }
    }
}

/// Joins the peers of each source as soon as it returns them, so that a slow source delays no other.
pub(super) fn join_all<'a>(
    node: &'a JoiningNode,
    sources: &'a [Arc<dyn SeedSource>],
) -> Pending<'a, Result<Joined, Error>> {
    Box::pin(async move {
        let Some((source, others)) = sources.split_first() else {
            return Ok(Joined { contacted: Vec::new(), failed: Vec::new() });
        };

        let join = async { node.joiner.attempt(resolve(node, source).await).await };
        let (of_source, of_others) = tokio::join!(join, join_all(node, others));
        combine(of_source, of_others)
    })
}

/// The result that one join of the addresses of both would have.
pub(super) fn combine(first: Result<Joined, Error>, second: Result<Joined, Error>) -> Result<Joined, Error> {
    let (mut contacted, mut failed) = (Vec::new(), Vec::new());
    for result in [first, second] {
        match result {
            Ok(joined) => {
                contacted.extend(joined.contacted);
                failed.extend(joined.failed);
            }
            Err(Error::NotJoined(JoinFailures(failures))) => failed.extend(failures),
            Err(error) => return Err(error),
        }
    }

    if contacted.is_empty() && !failed.is_empty() {
        return Err(JoinFailures(failed).into());
    }
    Ok(Joined { contacted, failed })
}

/// Finds other parts of a split cluster: joins the addresses that a source lists and that no member has.
///
/// Two groups can start from different lists, and never list each other. So the checks do not end, but their pause grows.
pub(super) struct SplitCheck {
    sources: Sources,
    pause: Duration,
    pause_max: Duration,
    next: Instant,
    /// Whether the sources are new to a node that has peers. They may be those of this node alone.
    is_new: bool,
}

impl SplitCheck {
    pub(super) fn new(node: &JoiningNode, sources: Sources, interval: Duration, is_new: bool) -> Self {
        let pause_max = CHECK_INTERVAL_MAX.max(interval);
        Self { sources, pause: interval, pause_max, next: node.now(), is_new }
    }

    /// Whether this node makes a check now. A call that finds one due schedules the next.
    pub(super) fn take_turn(&mut self, node: &JoiningNode) -> bool {
        if self.sources.is_empty() || node.now() < self.next {
            return false;
        }
        self.pause = self.pause.saturating_mul(2).min(self.pause_max);
        self.next = node.deadline(self.pause);

        let is_new = std::mem::take(&mut self.is_new);
        is_new || random() * node.joiner.counts().alive as f64 <= CHECKING_MEMBERS
    }

    pub(super) async fn run(&self, node: &JoiningNode) {
        for source in self.sources.iter() {
            let unknown = unknown_peers(node, resolve(node, source).await.peers());
            if unknown.is_empty() {
                continue;
            }

            let alive = node.joiner.counts().alive;
            let found = Resolution { text: source.name().to_owned(), found: Ok(unknown) };
            match node.joiner.attempt(JoinTargets::new(vec![found])).await {
                Ok(_) if node.joiner.counts().alive > alive => {
                    node.report(JoinProgress::SeedJoined(source.name()));
                }
                // It was another address of a member.
                Ok(_) => {}
                Err(error) => node.report(JoinProgress::SeedFailed(&error)),
            }
        }
    }
}

/// The first [`CHECKED_MAX`] peers at whose address no member is listed, with any status.
fn unknown_peers(node: &JoiningNode, mut peers: Vec<Peer>) -> Vec<Peer> {
    let addresses: Vec<Address> = peers.iter().map(|peer| peer.addr.clone()).collect();
    let members = node.joiner.members_at(&addresses);

    peers.retain(|peer| !members.iter().any(|member| member.addr.same_socket(&peer.addr)));
    peers.truncate(CHECKED_MAX);
    peers
}
