//! The decisions of one run of `serf deploy`: whose turn it is, and when to stop. The simulator follows them too.
//!
//! A run applies the [rule](super::rule) to the current listing, so it finds members that have joined meanwhile, and
//! another run can continue where it has stopped. The listing lags, so the run adds what it has seen itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::capacity::{Capacity, Outage};
use super::deployment::Stage;
use super::intent::{Intent, Kind};
use super::listing::{Listed, Listing, Presence};
use super::rule::{Cause, Health, Tally, Unwell};
use super::standing::EARLY_FAILURE_MAX;
use super::turn::{Ending, NotHealthy, Timing};
use super::work::Request;
use crate::instance::Fitness;

pub struct Run {
    intent: Intent,
    turns: BTreeMap<String, Turn>,
    /// The members that lacked the version when a rollback began. Those that were out of rotation install it by
    /// themselves, and still need a turn, which tells whether that has worked.
    behind: BTreeSet<String>,
    /// The members that have been unwell ever since this run began. It waits for those, but stops at once for others.
    found_unwell: BTreeSet<String>,
    /// The members that have stayed healthy while this run watched them, and have failed no test since.
    watched: BTreeSet<String>,
    /// The members that have failed a test. They are watched again after the next decision.
    doubts: BTreeMap<String, Cause>,
    /// The wait for a member whose agent has put off its turn since the last step.
    postponed: Option<Delay>,
}

#[derive(Clone, Copy)]
struct Turn {
    /// Updating a member outside the batches takes nothing out of rotation, so the run goes on meanwhile.
    is_in_batch: bool,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Overdue,
    Passed,
    /// Its installation has failed.
    Failed,
    /// It has failed in another way, and may be in rotation.
    Unconfirmed,
}

/// What to do next. The members in `test` must first pass another run of their checks. If one doesn't, pass that to
/// [`Run::record_test`], and ask again.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Watch these members for the healthy time, and pass each result to [`Run::record_test`].
    Watch(Vec<String>),
    /// Choose a batch that the service can spare, and call [`Run::begin_turn`] for each of its members.
    Batch {
        test: Vec<String>,
        candidates: Vec<String>,
        is_single: bool,
    },
    /// Call [`Run::begin_turn`] for these members, outside the batches.
    Aside(Vec<String>),
    /// Wait for the turns that have begun.
    AwaitTurns,
    /// Ask again, for up to [`Delay::limit`] since the first such step after a member's result.
    Wait(Delay),
    /// All is done, or skipped.
    Finish {
        test: Vec<String>,
    },
    Stop(Stop),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Delay {
    #[error("{0} is unreachable, and may still be serving")]
    Unreachable(String),
    #[error("{0} is still installing this version")]
    Installing(String),
    #[error("this version is not healthy on {0}")]
    Unwell(Unwell),
    #[error("{member} has put off its turn: {reason}")]
    Postponed { member: String, reason: String },
}

#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// The turns of these members have failed.
    Failed(Vec<String>),
    /// The rule says no, and waiting won't change that.
    Unwell(Unwell),
    /// No server can be spared, because the turns of these members have failed.
    NoSpare(Vec<String>, Outage),
    /// No selected instance has the version.
    NoneReached,
}

impl Delay {
    /// How long a run may be held up. A failure that is over ends by itself, so its time comes on top.
    pub fn limit(&self, timing: Timing) -> Duration {
        match self {
            Self::Unwell(Unwell(members)) if members.values().all(|cause| *cause == Cause::Recent) => {
                timing.patience.saturating_add(timing.healthy_time).saturating_add(EARLY_FAILURE_MAX)
            }
            _ => timing.patience,
        }
    }
}

impl Run {
    /// `listing` is from before the intent was stored.
    pub fn new(intent: Intent, listing: &[Listed]) -> Self {
        let is_behind = |it: &Listed| intent.kind != Kind::Forward && !intent.is_done_with(it);
        let behind = members(listing, is_behind).into_iter().collect();
        Self {
            intent,
            turns: BTreeMap::new(),
            behind,
            found_unwell: unwell_members(listing),
            watched: BTreeSet::new(),
            doubts: BTreeMap::new(),
            postponed: None,
        }
    }

