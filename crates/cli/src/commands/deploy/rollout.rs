//! Carries out the [steps of a deploy](serfdom_discovery::deploy::run), and prints their results.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::{FutureExt, LocalBoxFuture};
use futures_util::stream;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::json;
use serfdom_client::message::MembersFilteredRequest;
use serfdom_client::remote::deploys::FinishDeploy;
use serfdom_client::remote::queries::Availability;
use serfdom_client::remote::send;
use serfdom_client::{Client, TIMEOUT, Text};
use serfdom_discovery::deploy::Kind;
use serfdom_discovery::deploy::run::{Listed, Run, Step, Stop};
use tokio::time::{sleep, timeout};

use super::Job;
use super::advice::{Advice, gave_way};
use super::state::State;
use super::turn::{Ending, NotHealthy, Turn, Turns};
use crate::command::{Result, exit_code};
use crate::connect::{await_call, reconnect};
use crate::output::{Output, escape_control, warn};
use crate::preview::Preview;
use crate::rolling::BATCH_MAX;
use crate::rolling::planner::{Plan, Planner, Scope};
use crate::rolling::report::{Detail, Outcome, Report};
use crate::rolling::wait::Obstacle;
use crate::selector::MemberSelector;

/// The time between two looks at the cluster while the deploy has to wait.
const PAUSE: Duration = Duration::from_millis(500);

struct Rollout<'a> {
    job: &'a Job<'a>,
    turns: &'a Turns<'a>,
    run: Run,
    planner: Planner<'a>,
    report: Report,
    /// The members that have a result.
    finished: BTreeSet<String>,
    /// The other members that lack the version, each with the reason why it is skipped.
    left_over: BTreeMap<String, &'static str>,
    advice: Advice<'a>,
    /// The version of a later deploy that a member has reported.
    later: Option<String>,
    out: &'a mut Output,
}

struct Ended {
    member: String,
    ending: Ending,
    took: Duration,
}

/// What a look at the cluster has found.
enum Next {
    Begin(Vec<Turn>),
    LookAgain,
    AwaitTurns,
    /// With whether the version runs on a selected instance, or needs none.
    Done(bool),
    Stop(Stop),
    GiveWayTo(String),
}

fn planner<'a>(job: &'a Job<'a>, all: &'a MemberSelector) -> Planner<'a> {
    let alive = MembersFilteredRequest { status: "alive".into(), ..MembersFilteredRequest::default() };
    let scope =
        Scope { selector: all, alive, are_named: false, is_by_tags: false, service: Some(&job.service) };
    Planner::new(&job.options, scope)
}

pub(super) async fn preview(job: &Job<'_>, state: &State, out: &mut Output) -> Result {
    let (version, all) = (job.version(), MemberSelector::of_service(&job.service));
    let listing = state.listing();
    let run = Run::new(job.intent.clone(), &listing);
    let mut planner = planner(job, &all);
    planner.selected = state.members();
    if !run.is_proven(&listing) {
        planner.limits.size = 1;
    }

    let members = state.open_members(&run, job.stays_unfinished);
    let pending = members.iter().filter(|(_, obstacle)| obstacle.is_none()).map(|(name, _)| name);
    let mut preview = Preview::default();
    if let Step::Stop(stop) = run.next(&listing) {
        let reason = format!("the deploy stops because {}", Advice::new(job).cause(&stop));
        preview.skipped.extend(pending.map(|name| (name.clone(), reason.clone())));
        preview.is_blocked = true;
    } else {
        let pending = pending.map(|name| name.as_str().into()).collect();
        preview = planner.preview(pending).await.map_err(|it| escape_control(format!("Error: {it}")))?;
    }

    for name in state.members() {
        let reason = match members.get(&name) {
            None if !state.is_selected(&name) => "it is not selected".to_owned(),
            None => format!("it already runs {version}"),
            Some(Some(obstacle)) => (*obstacle).to_owned(),
            Some(None) => continue,
        };
        preview.skipped.insert(name, reason);
    }
    preview.print(&format!("deploy {version} to"), out);
    exit_code(!preview.is_blocked)
}

