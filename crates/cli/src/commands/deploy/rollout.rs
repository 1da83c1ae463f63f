//! Installs a release batch by batch. Each batch is chosen from the current state of the cluster, so the command keeps no
//! list: it finds the members that have joined meanwhile, and another run continues where this one has stopped.

use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_agent::command_line::VecMap;
use serfdom_client::remote::deploys::{Failure as InstallFailure, FinishDeploy, Install, Progress};
use serfdom_client::remote::queries::MemberError;
use serfdom_client::remote::wire::MemberCall;

use super::*;
use crate::commands::rolling::planner::{Plan, Planner, Scope};
use crate::commands::rolling::recovery::Recovery;
use crate::commands::rolling::report::{Detail, Outcome, Report, Status};
use crate::commands::rolling::wait::{Obstacle, retry};
use crate::output::progress;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

struct Rollout<'a> {
    target: &'a ServiceRelease,
    options: &'a Options<'a>,
    planner: Planner<'a>,
    recovery: Recovery<'a>,
    report: Report,
    /// The members that have had their turn. The agent lists their new state a moment later.
    finished: BTreeSet<String>,
    /// The other members that lack the version, each with the reason why it is skipped.
    left_over: VecMap<String, &'static str>,
    /// Whether an instance is known to run the version.
    is_running: bool,
    undo_command: Option<String>,
    out: &'a mut Output,
}

/// What is to be done now.
enum Next {
    Batch(Box<Plan>),
    Nothing,
    GiveWayTo(String),
}

fn planner<'a>(
    target: &'a ServiceRelease,
    selector: &'a MemberSelector,
    options: &'a Options<'a>,
) -> Planner<'a> {
    let alive = MembersFilteredRequest { status: "alive".into(), ..MembersFilteredRequest::default() };
    Planner::new(
        options,
        Scope { selector, alive, are_named: false, is_by_tags: false, service: Some(&target.service) },
    )
}

pub(super) async fn preview(
    target: &ServiceRelease,
    state: &State,
    options: &Options<'_>,
    out: &mut Output,
) -> Result {
    let (version, selector) = (&target.release.version, MemberSelector::of_service(&target.service));
    let mut planner = planner(target, &selector, options);
    planner.selected = state.members();

    let members = state.members_without(version);
    let pending =
        members.iter().filter(|(_, obstacle)| obstacle.is_none()).map(|(name, _)| name.as_str().into());
    let mut preview =
        planner.preview(pending.collect()).await.map_err(|it| escape_control(format!("Error: {it}")))?;
    let is_blocked = preview.is_blocked;

    for name in state.members() {
        match members.get(&name) {
            None => _ = preview.skipped.insert(name, format!("it already runs {version}")),
            Some(Some(obstacle)) => _ = preview.skipped.insert(name, (*obstacle).to_owned()),
            Some(None) => {}
        }
    }
    preview.print(&format!("deploy {version} to"), out);
    exit_code(!is_blocked)
}

pub(super) async fn run(
    agent: &Client,
    target: &ServiceRelease,
    options: &Options<'_>,
    out: &mut Output,
) -> Result {
    let selector = MemberSelector::of_service(&target.service);
    let mut rollout = Rollout {
        target,
        options,
        planner: planner(target, &selector, options),
        recovery: Recovery::new(options, agent),
        report: Report::new(0, Detail::Brief),
        finished: BTreeSet::new(),
        left_over: VecMap::new(),
        is_running: false,
        undo_command: None,
        out,
    };

    let result = rollout.roll_and_finish().await;
    for (node, reason) in &rollout.left_over {
        rollout.report.print(&node.as_str().into(), &Outcome::skipped(*reason), Duration::ZERO, rollout.out);
    }
    if rollout.report.total > 0 {
        rollout.report.print_totals(rollout.out);
    } else if result.is_ok() {
        rollout.out.line_unless_json(format!("All instances already run {}.", target.release.version));
    }
    result?;

    let ServiceRelease { service, release } = target;
    let text = escape_control(format!("The version of '{service}' is {}.", release.version));
    rollout.out.record(text, &json!({"service": service, "version": release.version}));
    Ok(())
}

