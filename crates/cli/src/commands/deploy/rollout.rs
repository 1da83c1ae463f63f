//! Carries out the [steps of a deploy](serfdom_discovery::deploy::run), and prints their results.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::{FutureExt, LocalBoxFuture};
use futures_util::stream;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::json;
use serfdom::proto::text::go_duration;
use serfdom_client::remote::deploys::FinishDeploy;
use serfdom_client::remote::queries::Availability;
use serfdom_client::remote::send;
use serfdom_client::{Client, TIMEOUT, Text};
use serfdom_discovery::deploy::capacity::Limits;
use serfdom_discovery::deploy::listing::{Listed, Listing};
use serfdom_discovery::deploy::run::{Delay, Run, Step, Stop};
use serfdom_discovery::deploy::turn::{Ending, Timing};
use serfdom_discovery::deploy::{Failure, Kind, Request};
use tokio::time::{sleep, timeout};

use super::Job;
use super::advice::{Advice, gave_way};
use super::state::State;
use super::turn::Turns;
use crate::command::{Result, exit_code};
use crate::connect::{await_call, reconnect};
use crate::older;
use crate::output::{Output, escape_control, warn};
use crate::preview::Preview;
use crate::rolling::BATCH_MAX;
use crate::rolling::report::{Detail, Outcome, Report};
use crate::rolling::spares::Choice;
use crate::rolling::wait::Obstacle;

/// The time between two looks at the cluster while the deploy has to wait.
const PAUSE: Duration = Duration::from_millis(500);
const AWAITS_TURNS: &str = "waiting for the members under way; they go on even if you press Ctrl-C";

struct Rollout<'a> {
    job: &'a Job<'a>,
    turns: &'a Turns<'a>,
    run: Run,
    limits: Limits<Text>,
    report: Report,
    /// The members that have a result.
    finished: BTreeSet<String>,
    /// The other members that lack the version, each with the reason why it is skipped.
    left_over: BTreeMap<String, &'static str>,
    advice: Advice<'a>,
    /// The version of a later deploy that a member has reported.
    later: Option<String>,
    /// Since when the deploy has been held up, without any member having a result.
    held_since: Option<Instant>,
    out: &'a mut Output,
}

struct Turn {
    member: String,
    request: Request,
    /// What must be in rotation again afterwards.
    before: Availability,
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
    Done,
    Stop(Stop),
    GiveWayTo(String),
}