pub(super) async fn run(agent: &Client, job: &Job<'_>, state: &State, out: &mut Output) -> Result {
    let (all, turns) = (MemberSelector::of_service(&job.service), Turns::new(job, agent, out));
    let mut rollout = Rollout {
        job,
        turns: &turns,
        run: Run::new(job.intent.clone(), &state.listing()),
        planner: planner(job, &all),
        report: Report::new(0, Detail::Brief),
        finished: BTreeSet::new(),
        left_over: BTreeMap::new(),
        advice: Advice::new(job),
        later: None,
        out,
    };

    let result = rollout.roll_and_finish().await;
    for (node, reason) in &rollout.left_over {
        rollout.report.print(&node.as_str().into(), &Outcome::skipped(*reason), Duration::ZERO, rollout.out);
    }
    if rollout.report.total > 0 {
        rollout.report.print_totals(rollout.out);
    } else if result.is_ok() && !rollout.planner.selected.is_empty() {
        rollout.out.line_unless_json(rollout.advice.nothing_to_do());
    }
    result?;

    let (service, version) = (&job.service, job.version());
    if job.stays_unfinished {
        rollout.out.record(rollout.advice.unfinished(), &json!({"service": service, "unfinished": version}));
    } else {
        let text = escape_control(format!("The version of '{service}' is {version}."));
        rollout.out.record(text, &json!({"service": service, "version": version}));
    }
    Ok(())
}