impl Rollout<'_> {
    async fn roll_and_finish(&mut self) -> Result {
        self.roll().await?;
        if !self.is_running {
            return Err("Error: no instance could be deployed, so the service keeps its version".into());
        }

        let agent = reconnect(self.options.flags).await?;
        let finished =
            services::request("Error storing the version", send::<FinishDeploy>(&agent, self.target));
        if let Some(later) = finished.await? {
            return Err(gave_way(&later));
        }
        // A machine that started just before the version was stored has installed the former one.
        self.roll().await
    }

    async fn roll(&mut self) -> Result {
        loop {
            if self.out.error.is_some() {
                return Err("Error: the results cannot be printed, so the deploy has stopped".into());
            }
            let limit = self.options.health_timeout;
            // A script sees no progress, so a deploy that cannot even begin would seem to hang.
            let mut warns = self.finished.is_empty();
            let look = async |time_left: Duration| {
                let next = self.next(time_left).await;
                if let Err(Obstacle::Outage(outage)) = &next
                    && !time_left.is_zero()
                    && std::mem::take(&mut warns)
                {
                    info::warn(&format!("the deploy is waiting for up to {limit}, because {outage}"));
                }
                next
            };
            match retry(limit, "the next batch", look).await {
                Ok(Next::Batch(plan)) => self.run_batch(*plan).await?,
                Ok(Next::Nothing) => return Ok(()),
                Ok(Next::GiveWayTo(later)) => return Err(gave_way(&later)),
                Err(Obstacle::Outage(outage)) => {
                    return Err(self.stopped(&format!("{outage}. To go ahead anyway, add -allow-outage")));
                }
                Err(obstacle) => return Err(self.stopped(&obstacle.to_string())),
            }
        }
    }

    async fn next(&mut self, time_left: Duration) -> Result<Next, Obstacle> {
        let ServiceRelease { service, release } = self.target;
        let state = async { State::request(&reconnect(self.options.flags).await?, service).await };
        let state = state.await.map_err(Obstacle::of_failure)?;

        let mut members = state.members_without(&release.version);
        members.retain(|name, _| !self.finished.contains(name));
        self.left_over =
            members.iter().map(|(name, it)| (name.clone(), it.unwrap_or("the deploy has stopped"))).collect();
        self.report.total = self.finished.len() + members.len();
        self.is_running |= state.is_running_anywhere(&release.version);
        self.undo_command = state.undo_command(&release.version);
        if let Some(later) = state.later_version(release) {
            return Ok(Next::GiveWayTo(later));
        }

        members.retain(|_, obstacle| obstacle.is_none());
        let pending: Vec<Text> = members.into_keys().map(|name| name.as_str().into()).collect();
        self.planner.selected = state.members();
        let plan = self.planner.plan(&pending, time_left).await?;

        self.left_over.extend(plan.batch.skipped.iter().map(|(node, reason)| (node.to_string(), *reason)));
        Ok(if plan.batch.nodes.is_empty() { Next::Nothing } else { Next::Batch(Box::new(plan)) })
    }

    async fn run_batch(&mut self, Plan { mut listing, batch, .. }: Plan) -> Result {
        batch.warnings.iter().for_each(|warning| info::warn(warning));
        let (start, target, recovery) = (Instant::now(), self.target, &self.recovery);

        let deploy = async |node: &Text| {
            let name = node.to_string();
            let mut ending = install(&name, target, recovery).await;
            if let Ending::Outcome(outcome) = &mut ending
                && outcome.status == Status::Ok
                && let Err(reason) = recovery.of_member(&name, &listing[&name], true).await
            {
                outcome.fail(reason.to_string());
            }
            (name, ending)
        };
        let mut running: FuturesUnordered<_> = batch.nodes.iter().map(deploy).collect();

        let (mut later, mut failed) = (None, None);
        while let Some((name, ending)) = running.next().await {
            match ending {
                Ending::Outcome(outcome) => {
                    self.report.print(&name.as_str().into(), &outcome, start.elapsed(), self.out);
                    self.is_running |= outcome.status == Status::Ok;
                    if outcome.status == Status::Failed {
                        failed.get_or_insert_with(|| name.clone());
                    }
                    self.left_over.remove(&name);
                    self.finished.insert(name);
                }
                Ending::Superseded(version) => {
                    self.left_over.insert(name, "a later deploy has taken it over");
                    later = Some(version);
                }
                Ending::WasDown => {}
            }
        }
        drop(running);

        if let Some(later) = later {
            return Err(gave_way(&later));
        }
        if let Some(name) = failed {
            return Err(self.stopped(&format!("the deploy failed on {name}, which stays out of rotation")));
        }
        // Only the new version is on trial. The planner allows for the failure of any other member.
        listing.retain(|name, _| self.finished.contains(name));
        self.recovery.of_all(&mut listing).await.map_err(|reason| self.stopped(&reason.to_string()))
    }

    fn stopped(&self, reason: &str) -> Failure {
        let mut message =
            format!("Error: {}.\nRun the command again to finish the deploy", escape_control(reason));
        if let Some(command) =
            self.undo_command.as_ref().filter(|_| self.is_running || !self.finished.is_empty())
        {
            message += &format!(", or `{command}` to go back");
        }
        (message + ".").into()
    }
}

fn gave_way(version: &str) -> Failure {
    escape_control(format!("Error: a deploy of {version} has begun since this one, and takes its place"))
        .into()
}

enum Ending {
    Outcome(Outcome),
    Superseded(String),
    /// The member failed before it took the request, so the new version is not to blame.
    WasDown,
}

/// Repeats the request until the member has a result. Its agent ends each step at a timeout.
async fn install(member: &str, target: &ServiceRelease, recovery: &Recovery<'_>) -> Ending {
    let call = MemberCall { member: member.to_owned(), timeout: CALL_TIMEOUT, body: target.clone() };
    let (mut step, mut last_answer) = (None, Instant::now());
    loop {
        let silence = match recovery.call(async |agent| send::<Install>(agent, &call).await).await {
            Ok(Ok(Progress::Done)) => return Ending::Outcome(Outcome::response(&target.release.version)),
            Ok(Ok(Progress::Superseded(version))) => return Ending::Superseded(version),
            Ok(Ok(Progress::Failed(InstallFailure { error, output }))) => {
                let mut outcome = Outcome::failed(error);
                outcome.output = output;
                return Ending::Outcome(outcome);
            }
            Ok(Ok(Progress::Working(current))) => {
                if step.as_ref() != Some(&current) {
                    progress(&escape_control(format!("{member}: {current}")));
                }
                (step, last_answer) = (Some(current), Instant::now());
                None
            }
            Ok(Err(MemberError::Gone)) if step.is_none() => {
                sleep(POLL_INTERVAL).await;
                return Ending::WasDown;
            }
            Ok(Err(error @ (MemberError::Gone | MemberError::Unsupported))) => {
                return Ending::Outcome(Outcome::unknown(format!("the result is unknown: {error}")));
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(obstacle) => Some(obstacle.to_string()),
        };

        if let Some(error) = silence.filter(|_| last_answer.elapsed() > recovery.limit.to_std()) {
            return Ending::Outcome(Outcome::unknown(format!("the result is unknown: {error}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}
