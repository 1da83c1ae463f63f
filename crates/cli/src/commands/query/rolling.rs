//! `serf query -at-a-time`: queries the nodes in batches.
//!
//! A batch waits for the whole previous one. With a sliding window, the other slots would reach all nodes before a slow
//! failure shows.

use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_agent::command_line::{CollectTree, VecSet};

use super::execution::{Addressing, Execution};
use super::planner::{Batch, Plan, Planner};
use super::reboot::Reboot;
use super::recovery::{Listing, OutOfService, Recovery};
use super::report::{Detail, Outcome, Report, Status};
use super::targets::NOT_SENT;
use super::wait::{Obstacle, retry};
use super::*;
use crate::output::progress;

/// Maximum size of a batch. An agent accepts this many pending queries from one client.
const BATCH_MAX: usize = 256;
/// Default time for the handler of each node. Deploys take longer than ordinary queries.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of names in a line of progress.
const NAMES_SHOWN: usize = 5;

/// The size of the batches, or `None` for an ordinary query.
pub(super) fn batch_size(flags: &Flags) -> Result<Option<usize>> {
    if flags.given("reboot-timeout").is_some() && !flags.is_on("reboot") {
        return Err("Error: -reboot-timeout needs -reboot".into());
    }
    let switch = ["stop-on-failure", "allow-outage", "reboot"].into_iter().find(|name| flags.is_on(name));
    if let (Some(name), None) = (switch, flags.given("at-a-time")) {
        return Err(format!("Error: -{name} needs -at-a-time").into());
    }

    match flags.given("at-a-time").map(|_| usize::try_from(flags.integer("at-a-time"))) {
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
    selector: &MemberSelector,
    size: usize,
    flags: &Flags,
    out: &mut Output,
) -> Result {
    match query.timeout {
        // Each query would end at once, so all nodes would run their handlers at the same time.
        ..0 => return Err("Error: -timeout is negative; set it to how long one node may take".into()),
        0 => query.timeout = GoDuration::from(DEFAULT_TIMEOUT).as_nanos(),
        _ => {}
    }
    let recovery = Recovery::new(flags, agent)?;
    let reboot = Reboot::of(flags, agent).await?;

    require_complete_members(agent).await?;
    let members = selector.members(agent, member_filter(&query, "(?:alive|failed)")).await?;
    selector.require_named_nodes(&members, NOT_SENT)?;

    let planner = Planner {
        flags,
        query: &query,
        selector,
        size,
        selected: members.iter().map(|member| member.name.to_string()).collect_tree(),
        // All calls pass through this agent, and a reboot of its machine ends the command.
        last: reboot.as_ref().map(|reboot| reboot.local.clone()),
        protected: VecSet::new(),
    };
    let report = Report::new(members.len(), Detail::Brief);
    let remaining = members.into_iter().map(|member| member.name).collect();
    if flags.is_on("dry-run") {
        return preview(planner, remaining, out).await;
    }

    let before = Listing::new();
    Rollout { flags, query: &query, planner, recovery, reboot, remaining, before, report, out }.run().await
}

async fn preview(mut planner: Planner<'_>, nodes: Vec<Text>, out: &mut Output) -> Result {
    let preview =
        planner.preview(nodes).await.map_err(|obstacle| escape_control(format!("Error: {obstacle}")))?;
    if preview.batches.is_empty() && preview.skipped.is_empty() {
        return Err("Error: there is no member to query; see `serf members`".into());
    }

    preview.print(&format!("run '{}' on", planner.query.name), out);
    exit_code(!preview.batches.is_empty())
}

struct Rollout<'a> {
    flags: &'a Flags,
    query: &'a QueryRequest,
    planner: Planner<'a>,
    recovery: Recovery<'a>,
    reboot: Option<Reboot>,
    /// The nodes that have not had their turn, sorted by name.
    remaining: Vec<Text>,
    /// The availability of all selected members before the current batch.
    before: Listing,
    report: Report,
    out: &'a mut Output,
}