    /// The next step. Ask only while [`Self::awaits_batch`] is false.
    pub fn next(&mut self, listing: &[Listed]) -> Step {
        self.found_unwell = &self.found_unwell & &unwell_members(listing);

        let failed: Vec<String> = self.failed().cloned().collect();
        if self.is_forward() && !failed.is_empty() {
            return Step::Stop(Stop::Failed(failed));
        }
        if let Some(delay) = self.postponed.take() {
            return Step::Wait(delay);
        }
        if let Some(step) = self.repair(listing) {
            return step;
        }

        let candidates = self.candidates(listing, |_| true);
        if !candidates.is_empty() {
            let tally = self.tally(listing);
            return self.hold_up(&tally, tally.allows(self.intent.kind)).unwrap_or_else(|| Step::Batch {
                test: tally.members(&Health::Well).cloned().collect(),
                candidates,
                is_single: !self.is_proven(listing),
            });
        }

        if let Some(silent) =
            listing.iter().find(|it| it.presence == Presence::Unreachable && self.is_due(it))
        {
            return Step::Wait(Delay::Unreachable(silent.member.clone()));
        }
        if self.turns.values().any(|turn| matches!(turn.state, State::Open | State::Overdue)) {
            return Step::AwaitTurns;
        }
        if !failed.is_empty() {
            return Step::Stop(Stop::Failed(failed));
        }
        self.finish(listing)
    }

    /// The members that go first, without asking the rule, because their turn puts no further server at risk.
    fn repair(&self, listing: &[Listed]) -> Option<Step> {
        if !self.is_forward() {
            // A server that fails for a moment or boots returns by itself, which is better than a version that has only failed.
            let has_only_failed = self.tally(listing).has_only_failed();
            let is_at_risk = |it: &&Listed| {
                let may_return =
                    has_only_failed && matches!(it.deployment.stage, Stage::Running | Stage::Waiting);
                (it.fitness >= Fitness::MayServe || may_return) && !self.intent.is_done_with(it)
            };
            let at_risk: BTreeSet<_> = listing.iter().filter(is_at_risk).map(|it| &it.member).collect();

            let others = self.candidates(listing, |it| !at_risk.contains(&it.member));
            if !others.is_empty() {
                return Some(Step::Aside(others));
            }
        }

        let candidates =
            self.candidates(listing, |it| self.intent.counts(it) && self.health(it) != Health::Well);
        let is_single = !self.is_proven(listing);
        (!candidates.is_empty()).then_some(Step::Batch { test: Vec::new(), candidates, is_single })
    }

    /// A run only succeeds once every instance with its version is well.
    fn finish(&mut self, listing: &[Listed]) -> Step {
        let has_version = |it: &Listed| it.takes_part() && self.intent.concerns(it) && self.is_updated(it);
        let all =
            Tally::of(listing.iter().filter(|it| self.counts(it) || has_version(it)), |it| self.health(it));
        let unwell = all.unwell();
        if !unwell.0.is_empty() {
            return self.refuse(unwell);
        }

        // A drained member can't prove a new version. But it has the target of a rollback, or installs that when it returns.
        let goes_back = |it: &Listed| !self.is_forward() && it.presence == Presence::Drained;
        if !listing.is_empty()
            && !listing.iter().any(|it| it.is_selected && (has_version(it) || goes_back(it)))
        {
            return Step::Stop(Stop::NoneReached);
        }

        let counted = self.tally(listing);
        self.hold_up(&counted, true)
            .unwrap_or_else(|| Step::Finish { test: all.members(&Health::Well).cloned().collect() })
    }

    /// The step that keeps the run from going on, if there is one. `is_allowed` is the answer of the rule.
    fn hold_up(&mut self, tally: &Tally, is_allowed: bool) -> Option<Step> {
        let unwell = tally.unwell();
        let is_open = |member: &String| matches!(self.state_of(member), Some(State::Open | State::Overdue));
        if let Some(member) = tally.members(&Health::UnderWay).find(|it| is_allowed || is_open(it)) {
            return Some(match is_open(member) {
                true => Step::AwaitTurns,
                false => Step::Wait(Delay::Installing(member.clone())),
            });
        }
        if !is_allowed {
            // A member that is still installing may yet show that the version works.
            return Some(if unwell.0.keys().any(is_open) { Step::AwaitTurns } else { self.refuse(unwell) });
        }

        // Another run may have been killed before the members that it had updated failed.
        let unwatched = tally.members(&Health::Well).filter(|member| !self.watched.contains(*member));
        let unwatched: Vec<String> = unwatched.cloned().collect();
        (!unwatched.is_empty()).then_some(Step::Watch(unwatched))
    }