pub(super) fn preview(job: &Job<'_>, state: &State, out: &mut Output) -> Result {
    let (version, listing) = (job.version(), state.listed());
    let mut run = Run::new(job.intent.clone(), listing);

    let members = state.open_members(&run, job);
    let pending = members.iter().filter(|(_, obstacle)| obstacle.is_none()).map(|(name, _)| name);
    let mut preview = Preview::default();
    let stop = match run.next(listing) {
        Step::Stop(stop) => Some(stop),
        Step::Wait(Delay::Unwell(unwell)) => Some(Stop::Unwell(unwell)),
        _ => None,
    };
    if let Some(stop) = stop {
        let reason = format!("the deploy stops because {}", Advice::new(job).cause(&stop));
        preview.skipped.extend(pending.map(|name| (name.clone(), reason.clone())));
        preview.is_blocked = true;
    } else {
        let size = if run.is_proven(listing) { job.options.batch_size } else { 1 };
        let mut limits = Limits { size, last: None, protected: BTreeSet::new() };
        let choice = Choice::new(run.capacity(&state.listing), &mut limits, job.options.allows_outage);
        preview = choice.preview(pending.map(|name| name.as_str().into()).collect(), job.options.batch_size);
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
    let turns = Turns::new(job, agent, out);
    let mut rollout = Rollout {
        job,
        turns: &turns,
        run: Run::new(job.intent.clone(), state.listed()),
        limits: Limits { size: 1, last: None, protected: BTreeSet::new() },
        report: Report::new(0, Detail::Brief),
        finished: BTreeSet::new(),
        left_over: BTreeMap::new(),
        advice: Advice::new(job),
        later: None,
        held_since: None,
        out,
    };

    let result = rollout.roll_and_finish().await;
    for (node, reason) in &rollout.left_over {
        let is_installing = turns.open.borrow().contains_key(node);
        let reason = match reason.split_once(", and catches up") {
            _ if is_installing => "the deploy has stopped, but its installation goes on",
            // Nobody catches up with a new version that has failed.
            Some((cause, _)) if result.is_err() && job.intent.kind == Kind::Forward => cause,
            _ => reason,
        };
        rollout.report.print(&node.as_str().into(), &Outcome::skipped(reason), Duration::ZERO, rollout.out);
    }
    if rollout.report.total > 0 {
        rollout.report.print_totals(rollout.out);
    } else if result.is_ok() && !state.is_scaled_to_zero() {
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
        self.roll().await?;
        if self.job.stays_unfinished {
            return Ok(());
        }

        let (agent, target) =
            (reconnect(self.job.options.flags).await?, (self.job.target(), self.job.forces_all()));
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

    async fn roll(&mut self) -> Result {
        let (turns, limit) = (self.turns, self.job.timing.patience);
        let mut running: FuturesUnordered<LocalBoxFuture<'_, Ended>> = FuturesUnordered::new();
        // What the deploy has last said that it waits for.
        let mut shown = String::new();

        loop {
            if self.out.error.is_some() {
                return Err("Error: the results cannot be printed, so the deploy has stopped".into());
            }
            if self.run.awaits_batch() {
                self.pause(&mut running).await;
                continue;
            }
            if let Some(later) = &self.later {
                return Err(gave_way(later));
            }

            let time_left =
                limit.saturating_sub(self.held_since.map_or(Duration::ZERO, |since| since.elapsed()));
            let (next, endings) = beside(&mut running, self.look(time_left)).await;
            let has_news = !endings.is_empty();
            endings.into_iter().for_each(|ended| self.record(ended));

            match next {
                Ok(Next::Begin(batch)) => {
                    running.extend(batch.into_iter().map(|turn| take(turns, turn)));
                    shown.clear();
                }
                Ok(Next::LookAgain) => {}
                Ok(Next::Done) => return Ok(()),
                Ok(Next::Stop(stop)) => return Err(self.advice.stopped(&stop)),
                Ok(Next::GiveWayTo(later)) => return Err(gave_way(&later)),
                Ok(Next::AwaitTurns) | Err(_) if has_news => {}
                Ok(Next::AwaitTurns) => {
                    if mem::replace(&mut shown, AWAITS_TURNS.to_owned()) != AWAITS_TURNS {
                        turns.progress(AWAITS_TURNS);
                    }
                    self.pause(&mut running).await;
                }
                Err(obstacle)
                    if self.held_since.get_or_insert_with(Instant::now).elapsed()
                        >= self.limit_of(&obstacle) =>
                {
                    let stop = self.blame(&obstacle);
                    return Err(stop
                        .map_or_else(|| self.advice.blocked(&obstacle), |stop| self.advice.stopped(&stop)));
                }
                Err(obstacle) => {
                    let reason = obstacle.to_string();
                    if reason != shown {
                        self.announce_wait(&obstacle, shown.is_empty());
                    }
                    shown = reason;

                    // A member whose turn is under way is no spare before it has stayed healthy.
                    let awaits_spare = matches!(obstacle, Obstacle::Outage(_)) && !running.is_empty();
                    let end = Instant::now() + time_left;
                    while !self.pause(&mut running).await && awaits_spare && Instant::now() < end {}
                }
            }
        }
    }

    /// After a failed turn, `-allow-outage` would probably break the next server too.
    fn blame(&self, obstacle: &Obstacle) -> Option<Stop> {
        let Obstacle::Outage(outage) = obstacle else { return None };
        let failed: Vec<String> = self.run.failed().filter(|member| outage.lacks(member)).cloned().collect();
        (!failed.is_empty()).then(|| Stop::NoSpare(failed, outage.clone()))
    }

    fn limit_of(&self, obstacle: &Obstacle) -> Duration {
        match obstacle {
            Obstacle::Deploy(delay) => delay.limit(self.job.timing),
            _ => self.job.timing.patience,
        }
    }

    fn announce_wait(&self, obstacle: &Obstacle, is_first: bool) {
        let (noun, limit) = (self.job.noun(), go_duration(self.limit_of(obstacle)));
        let text = format!("the {noun} is waiting for up to {limit}, because {obstacle}");
        match obstacle {
            // Even a script that reads JSON should learn why a deploy cannot begin.
            Obstacle::Outage(_) if is_first && self.blame(obstacle).is_none() => {
                warn(&format!("{text}. To go ahead anyway, add -allow-outage"))
            }
            _ => self.turns.progress(&text),
        }
    }

    /// Waits for the end of a turn, or for [`PAUSE`]. Returns whether a turn has ended.
    async fn pause(&mut self, running: &mut FuturesUnordered<LocalBoxFuture<'_, Ended>>) -> bool {
        tokio::select! {
            Some(ended) = running.next() => {
                self.record(ended);
                return true;
            }
            () = sleep(PAUSE) => {}
        }
        for (member, is_overdue) in self.turns.open.borrow().iter() {
            self.run.set_overdue(member, *is_overdue);
        }
        false
    }

    fn record(&mut self, Ended { member, ending, took }: Ended) {
        self.run.end_turn(&member, &ending);
        let outcome = match &ending {
            Ending::Passed => Outcome::response(self.job.version()),
            Ending::Failed(Failure { error, output }) => {
                let mut outcome = Outcome::failed(error);
                outcome.output.clone_from(output);
                outcome
            }
            Ending::Unconfirmed(reason) => Outcome::failed(reason),
            Ending::Superseded(version) => {
                self.left_over.insert(member, "a later deploy has taken it over");
                self.later = Some(version.clone());
                return;
            }
            Ending::Postponed(_) | Ending::WasDown => return,
        };

        self.report.print(&member.as_str().into(), &outcome, took, self.out);
        self.advice.record(&member, &ending);
        self.left_over.remove(&member);
        self.finished.insert(member);
        self.held_since = None;
    }

    async fn look(&mut self, time_left: Duration) -> Result<Next, Obstacle> {
        let (agent, state) = self.request_state(time_left).await?;
        let listing = state.listed();

        let mut members = state.open_members(&self.run, self.job);
        members.retain(|name, _| !self.finished.contains(name));
        self.report.total = self.finished.len() + members.len();
        self.left_over =
            members.into_iter().map(|(name, it)| (name, it.unwrap_or("the deploy has stopped"))).collect();
        self.advice.follow(&state, &self.run, listing);
        if let Some(later) = state.later_version(&self.job.intent.release) {
            return Ok(Next::GiveWayTo(later));
        }

        match self.run.next(listing) {
            Step::Watch(members) => {
                self.test(members, self.job.timing).await;
                Ok(Next::LookAgain)
            }
            Step::Batch { test, candidates, is_single } => {
                if test.is_empty() {
                    return self.begin_batch(&agent, &state.listing, &candidates, is_single, time_left).await;
                }
                if !self.test(test, Timing::default()).await {
                    return Ok(Next::LookAgain);
                }

                // The tests may have taken long.
                let (agent, state) = self.request_state(time_left).await?;
                self.begin_batch(&agent, &state.listing, &candidates, is_single, time_left).await
            }
            Step::Aside(members) => {
                Ok(Next::Begin(members.into_iter().map(|member| self.begin(member, None, listing)).collect()))
            }
            Step::AwaitTurns => Ok(Next::AwaitTurns),
            Step::Wait(delay) => Err(Obstacle::Deploy(delay)),
            Step::Finish { test } => {
                let have_passed = self.test(test, Timing::default()).await;
                Ok(if have_passed { Next::Done } else { Next::LookAgain })
            }
            Step::Stop(stop) => Ok(Next::Stop(stop)),
        }
    }

    /// Only the members of a batch have an availability from `before`.
    fn begin(&mut self, member: String, before: Option<Availability>, listing: &[Listed]) -> Turn {
        let request = self.run.begin_turn(&member, before.is_some(), listing);
        Turn { member, request, before: before.unwrap_or_else(Availability::absent) }
    }

    /// Tests members that have the version, and returns whether all have passed.
    async fn test(&mut self, members: Vec<String>, timing: Timing) -> bool {
        let turns = self.turns;
        let test = |member: String| async move { (turns.watch(&member, timing).await, member) };
        let mut results = stream::iter(members).map(test).buffer_unordered(BATCH_MAX);

        let mut have_passed = true;
        while let Some((result, member)) = results.next().await {
            have_passed &= result.is_ok();
            self.run.record_test(member, result);
        }
        have_passed
    }

    /// It uses a new connection each time, because a script may have restarted the agent.
    async fn request_state(&self, time_left: Duration) -> Result<(Client, State), Obstacle> {
        let Job { service, selector, options, .. } = self.job;
        let request = async {
            let agent = reconnect(options.flags).await?;
            let state = State::request(&agent, service, selector).await?;
            Ok((agent, state))
        };
        let result = timeout(time_left + TIMEOUT, request).await.map_err(|_| Obstacle::SilentAgent)?;
        result.map_err(Obstacle::of_failure)
    }

    async fn begin_batch(
        &mut self,
        agent: &Client,
        listing: &Listing,
        candidates: &[String],
        is_single: bool,
        time_left: Duration,
    ) -> Result<Next, Obstacle> {
        let candidates = candidates.iter().filter(|name| listing.is_up(name));
        let candidates: Vec<Text> = candidates.map(|name| name.as_str().into()).collect();
        self.limits.size = if is_single { 1 } else { self.job.options.batch_size };

        let choice =
            Choice::new(self.run.capacity(listing), &mut self.limits, self.job.options.allows_outage);
        let batch = match choice.batch(agent, &candidates, time_left).await {
            Ok(batch) => batch,
            Err(outage) => {
                let stop = self.run.stop_without_spare(&outage, &listing.listed);
                return stop.map(Next::Stop).ok_or(Obstacle::Outage(outage));
            }
        };

        let members = batch.nodes.iter().map(Text::to_string).collect();
        let before = timeout(TIMEOUT, older::availability(agent, &members)).await;
        let before = before.map_err(|_| Obstacle::SilentAgent)?.map_err(Obstacle::AgentNotReached)?;

        batch.warnings.iter().for_each(|warning| warn(warning));
        let turns =
            before.into_iter().map(|(member, before)| self.begin(member, Some(before), &listing.listed));
        Ok(Next::Begin(turns.collect()))
    }
}

fn take<'a>(turns: &'a Turns<'_>, turn: Turn) -> LocalBoxFuture<'a, Ended> {
    let start = Instant::now();
    async move {
        let Turn { member, request, before } = turn;
        let ending = turns.take(&member, request, &before).await;
        if ending == Ending::WasDown {
            // The listing needs a moment to follow.
            sleep(PAUSE).await;
        }
        Ended { member, ending, took: start.elapsed() }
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