/// Why no further batch starts.
enum Stop {
    /// With `-stop-on-failure` or `-reboot`.
    Failure,
    /// The record of a node has the reason.
    NotReturned,
    /// No record has this reason.
    OutOfService(OutOfService),
    /// No batch was possible within `-health-timeout`.
    NoBatch(Obstacle),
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

            stop = self.step().await.err();
        }

        let skipped = Outcome::skipped(match stop {
            None | Some(Stop::Failure) => "an earlier node has failed",
            Some(Stop::NotReturned | Stop::OutOfService(_) | Stop::NoBatch(Obstacle::Outage(_))) => {
                "another node is not in service"
            }
            Some(Stop::NoBatch(_)) => "the agent has no complete member list",
        });
        for node in &self.remaining {
            self.report.print(node, &skipped, Duration::ZERO, self.out);
        }

        let result = self.report.finish(self.out);
        let reason = match stop {
            None | Some(Stop::Failure | Stop::NotReturned) => return result,
            Some(Stop::OutOfService(reason)) => reason.to_string(),
            Some(Stop::NoBatch(Obstacle::Outage(outage))) => {
                format!("{outage}. Repair the other members, or add -allow-outage")
            }
            Some(Stop::NoBatch(obstacle)) => {
                format!("the agent has no complete member list after {}: {obstacle}", self.recovery.limit)
            }
        };
        Err(format!("Error: {}", escape_control(reason)).into())
    }

    /// Waits until a batch is possible, and runs it.
    async fn step(&mut self) -> Result<(), Stop> {
        let Self { planner, recovery, remaining, .. } = self;
        // A script sees no progress, so a query that cannot even begin would seem to hang.
        let mut warns = remaining.len() == planner.selected.len();
        let look = async |time_left: Duration| {
            let plan = planner.plan(remaining.as_slice(), time_left).await;
            if let Err(Obstacle::Outage(outage)) = &plan
                && warns
                && !time_left.is_zero()
            {
                warns = false;
                info::warn(&format!(
                    "the query is waiting, because {outage}. If the handler does not interrupt any \
                     service, add -allow-outage"
                ));
            }
            plan
        };
        let plan = retry(recovery.limit, "the next batch", look).await.map_err(Stop::NoBatch)?;

        let Plan { agent, listing, batch: Batch { nodes, skipped, warnings } } = plan;
        self.before = listing;
        self.remaining.retain(|node| !nodes.contains(node) && !skipped.contains_key(node));
        for (node, reason) in skipped {
            self.report.print(&node, &Outcome::skipped(reason), Duration::ZERO, self.out);
        }
        for warning in &warnings {
            info::warn(warning);
        }

        if nodes.is_empty() { Ok(()) } else { self.run_batch(&agent, &nodes).await }
    }

    /// Queries the nodes, and waits until the next batch may start.
    async fn run_batch(&mut self, agent: &Client, batch: &[Text]) -> Result<(), Stop> {
        let names: Vec<_> = batch.iter().map(Text::to_string).collect();
        progress(&format!("running '{}' on {}", self.query.name, first_of(&names, NAMES_SHOWN)));

        let start = Instant::now();
        let execution = Execution::start(agent, self.query, batch, Addressing::Names).await;
        for node in batch {
            // The member's own word is newer than the listing.
            if let Some(availability) = execution.availability_before(node) {
                self.before.insert(node.to_string(), availability.clone());
            }
        }

        let Self { recovery, reboot, before, report, out, .. } = self;
        let recover = async |node: &Text| {
            let (name, is_testable) = (node.to_string(), execution.availability_before(node).is_some());
            recovery.of_member(&name, &before[&name], is_testable).await
        };

        // A success is reported when its node is in service again, and a failure at once.
        let complete = async |node| {
            let outcome = match reboot.as_ref() {
                Some(reboot) => reboot.outcome(agent, &execution, recovery, node).await,
                None => execution.outcome(node).await,
            };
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

        // A handler that has failed may still have started its reboot.
        let stops_on_failure = self.flags.is_on("stop-on-failure") || self.flags.is_on("reboot");
        if !failed_handlers.is_empty() && (stops_on_failure || self.remaining.is_empty()) {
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