    fn refuse(&mut self, unwell: Unwell) -> Step {
        self.doubts.clear();
        // A machine that the version has crashed may reboot, and would then look well until its next crash.
        let is_decisive = |(member, cause): (&String, &Cause)| match cause {
            Cause::Down => !self.found_unwell.contains(member),
            _ => cause.needs_installation(),
        };
        let is_final = match self.is_forward() {
            true => unwell.0.iter().any(is_decisive),
            false => unwell.0.values().all(Cause::needs_installation),
        };
        if is_final { Step::Stop(Stop::Unwell(unwell)) } else { Step::Wait(Delay::Unwell(unwell)) }
    }

    /// The capacity for the next batch. A server on which the version is unwell is no spare, even while it passes.
    pub fn capacity(&self, listing: &Listing) -> Capacity {
        let has_version = |it: &&Listed| self.intent.has_updated(&it.deployment.release);
        let Unwell(unwell) =
            Tally::of(listing.listed.iter().filter(has_version), |it| self.health(it)).unwell();

        let mut servers = listing.servers.clone();
        for server in servers.iter_mut().filter(|it| unwell.contains_key(&it.member)) {
            server.fitness = server.fitness.min(Fitness::Serving);
        }

        let mut capacity = Capacity::new(&servers);
        capacity.minimums.insert(listing.service.clone(), listing.plan.minimum);
        capacity
    }

    /// Why to stop at once if no candidate can be spared. `None` while a spare may come back that has not failed with the
    /// version, and that no operator has taken out.
    pub fn stop_without_spare(&self, outage: &Outage, listing: &[Listed]) -> Option<Stop> {
        let failed =
            members(listing, |it| outage.missing.contains_key(&it.member) && self.has_failed_here(it));
        let is_standby =
            |it: &Listed| it.fitness == Fitness::Drained && it.deployment.stage == Stage::Running;
        let left_out = members(listing, |it| is_standby(it) || !self.intent.concerns(it));

        let needs_person = |member: &String| failed.contains(member) || left_out.contains(member);
        let is_hopeless = !self.is_forward() && !failed.is_empty() && outage.missing.keys().all(needs_person);
        is_hopeless.then(|| Stop::NoSpare(failed, outage.clone()))
    }

    /// An instance that has failed with another version installs the target of a rollback by itself.
    fn has_failed_here(&self, instance: &Listed) -> bool {
        let has_tried = self.turns.contains_key(&instance.member)
            || instance.deployment.release.version == self.intent.release.version;
        has_tried && matches!(self.health(instance), Health::Unwell(cause) if cause.needs_installation())
    }

    /// Whether the version is well on some server that this deploy has updated.
    pub fn is_well_anywhere(&self, listing: &[Listed]) -> bool {
        self.tally(listing).members(&Health::Well).next().is_some()
    }

    /// The members whose turn has failed.
    pub fn failed(&self) -> impl Iterator<Item = &String> {
        let turns = self.turns.iter();
        turns
            .filter(|(_, turn)| matches!(turn.state, State::Failed | State::Unconfirmed))
            .map(|(member, _)| member)
    }

    /// A member counts as soon as this run has taken it out, even if it never announces the version.
    fn counts(&self, instance: &Listed) -> bool {
        let was_taken_out = self.turns.get(&instance.member).is_some_and(|turn| turn.is_in_batch);
        self.intent.counts(instance) || (was_taken_out && self.intent.concerns(instance))
    }

    fn tally(&self, listing: &[Listed]) -> Tally {
        Tally::of(listing.iter().filter(|it| self.counts(it)), |it| self.health(it))
    }

    fn health(&self, instance: &Listed) -> Health {
        let is_current = instance.deployment.release == self.intent.release;
        match (self.state_of(&instance.member), Health::of(instance)) {
            (_, down @ Health::Unwell(Cause::Down)) => down,
            (Some(State::Failed), _) => Health::Unwell(Cause::Installation),
            (Some(State::Unconfirmed), _) => Health::Unwell(Cause::Turn),
            (Some(State::Overdue), _) => Health::Unwell(Cause::Overdue),
            (Some(_), unwell @ Health::Unwell(_)) if is_current => unwell,
            (Some(State::Open), _) => Health::UnderWay,
            (Some(State::Passed), _) | (None, Health::Well) => {
                self.doubts.get(&instance.member).cloned().map_or(Health::Well, Health::Unwell)
            }
            (None, listed) => listed,
        }
    }

