//! `serf query -at-a-time`: queries the nodes in batches.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_agent::config::duration::GoDuration;
use serfdom_client::message::QueryRequest;
use serfdom_client::remote::deploys::{QueryOutcome, RecordOutcome};
use serfdom_client::remote::send;
use serfdom_client::{Client, Text};
use serfdom_discovery::deploy::capacity::Batch;

use super::execution::{Addressing, Execution};
use super::reboot::Reboot;
use super::targets::{NOT_SENT, member_filter};
use crate::command::{Result, exit_code};
use crate::connect::{in_time, node_name};
use crate::flags::Flags;
use crate::output::{Output, escape_control, first_of, progress, warn};
use crate::rolling::planner::{Plan, Planner, Scope};
use crate::rolling::recovery::{Listing, OutOfService, Recovery};
use crate::rolling::report::{Detail, Outcome, Report, Status};
use crate::rolling::wait::{Obstacle, retry};
use crate::rolling::{NAMES_SHOWN, Options};
use crate::selector::{MemberSelector, SERVICE, require_complete_members};

/// Default time for the handler of each node. Deploys take longer than ordinary queries.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The flags of a rolling query.
pub(super) struct Settings<'a> {
    options: Options<'a>,
    service: Option<String>,
    is_by_tags: bool,
    stops_on_failure: bool,
    /// `None` without `-reboot`.
    reboot_timeout: Option<GoDuration>,
    is_dry_run: bool,
}

impl<'a> Settings<'a> {
    /// `None` for an ordinary query.
    pub(super) fn of(flags: &'a Flags) -> Result<Option<Self>> {
        let is_given = |name: &str| flags.given(name).is_some();
        if is_given("reboot-timeout") && !flags.is_on("reboot") {
            return Err("Error: -reboot-timeout needs -reboot".into());
        }
        if !is_given("at-a-time") {
            let switch =
                ["stop-on-failure", "allow-outage", "reboot"].into_iter().find(|name| flags.is_on(name));
            let misplaced = switch.or_else(|| is_given("health-timeout").then_some("health-timeout"));
            return misplaced.map_or(Ok(None), |name| Err(format!("Error: -{name} needs -at-a-time").into()));
        }

        let reboot_timeout = flags.is_on("reboot").then(|| flags.duration("reboot-timeout"));
        if reboot_timeout.is_some_and(|limit| limit.as_nanos() <= 0) {
            return Err("Error: -reboot-timeout is not positive; set it to how long a reboot may take".into());
        }
        Ok(Some(Self {
            options: Options::of(flags)?,
            service: flags.given_text(SERVICE.name),
            is_by_tags: (is_given("where") || is_given("tag")) && !is_given("service"),
            // A handler that has failed may still have started its reboot.
            stops_on_failure: flags.is_on("stop-on-failure") || reboot_timeout.is_some(),
            reboot_timeout,
            is_dry_run: flags.is_on("dry-run"),
        }))
    }
}

pub(super) async fn run(
    agent: &Client,
    mut query: QueryRequest,
    selector: &MemberSelector,
    settings: &Settings<'_>,
    out: &mut Output,
) -> Result {
    match query.timeout {
        // Each query would end at once, so all nodes would run their handlers at the same time.
        ..0 => return Err("Error: -timeout is negative; set it to how long one node may take".into()),
        0 => query.timeout = GoDuration::from(DEFAULT_TIMEOUT).as_nanos(),
        _ => {}
    }
    let recovery = Recovery::new(&settings.options, agent);
    let reboot = match settings.reboot_timeout {
        Some(limit) => Some(Reboot { limit, local: node_name(agent).await? }),
        None => None,
    };

    require_complete_members(agent).await?;
    let members = selector.members(agent, member_filter(&query, "(?:alive|failed)")).await?;
    selector.require_named_nodes(&members, NOT_SENT)?;

    let scope = Scope {
        selector,
        alive: member_filter(&query, "alive"),
        are_named: query.filter_nodes.is_some(),
        is_by_tags: settings.is_by_tags,
    };
    let mut planner = Planner::new(&settings.options, scope);
    planner.selected = members.iter().map(|member| member.name.to_string()).collect();
    // All calls pass through this agent, and a reboot of its machine ends the command.
    planner.limits.last = reboot.as_ref().map(|reboot| reboot.local.clone());

    let report = Report::new(members.len(), Detail::Brief);
    let remaining = members.into_iter().map(|member| member.name).collect();
    if settings.is_dry_run {
        return preview(planner, &query, remaining, out).await;
    }

    let before = Listing::new();
    Rollout { query: &query, settings, planner, recovery, reboot, remaining, before, report, out }.run().await
}

async fn preview(
    mut planner: Planner<'_>,
    query: &QueryRequest,
    nodes: Vec<Text>,
    out: &mut Output,
) -> Result {
    let preview =
        planner.preview(nodes).await.map_err(|obstacle| escape_control(format!("Error: {obstacle}")))?;
    if preview.batches.is_empty() && preview.skipped.is_empty() {
        return Err("Error: there is no member to query; see `serf members`".into());
    }

    preview.print(&format!("run '{}' on", query.name), out);
    exit_code(!preview.is_blocked && !preview.batches.is_empty())
}

struct Rollout<'a> {
    query: &'a QueryRequest,
    settings: &'a Settings<'a>,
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

/// Adds an outcome to the history. An older agent can't, and that must not stop the deploy.
async fn record(
    agent: &Client,
    query: &QueryRequest,
    service: Option<String>,
    node: &Text,
    outcome: &Outcome,
) {
    if outcome.status != Status::Skipped {
        let failure = (outcome.status == Status::Failed).then(|| outcome.reason.clone());
        let outcome =
            QueryOutcome { query: query.name.to_string(), member: node.to_string(), service, failure };
        let _ = in_time(send::<RecordOutcome>(agent, &outcome)).await;
    }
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
                warn(&format!(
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
            warn(warning);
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
            let mut outcome = match reboot.as_ref() {
                Some(reboot) => reboot.outcome(agent, &execution, recovery, node).await,
                None => execution.outcome(node).await,
            };
            let returned = if outcome.status == Status::Ok { recover(node).await } else { Ok(()) };
            if let Err(reason) = &returned {
                outcome.fail(reason.to_string());
            }
            // The loop below must not wait for the connection, which one of the other futures may hold.
            record(&recovery.agent().await, self.query, self.settings.service.clone(), node, &outcome).await;
            (node, outcome, returned.is_ok())
        };
        let mut running: FuturesUnordered<_> = batch.iter().map(complete).collect();

        let mut failed_handlers = Vec::new();
        let mut have_all_returned = true;
        while let Some((node, outcome, has_returned)) = running.next().await {
            if !has_returned {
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

        if !failed_handlers.is_empty() && (self.settings.stops_on_failure || self.remaining.is_empty()) {
            return Err(Stop::Failure);
        }

        // A handler that has failed may have left its service drained or stopped.
        let recoveries = failed_handlers.into_iter().map(async |node| {
            recovery.of_handler(node, async || execution.is_running(node).await).await?;
            recover(node).await.map_err(|cause| OutOfService::AfterFailure { node: node.clone(), cause })
        });
        try_join_all(recoveries).await.map_err(Stop::OutOfService)?;

        self.recovery.of_all(&mut self.before).await.map_err(Stop::OutOfService)
    }
}