impl Rollout<'_> {
    async fn roll_and_finish(&mut self) -> Result {
        if !self.roll().await? {
            return Err("Error: no instance could be deployed, so the service keeps its version".into());
        }
        if self.job.stays_unfinished {
            return Ok(());
        }

        let (agent, target) = (reconnect(self.job.options.flags).await?, self.job.target());
        let finished = await_call("Error storing the version", send::<FinishDeploy>(&agent, &target));
        if let Some(later) = finished.await? {
            return Err(gave_way(&later));
        }

        // A machine that started just before the version was stored has installed the former one.
        if self.job.intent.kind == Kind::Forward {
            self.roll().await?;
        }
        Ok(())
    }

    /// See [`Next::Done`] for the result.
    async fn roll(&mut self) -> Result<bool> {
        let (turns, limit) = (self.turns, self.job.options.health_timeout);
        let mut running: FuturesUnordered<LocalBoxFuture<'_, Ended>> = FuturesUnordered::new();
        // Since when the deploy waits, and for what.
        let (mut since, mut shown) = (Instant::now(), String::new());

        loop {
            if self.out.error.is_some() {
                return Err("Error: the results cannot be printed, so the deploy has stopped".into());
            }
            if self.run.awaits_batch() {
                self.await_turn(&mut running).await;
                since = Instant::now();
                continue;
            }
            if let Some(later) = &self.later {
                return Err(gave_way(later));
            }

            let time_left = limit.to_std().saturating_sub(since.elapsed());
            let (next, endings) = beside(&mut running, self.look(time_left)).await;
            let has_news = !endings.is_empty();
            endings.into_iter().for_each(|ended| self.record(ended));

            match next {
                Ok(Next::Begin(batch)) => running.extend(batch.into_iter().map(|turn| take(turns, turn))),
                Ok(Next::LookAgain) => {}
                Ok(Next::AwaitTurns) if has_news => {}
                Ok(Next::AwaitTurns) => {
                    turns.progress(
                        "waiting for the last results; the machines go on even if you press Ctrl-C",
                    );
                    self.await_turn(&mut running).await;
                }
                Ok(Next::Done(is_running)) => return Ok(is_running),
                Ok(Next::Stop(stop)) => return Err(self.advice.stopped(&stop)),
                Ok(Next::GiveWayTo(later)) => return Err(gave_way(&later)),
                Err(_) if has_news => {}
                Err(obstacle) if since.elapsed() >= limit.to_std() => {
                    return Err(self.advice.blocked(&obstacle));
                }
                Err(obstacle) => {
                    let reason = obstacle.to_string();
                    if reason != shown {
                        self.announce_wait(&obstacle, shown.is_empty());
                    }
                    shown = reason;

                    // A member whose turn is under way is no spare before it has stayed healthy.
                    match running.is_empty() {
                        true => sleep(PAUSE).await,
                        false => _ = timeout(time_left, self.await_turn(&mut running)).await,
                    }
                    continue;
                }
            }
            (since, shown) = (Instant::now(), String::new());
        }
    }

    fn announce_wait(&self, obstacle: &Obstacle, is_first: bool) {
        let text = format!(
            "the {} is waiting for up to {}, because {obstacle}",
            self.job.noun(),
            self.job.options.health_timeout
        );
        match obstacle {
            // Even a script that reads JSON should learn why a deploy cannot begin.
            Obstacle::Outage(_) if is_first => {
                warn(&format!("{text}. To go ahead anyway, add -allow-outage"))
            }
            _ => self.turns.progress(&text),
        }
    }

    /// Waits for the end of a turn, or until a rollback leaves its batch behind.
    async fn await_turn(&mut self, running: &mut FuturesUnordered<LocalBoxFuture<'_, Ended>>) {
        let limit = self.job.options.health_timeout;
        loop {
            if let Ok(ended) = timeout(PAUSE, running.next()).await {
                return ended.into_iter().for_each(|ended| self.record(ended));
            }

            if !limit.to_std().is_zero() && self.turns.time_without_progress() > limit.to_std() {
                let members = self.run.leave_batch();
                if !members.is_empty() {
                    let members = members.join(", ");
                    self.turns
                        .progress(&format!("{members}: no progress for {limit}, so the others go ahead"));
                    return;
                }
            }
        }
    }

    fn record(&mut self, Ended { member, ending, took }: Ended) {
        let Some(outcome) = ending.outcome(self.job.version()) else {
            if let Ending::Superseded(version) = ending {
                self.left_over.insert(member.clone(), "a later deploy has taken it over");
                self.later = Some(version);
            }
            return self.run.cancel_turn(&member);
        };

        self.report.print(&member.as_str().into(), &outcome, took, self.out);
        self.advice.record(&member, &ending);
        self.left_over.remove(&member);
        self.finished.insert(member.clone());
        self.run.end_turn(member, matches!(ending, Ending::Passed));
    }

    async fn look(&mut self, time_left: Duration) -> Result<Next, Obstacle> {
        let Job { service, intent, selector, options, .. } = self.job;
        let state = async { State::request(&reconnect(options.flags).await?, service, selector).await };
        let state = timeout(time_left + TIMEOUT, state).await.map_err(|_| Obstacle::SilentAgent)?;
        let state = state.map_err(Obstacle::of_failure)?;
        let listing = state.listing();

        let mut members = state.open_members(&self.run, self.job.stays_unfinished);
        members.retain(|name, _| !self.finished.contains(name));
        self.report.total = self.finished.len() + members.len();
        self.left_over =
            members.into_iter().map(|(name, it)| (name, it.unwrap_or("the deploy has stopped"))).collect();
        self.planner.selected = state.members();
        self.advice.follow(&state, &listing);
        if let Some(later) = state.later_version(&intent.release) {
            return Ok(Next::GiveWayTo(later));
        }

        let turn = |member: String, before: Availability| {
            let has_version =
                |it: &Listed| it.member == member && it.deployment.version() == Some(self.job.version());
            Turn { is_reinstall: intent.is_forced && listing.iter().any(has_version), member, before }
        };
        match self.run.next(&listing) {
            Step::Watch(members) => {
                let stop = first_failure(&members, async |member| self.turns.watch(member).await).await?;
                self.run.record_watch(members);
                Ok(stop.map_or(Next::LookAgain, Next::Stop))
            }
            Step::Batch { test, candidates, is_single } => {
                if let Some(stop) = first_failure(&test, async |member| self.turns.test(member).await).await?
                {
                    return Ok(Next::Stop(stop));
                }

                let Plan { mut listing, batch, .. } = self.plan(&candidates, is_single, time_left).await?;
                batch.warnings.iter().for_each(|warning| warn(warning));
                let mut turns = Vec::new();
                for member in batch.nodes.iter().map(Text::to_string) {
                    let before = listing.remove(&member).unwrap_or_else(Availability::absent);
                    self.advice.begin(&member, &state);
                    self.run.begin_batch(member.clone());
                    turns.push(turn(member, before));
                }
                Ok(Next::Begin(turns))
            }
            Step::Aside(members) => {
                members.iter().for_each(|member| self.run.begin_aside(member.clone()));
                Ok(Next::Begin(
                    members.into_iter().map(|member| turn(member, Availability::absent())).collect(),
                ))
            }
            Step::AwaitTurns => Ok(Next::AwaitTurns),
            Step::Wait(delay) => Err(Obstacle::Deploy(delay.to_string())),
            Step::Finish { test } => {
                let stop = first_failure(&test, async |member| self.turns.test(member).await).await?;
                let needs_none = intent.kind != Kind::Forward || state.is_scaled_to_zero();
                let is_running = test.iter().any(|member| state.is_selected(member));
                Ok(stop.map_or(Next::Done(is_running || needs_none), Next::Stop))
            }
            Step::Stop(stop) => Ok(Next::Stop(stop)),
        }
    }

    async fn plan(
        &mut self,
        candidates: &[String],
        is_single: bool,
        time_left: Duration,
    ) -> Result<Plan, Obstacle> {
        let candidates: Vec<Text> = candidates.iter().map(|name| name.as_str().into()).collect();
        self.planner.limits.size = if is_single { 1 } else { self.job.options.batch_size };

        let plan = timeout(time_left + TIMEOUT, self.planner.plan(&candidates, time_left));
        let plan = plan.await.map_err(|_| Obstacle::SilentAgent)??;
        match plan.batch.skipped.iter().next() {
            // The member has changed since the listing.
            Some((member, reason)) if plan.batch.nodes.is_empty() => {
                Err(Obstacle::Deploy(format!("{member} is skipped: {reason}")))
            }
            _ => Ok(plan),
        }
    }
}