    /// Whether the version is known to work on some server.
    pub fn is_proven(&self, listing: &[Listed]) -> bool {
        self.turns.values().any(|turn| turn.state == State::Passed)
            || listing.iter().any(|it| it.is_serving() && self.is_updated(it))
    }

    /// Whether the version is well on some server that this deploy has updated, and has stopped working on none.
    pub fn has_worked(&self, listing: &[Listed]) -> bool {
        let Unwell(unwell) = self.tally(listing).unwell();
        self.is_well_anywhere(listing) && unwell.values().all(|cause| *cause == Cause::Installation)
    }

    /// Whether an instance lacks the version, or this run has yet to report on its member.
    pub fn is_open(&self, instance: &Listed) -> bool {
        match self.state_of(&instance.member) {
            Some(state) => matches!(state, State::Open | State::Overdue),
            None => self.behind.contains(&instance.member) || !self.intent.is_done_with(instance),
        }
    }

    fn is_due(&self, instance: &Listed) -> bool {
        instance.is_selected
            && !self.intent.skips(&instance.member)
            && !self.turns.contains_key(&instance.member)
            && self.is_open(instance)
    }

    fn is_updated(&self, instance: &Listed) -> bool {
        match self.state_of(&instance.member) {
            Some(state) => state == State::Passed,
            None => !self.is_open(instance),
        }
    }

    fn candidates(&self, listing: &[Listed], is_wanted: impl Fn(&Listed) -> bool) -> Vec<String> {
        members(listing, |it| it.presence == Presence::Up && self.is_due(it) && is_wanted(it))
    }

    fn is_forward(&self) -> bool {
        self.intent.kind == Kind::Forward
    }

    fn state_of(&self, member: &str) -> Option<State> {
        self.turns.get(member).map(|turn| turn.state)
    }

    /// Takes the result of a [`Step::Watch`], or a failed test.
    pub fn record_test(&mut self, member: String, result: Result<(), NotHealthy>) {
        let cause = match result {
            Ok(()) => {
                self.watched.insert(member);
                return;
            }
            Err(NotHealthy::Failing(check)) => Cause::Check(check),
            Err(NotHealthy::Unknown(cause)) => Cause::Untested(cause),
        };
        self.watched.remove(&member);
        self.doubts.insert(member, cause);
    }

    /// Returns the request for the member's [turn](super::turn::Turn).
    pub fn begin_turn(&mut self, member: &str, is_in_batch: bool, listing: &[Listed]) -> Request {
        self.turns.insert(member.to_owned(), Turn { is_in_batch, state: State::Open });
        self.doubts.clear();

        let is_repeated =
            listing.iter().any(|it| it.member == member && self.intent.repeats(&it.deployment.release));
        if is_repeated { Request::Reinstall } else { Request::Install }
    }

    /// Going forward, one member that is overdue would stop the run, so it waits for the agent's own timeout instead.
    pub fn set_overdue(&mut self, member: &str, is_overdue: bool) {
        let state = if is_overdue && !self.is_forward() { State::Overdue } else { State::Open };
        if let Some(turn) = self.turns.get_mut(member) {
            turn.state = state;
        }
    }

    pub fn awaits_batch(&self) -> bool {
        self.turns.values().any(|turn| turn.is_in_batch && turn.state == State::Open)
    }

    pub fn end_turn(&mut self, member: &str, ending: &Ending) {
        let Some(turn) = self.turns.get_mut(member) else { return };
        match ending {
            Ending::Passed => {
                turn.state = State::Passed;
                self.watched.insert(member.to_owned());
            }
            Ending::Failed(_) => turn.state = State::Failed,
            Ending::Unconfirmed(_) => turn.state = State::Unconfirmed,
            // The member may get another turn.
            Ending::Superseded(_) | Ending::Postponed(_) | Ending::WasDown => _ = self.turns.remove(member),
        }
        if let Ending::Postponed(reason) = ending {
            self.postponed = Some(Delay::Postponed { member: member.to_owned(), reason: reason.clone() });
        }
    }
}

fn unwell_members(listing: &[Listed]) -> BTreeSet<String> {
    members(listing, |it| matches!(Health::of(it), Health::Unwell(_))).into_iter().collect()
}

/// The names of the members with a wanted instance, sorted and without duplicates.
fn members(listing: &[Listed], is_wanted: impl Fn(&Listed) -> bool) -> Vec<String> {
    let names: BTreeSet<_> = listing.iter().filter(|it| is_wanted(it)).map(|it| &it.member).collect();
    names.into_iter().cloned().collect()
}
