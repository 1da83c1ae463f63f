//! Joins a list of addresses until one answers, and again whenever no other member is alive.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::Status;
use tokio::sync::oneshot;

use crate::node::auto_join::joiner::JoiningNode;
use crate::node::auto_join::progress::JoinProgress;
use crate::node::auto_join::random::with_jitter;
use crate::node::auto_join::seeds::Seeds;
use crate::node::auto_join::sources::{self, SeedSource, Sources, SplitCheck};
use crate::node::auto_join::unreached::Unreached;
use crate::node::error::Error;
use crate::node::join::{JoinFailure, Joined};

/// The longest pause between two attempts to rejoin the cluster, unless `retry_interval` is longer.
const REJOIN_INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);

/// The background joins of a node. It does not keep the node running.
///
/// The first join is retried after each interval, until an address answers or the last retry has failed. After that,
/// the addresses are joined again with growing pauses whenever no other member is alive. This includes the case that
/// only this node itself answered. Pings find a returning seed between the attempts.
#[derive(Clone, derive_more::Debug)]
#[debug("RetryJoin")]
pub struct RetryJoin {
    node: JoiningNode,
    interval: Duration,
    /// 0 means no limit.
    retries_max: u64,
    /// Whether an address has answered.
    has_joined: bool,
    sources: Sources,
}

impl RetryJoin {
    pub(in crate::node) fn of(node: JoiningNode, interval: Duration, retries_max: u64) -> Self {
        Self { node, interval, retries_max, has_joined: false, sources: Sources::default() }
    }

    /// Sets the sources that [`Self::keep_joined`] uses beside its addresses.
    pub fn set_sources(&mut self, sources: Vec<Arc<dyn SeedSource>>) {
        self.sources = sources.into();
    }

    /// Returns only if it gives up the first join. To change the addresses, drop the future and call this again.
    pub async fn keep_joined(&mut self, addresses: &[String]) {
        // A changed list may have new addresses.
        let mut unreached = Unreached::of_addresses(addresses);
        let mut seeds = Seeds::new(&self.node, self.sources.clone());
        let check = SplitCheck::new(&self.node, self.sources.clone(), self.interval, self.has_joined);

        if !self.has_joined {
            let Some(joined) = self.join_first(addresses, &mut seeds).await else { return };
            self.has_joined = true;
            // An address of a source is called only for as long as the source lists it.
            if self.sources.is_empty() {
                unreached = Unreached::of_failures(joined.failed);
            }
            seeds.wait(self.interval).await;
        }
        self.rejoin_when_alone(addresses, unreached, check, &mut seeds).await;

        // The node is leaving, which is no failure of a join.
        pending().await
    }

    /// Calls the addresses that did not answer another join, until all have answered or the node leaves.
    pub async fn retry_unreached(self, failed: Vec<JoinFailure>) {
        let mut seeds = Seeds::new(&self.node, Sources::default());
        seeds.note_failures(&failed);

        let mut unreached = Unreached::of_failures(failed);
        while !unreached.is_empty() {
            seeds.wait(self.interval).await;
            if !self.node.joiner.is_alive() {
                return;
            }
            unreached.call_one(&self.node).await;
        }
    }

    /// Repeats the join until an address answers. Returns `None` after the last retry.
    async fn join_first(&self, addresses: &[String], seeds: &mut Seeds) -> Option<Joined> {
        let mut failures = 0;
        loop {
            self.node.report(JoinProgress::Joining(&self.names(addresses)));
            let result = self.attempt(addresses, seeds).await;
            seeds.note(&result);
            let error = match result {
                Ok(joined) => {
                    self.node.report(JoinProgress::Joined(&joined));
                    return Some(joined);
                }
                Err(error) => error,
            };

            if !self.node.joiner.is_alive() {
                self.node.report(JoinProgress::Interrupted(&error));
                return pending().await;
            }

            failures += 1;
            let is_last = self.retries_max > 0 && failures > self.retries_max;
            // A node that has live peers continues: a wrong address list in a reload must not end an agent.
            if is_last && !is_any_alive(&self.others()) {
                self.node.report(JoinProgress::GaveUp(&error));
                return None;
            }

            self.node.report(JoinProgress::Failed(&error, self.interval));
            seeds.wait_for_answer(self.interval).await;
        }
    }

