//! Runs the jobs that the node has for a join list, and reports its progress.

use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use serfdom_proto::swim::{Address, Peer, SeedCommand, SeedEvent, SeedOrigin, SeedPurpose, SeedSettings};
use tokio::sync::mpsc;

use crate::driver::requests::new_command_id;
use crate::node::auto_join::entries::{Entries, ListedBy};
use crate::node::auto_join::joiner::JoiningNode;
use crate::node::auto_join::progress::JoinProgress;
use crate::node::auto_join::sources::{SeedSource, Sources};
use crate::node::error::Error;
use crate::node::join::{JoinFailure, JoinFailures, Joined};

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

    /// Follows a name to strangers if `probe` finds that the name is a seed of the node at their address too.
    #[doc(hidden)]
    pub fn set_seed_probe<Answer>(
        &mut self,
        probe: impl Fn(Address, String) -> Answer + Send + Sync + 'static,
    ) where
        Answer: Future<Output = bool> + Send + 'static,
    {
        self.node.seed_probe = Some(Arc::new(move |address, entry| Box::pin(probe(address, entry))));
    }

    /// Returns only if it gives up the first join. To change the addresses, drop the future and call this again.
    pub async fn keep_joined(&mut self, addresses: &[String]) {
        self.node.joiner.answer_for_seeds(addresses);
        let purpose = if self.has_joined { SeedPurpose::Rejoin } else { SeedPurpose::Join };
        let entries = self.entries(addresses.to_vec(), Vec::new(), self.sources.clone());
        let reports = self.follow(&entries, purpose);

        self.run(&entries, reports, None).await;
    }

    /// Like [`Self::keep_joined`], but returns at once if there are no addresses. If the node has just `joined` them, that
    /// counts as the first attempt, so that it doesn't join twice.
    pub(super) async fn follow_seeds(mut self, addresses: Vec<String>, joined: Option<Joined>) {
        if !addresses.is_empty() {
            let entries = self.entries(addresses, Vec::new(), Sources::default());
            let reports = self.follow(&entries, SeedPurpose::Join);
            self.run(&entries, reports, joined).await;
        }
    }

    /// Calls the addresses that did not answer another join. Returns if there are none, or when the node stops.
    pub async fn retry_unreached(mut self, failed: Vec<JoinFailure>) {
        if failed.is_empty() {
            return;
        }

        let (mut names, mut resolved) = (Vec::new(), Vec::new());
        for failure in &failed {
            match failure {
                JoinFailure::Resolve { address, .. } => names.push(address.clone()),
                JoinFailure::Contact { address, .. } => {
                    resolved.push(Peer { addr: address.clone(), name: None })
                }
            }
        }

        let entries = self.entries(names, resolved, Sources::default());
        let reports = self.follow(&entries, SeedPurpose::Remainder);
        entries.pass_join(SeedOrigin::Names, &[], &failed);

        let joiner = self.node.joiner.clone();
        tokio::select! {
            biased;
            () = self.run(&entries, reports, None) => {}
            () = joiner.closed() => {}
        }
    }

    fn entries(&self, names: Vec<String>, resolved: Vec<Peer>, sources: Sources) -> Entries {
        Entries {
            node: self.node.clone(),
            list: new_command_id().0,
            names,
            resolved,
            sources,
            long_list_warning: Once::new(),
        }
    }

    /// Passes a new list to the node.
    fn follow(&self, entries: &Entries, purpose: SeedPurpose) -> Reports {
        let mut settings = SeedSettings::new(purpose, self.interval);
        settings.retries_max = self.retries_max;
        settings.has_sources = !entries.sources.is_empty();
        settings.ignore_old = self.node.joiner.ignores_old_events();

        let (sender, events) = mpsc::unbounded_channel();
        self.node.joiner.subscribe(entries.list, sender);
        entries.send(SeedCommand::Follow(settings));
        Reports { node: self.node.clone(), events, listed_by: ListedBy::new() }
    }

    /// Runs the jobs of a list until the node gives it up.
    async fn run(&mut self, entries: &Entries, mut reports: Reports, mut first: Option<Joined>) {
        loop {
            match reports.next_job().await {
                SeedEvent::Attempt { is_first } => {
                    let texts = entries.texts();
                    let report = if is_first { JoinProgress::Joining } else { JoinProgress::Rejoining };
                    self.node.report(report(&texts));

                    let result = match first.take() {
                        Some(joined) => {
                            entries.pass_join(SeedOrigin::Names, &joined.contacted, &joined.failed);
                            Ok(joined)
                        }
                        None => reports.during(entries.join()).await,
                    };
                    self.has_joined |= result.is_ok();
                    let has_given_up = self.end_attempt(entries, &mut reports, &result).await;
                    if has_given_up {
                        return;
                    }
                }
                SeedEvent::LookUp(origin) => {
                    let listed_by = reports.during(entries.look_up(origin)).await;
                    if origin == SeedOrigin::Sources {
                        reports.listed_by = listed_by;
                    }
                }
                _ => {}
            }
        }
    }

    /// Passes the result of an attempt to the node, and reports what follows. Returns whether the node has given up.
    async fn end_attempt(
        &self,
        entries: &Entries,
        reports: &mut Reports,
        result: &Result<Joined, Error>,
    ) -> bool {
        if let Err(error) = result
            && !self.node.joiner.is_alive()
        {
            // The node is leaving, which is no failure of a join.
            self.node.report(JoinProgress::Interrupted(error));
            return pending().await;
        }

        entries.send(SeedCommand::Attempted { has_answer: result.is_ok() });
        let progress = match (reports.next_job().await, result) {
            (SeedEvent::Retry(wait), Ok(joined)) => JoinProgress::StillAlone(joined, wait),
            (SeedEvent::Retry(wait), Err(error)) => JoinProgress::Failed(error, wait),
            (_, Ok(joined)) => JoinProgress::Joined(joined),
            (_, Err(error)) => JoinProgress::GaveUp(error),
        };
        self.node.report(progress);
        matches!(progress, JoinProgress::GaveUp(_))
    }
}

/// The events about one list. The node's own joins of single seeds are reported as they come.
struct Reports {
    node: JoiningNode,
    events: mpsc::UnboundedReceiver<SeedEvent>,
    listed_by: ListedBy,
}

impl Reports {
    /// The next event that needs the list's task. It never comes after the node has stopped.
    async fn next_job(&mut self) -> SeedEvent {
        while let Some(event) = self.events.recv().await {
            match event {
                SeedEvent::SeedJoined(address) => {
                    let text = self.listed_by.get(&address).cloned().unwrap_or_else(|| address.to_string());
                    self.node.report(JoinProgress::SeedJoined(&text));
                }
                SeedEvent::SeedFailed(failed) => {
                    let failures =
                        failed.into_iter().map(|(address, reason)| JoinFailure::Contact { address, reason });
                    self.node.report(JoinProgress::SeedFailed(&JoinFailures(failures.collect()).into()));
                }
                job => return job,
            }
        }
        pending().await
    }

    /// Runs a job. The node has no other one for the list meanwhile.
    async fn during<T>(&mut self, job: impl Future<Output = T>) -> T {
        let mut job = pin!(job);
        loop {
            // A job ends by a command, so it has returned before the next one can be received.
            tokio::select! {
                biased;
                output = &mut job => return output,
                _ = self.next_job() => {}
            }
        }
    }
}
