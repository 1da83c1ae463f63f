//! `serf query -at-a-time`: queries the nodes in batches.
//!
//! A batch waits for the whole previous one. With a sliding window, the other slots would reach all nodes before a slow
//! failure shows.

use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_client::remote::health::{HealthStatus, Verdict};

use super::execution::{Addressing, Execution};
use super::recovery::{Listing, OutOfService, Recovery};
use super::report::{Detail, Outcome, Report, Status, progress};
use super::targets::require_named_nodes;
use super::*;

/// Maximum size of a batch. An agent accepts this many pending queries from one client.
const BATCH_MAX: usize = 256;
/// Default time for the handler of each node. Deploys take longer than ordinary queries.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of names in a line of progress.
const NAMES_SHOWN: usize = 5;

/// The size of the batches, or `None` for an ordinary query.
pub(super) fn batch_size(flags: &Flags) -> Result<Option<usize>> {
    match flags.given("at-a-time").map(|_| usize::try_from(flags.integer("at-a-time"))) {
        None if flags.is_on("stop-on-failure") => Err("Error: -stop-on-failure needs -at-a-time".into()),
        None if flags.given("health-timeout").is_some() => {
            Err("Error: -health-timeout needs -at-a-time".into())
        }
        None => Ok(None),
        Some(Ok(size @ 1..=BATCH_MAX)) => Ok(Some(size)),
        Some(_) => Err(format!("Error: -at-a-time must be between 1 and {BATCH_MAX}").into()),
    }
}

pub(super) async fn run(
    agent: &Client,
    mut query: QueryRequest,
    selectors: &Selectors,
    size: usize,
    flags: &Flags,
    out: &mut Output,
) -> Result {
    match query.timeout {
        // Each query would end at once, so all nodes would run their handlers at the same time.
        ..0 => return Err("Error: -timeout is negative; set the time that one node may take".into()),
        0 => query.timeout = GoDuration::from(DEFAULT_TIMEOUT).as_nanos(),
        _ => {}
    }
    let recovery = Recovery::new(flags, agent)?;

    let members = selectors.members(agent, &query, "(?:alive|failed)").await?;
    require_named_nodes(&query, &members)?;
    let names = members.iter().map(|member| member.name.to_string()).collect();
    let before = recovery.listing(&names).await.map_err(failed("Error retrieving members"))?;

    let report = Report::new(members.len(), Detail::Brief);
    let remaining = members.into_iter().map(|member| member.name).collect();
    Rollout { flags, query, selectors, size, recovery, remaining, before, report, out }.run().await
}

struct Rollout<'a> {
    flags: &'a Flags,
    query: QueryRequest,
    selectors: &'a Selectors,
    size: usize,
    recovery: Recovery<'a>,
    /// The nodes that have not had their turn.
    remaining: VecDeque<Text>,
    /// The availability of all selected members before the current batch.
    before: Listing,
    report: Report,
    out: &'a mut Output,
}

/// Why no further batch starts.
enum Stop {
    /// With `-stop-on-failure`.
    Failure,
    /// The record of a node has the reason.
    NotReturned,
    /// No record has this reason.
    OutOfService(OutOfService),
}

impl Rollout<'_> {
    async fn run(mut self) -> Result {
        let mut stop = None;
        while stop.is_none() && !self.remaining.is_empty() {
            if self.out.error.is_some() {
                let (count, total) = (self.remaining.len(), self.report.total);
                let message =
                    format!("Error: results cannot be printed; {count} of {total} nodes were not queried");
                return Err(message.into());
            }

            // The agent keeps each query until its timeout, or until the connection closes.
            let agent = reconnect(self.flags).await?;
            let batch = self.next_batch(&agent).await?;
            if !batch.is_empty() {
                stop = self.run_batch(&agent, &batch).await.err();
            }
        }

        let skipped = match stop {
            None | Some(Stop::Failure) => Outcome::skipped("an earlier node has failed"),
            Some(Stop::NotReturned | Stop::OutOfService(_)) => {
                Outcome::skipped("another node is not in service")
            }
        };
        for node in &self.remaining {
            self.report.print(node, &skipped, Duration::ZERO, self.out);
        }

        let result = self.report.finish(self.out);
        match stop {
            Some(Stop::OutOfService(reason)) => {
                Err(format!("Error: {}", escape_control(reason.to_string())).into())
            }
            _ => result,
        }
    }

    /// Takes the next nodes, and reports those that it skips.
    async fn next_batch(&mut self, agent: &Client) -> Result<Vec<Text>> {
        // An operator may have drained a node during the previous batch.
        let current = self.selectors.members(agent, &self.query, "alive").await?;
        let is_drained = |member: &Member| Verdict::of_tags_of(member).has(HealthStatus::Drained);

        let mut batch = Vec::new();
        while batch.len() < self.size
            && let Some(node) = self.remaining.pop_front()
        {
            let reason = match current.iter().find(|member| member.name == node) {
                _ if self.query.filter_nodes.is_some() => None,
                None => Some("the member is not alive, or no longer matches"),
                Some(member) => is_drained(member).then_some("the member is drained"),
            };
            match reason {
                Some(reason) => self.report.print(&node, &Outcome::skipped(reason), Duration::ZERO, self.out),
                None => batch.push(node),
            }
        }
        Ok(batch)
    }

    /// Queries the nodes, and waits until the next batch may start.
    async fn run_batch(&mut self, agent: &Client, batch: &[Text]) -> Result<(), Stop> {
        let names: Vec<_> = batch.iter().map(Text::to_string).collect();
        progress(&format!("running '{}' on {}", self.query.name, first_of(&names, NAMES_SHOWN)));

        let start = Instant::now();
        let execution = Execution::start(agent, &self.query, batch, Addressing::Names).await;
        for node in batch {
            // The member's own word is newer than the listing.
            if let Some(availability) = execution.availability_before(node) {
                self.before.insert(node.to_string(), availability.clone());
            }
        }

        let Self { recovery, before, report, out, .. } = self;
        let recover = async |node: &Text| {
            let (name, is_testable) = (node.to_string(), execution.availability_before(node).is_some());
            recovery.of_member(&name, &before[&name], is_testable).await
        };

        // A success is reported when its node is in service again, and a failure at once.
        let complete = async |node| {
            let outcome = execution.outcome(node).await;
            let returned = if outcome.status == Status::Ok { recover(node).await } else { Ok(()) };
            (node, outcome, returned)
        };
        let mut running: FuturesUnordered<_> = batch.iter().map(complete).collect();

        let mut failed_handlers = Vec::new();
        let mut have_all_returned = true;
        while let Some((node, mut outcome, returned)) = running.next().await {
            if let Err(reason) = returned {
                outcome.fail(reason.to_string());
                have_all_returned = false;
            } else if outcome.status == Status::Failed {
                failed_handlers.push(node);
            }
            report.print(node, &outcome, start.elapsed(), out);
        }
        drop(running);

        if !have_all_returned {
            return Err(Stop::NotReturned);
        }
        if !failed_handlers.is_empty() && (self.flags.is_on("stop-on-failure") || self.remaining.is_empty()) {
            return Err(Stop::Failure);
        }

        // A handler that has failed may have left its service drained or stopped.
        let recoveries = failed_handlers.into_iter().map(async |node| {
            recovery.of_handler(&execution, node).await?;
            recover(node).await.map_err(|cause| OutOfService::AfterFailure { node: node.clone(), cause })
        });
        try_join_all(recoveries).await.map_err(Stop::OutOfService)?;

        self.recovery.of_all(&mut self.before).await.map_err(Stop::OutOfService)
    }
}