fn take<'a>(turns: &'a Turns<'_>, turn: Turn) -> LocalBoxFuture<'a, Ended> {
    let start = Instant::now();
    async move {
        let ending = turns.take(&turn).await;
        Ended { member: turn.member, ending, took: start.elapsed() }
    }
    .boxed_local()
}

/// Does some work while the turns go on. Also returns those that have ended meanwhile.
async fn beside<T>(
    running: &mut FuturesUnordered<LocalBoxFuture<'_, Ended>>,
    work: impl Future<Output = T>,
) -> (T, Vec<Ended>) {
    let (mut work, mut endings) = (pin!(work), Vec::new());
    loop {
        tokio::select! {
            result = &mut work => return (result, endings),
            Some(ended) = running.next() => endings.push(ended),
        }
    }
}

/// Tests members that have the version. One that doesn't answer is an obstacle, because it may be failing.
async fn first_failure(
    members: &[String],
    test: impl AsyncFn(&str) -> Result<(), NotHealthy>,
) -> Result<Option<Stop>, Obstacle> {
    let test = &test;
    let tests = stream::iter(members).map(|member| async move { (member, test(member).await) });
    let mut results = tests.buffer_unordered(BATCH_MAX);

    let mut obstacle = None;
    while let Some((member, result)) = results.next().await {
        match result {
            Ok(()) => {}
            Err(NotHealthy::Failing(reason)) => {
                return Ok(Some(Stop::Unhealthy { member: member.clone(), reason }));
            }
            Err(NotHealthy::Unknown(cause)) => {
                obstacle = Some(Obstacle::Deploy(format!("the checks of {member} were not tested: {cause}")));
            }
        }
    }
    obstacle.map_or(Ok(None), Err)
}