    /// Joins again whenever no other member is alive. Returns when the node leaves or shuts down.
    async fn rejoin_when_alone(
        &self,
        addresses: &[String],
        mut unreached: Unreached,
        mut check: SplitCheck,
        seeds: &mut Seeds,
    ) {
        let mut pause = self.interval;
        let mut isolation = Isolation::default();

        while self.node.joiner.is_alive() {
            if !isolation.needs_join(&self.others()) {
                unreached.call_one(&self.node).await;
                if check.take_turn(&self.node) {
                    seeds.wait_for(check.run(&self.node)).await;
                }
                pause = self.interval;
                seeds.wait(pause).await;
                continue;
            }

            let wait = with_jitter(pause);
            self.node.report(JoinProgress::Rejoining(&self.names(addresses)));
            let result = self.attempt(addresses, seeds).await;
            seeds.note(&result);
            self.node.report(match &result {
                Ok(joined) if is_any_alive(&self.others()) => JoinProgress::Joined(joined),
                Ok(joined) => JoinProgress::StillAlone(joined, wait),
                Err(error) if self.node.joiner.is_alive() => JoinProgress::Failed(error, wait),
                Err(error) => JoinProgress::Interrupted(error),
            });

            seeds.wait(wait).await;
            pause = pause.saturating_mul(2).min(REJOIN_INTERVAL_MAX.max(self.interval));
        }
    }

    /// Joins the addresses and the sources once. The addresses are joined, and then pinged, while a source is slow.
    async fn attempt(&self, addresses: &[String], seeds: &mut Seeds) -> Result<Joined, Error> {
        if self.sources.is_empty() {
            return self.node.join(addresses).await;
        }
        if addresses.is_empty() {
            return sources::join_all(&self.node, &self.sources).await;
        }

        let (running, ended) = oneshot::channel::<()>();
        let join_sources = async {
            let result = sources::join_all(&self.node, &self.sources).await;
            drop(running);
            result
        };
        let join_addresses = async {
            let result = self.node.join(addresses).await;
            if let Err(Error::NotJoined(failures)) = &result {
                seeds.note_failures(&failures.0);
            }
            let _ = seeds.wait_for(ended).await;
            result
        };

        let (of_addresses, of_sources) = tokio::join!(join_addresses, join_sources);
        sources::combine(of_addresses, of_sources)
    }

    /// The addresses, and the names of the sources.
    fn names(&self, addresses: &[String]) -> Vec<String> {
        let sources = self.sources.iter().map(|source| source.name().to_owned());
        addresses.iter().cloned().chain(sources).collect()
    }

    /// The states of the other members.
    fn others(&self) -> Vec<Status> {
        self.node.joiner.counts().statuses_of_others()
    }
}

/// Decides whether to join again, from the states of the other members since the address list was set.
#[derive(Default)]
struct Isolation {
    was_joined: bool,
    /// The other members left on purpose, so there is no cluster to rejoin.
    is_dissolved: bool,
}

impl Isolation {
    fn needs_join(&mut self, others: &[Status]) -> bool {
        let has_peers = is_any_alive(others);
        self.was_joined |= has_peers;
        // Members that left are removed from the member list after a time. That changes nothing.
        if !others.is_empty() {
            self.is_dissolved = self.was_joined && !has_peers && !others.contains(&Status::Failed);
        }
        !has_peers && !self.is_dissolved
    }
}

fn is_any_alive(members: &[Status]) -> bool {
    members.iter().any(|status| matches!(status, Status::Alive | Status::Leaving))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_rejoins_unless_others_left_gracefully() {
        use Status::{Alive, Failed, Left};
        for (history, needs_join) in [
            (&[&[][..]][..], true),
            (&[&[Alive]], false),
            (&[&[Alive], &[Failed, Left]], true),
            (&[&[Alive], &[Failed], &[]], true),
            (&[&[Alive], &[Left]], false),
            (&[&[Alive], &[Left], &[]], false),
            (&[&[Alive], &[Failed], &[Left]], false),
            (&[&[Alive], &[Left], &[Alive, Left], &[Failed]], true),
            // The address list is new, and names another cluster.
            (&[&[Left]], true),
        ] {
            let mut isolation = Isolation::default();
            let last = history.iter().map(|others| isolation.needs_join(others)).last();
            assert_eq!(last, Some(needs_join), "{history:?}");
        }
    }
}
