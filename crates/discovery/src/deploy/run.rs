//! The decisions of one run of `serf deploy`: whose turn it is, and when to stop. The simulator follows them too.
//!
//! A deploy of a new version stops at the first doubt about it. A rollback carries on, because each server
//! that it leaves behind keeps serving the bad version. A run takes each decision from the current list of
//! instances, so it finds members that have joined meanwhile, and another run can continue where it has
//! stopped.

use std::collections::{BTreeMap, BTreeSet};

use super::deployment::{Deployment, Stage};
use super::intent::{Intent, Kind};

/// One failure can be the machine's fault. If this many servers fail in a row, the version of a rollback is in doubt too.
const FAILURES_MAX: usize = 2;

pub struct Run {
    intent: Intent,
    turns: BTreeMap<String, Turn>,
    /// The members that lacked the version when a rollback began. Those that were out of rotation install it by
    /// themselves, and still need a turn, which tells whether that has worked.
    behind: BTreeSet<String>,
    /// The members that another run has updated, and that stayed healthy while this run watched them.
    watched: BTreeSet<String>,
    /// The servers that have left the rotation for this version and failed, since the last one that succeeded.
    failures: usize,
}

/// An instance with a `deploy` command, as the agent lists it.
#[derive(Clone, Debug)]
pub struct Listed {
    pub member: String,
    pub presence: Presence,
    pub deployment: Deployment,
    pub is_in_rotation: bool,
    pub is_selected: bool,
    /// Describes a failing check of the instance itself, if there is one.
    pub failing_check: Option<String>,
}

/// The state of an instance's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Up,
    Unreachable,
    Drained,
    Leaving,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// The member is in the current batch, so the next batch waits for it.
    InBatch,
    /// The member has hung in its batch, and the rollback has gone on without it.
    Overdue,
    /// Updating the member takes nothing out of rotation, so a rollback does it outside the batches and
    /// doesn't wait.
    Aside,
    Passed,
    Failed,
}

/// What to do next. The members in `test` have the version, and must first pass another run of their checks.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Watch these members for the healthy time, and then call [`Run::record_watch`].
    Watch(Vec<String>),
    /// Choose a batch that the service can spare, and call [`Run::begin_batch`].
    Batch {
        test: Vec<String>,
        candidates: Vec<String>,
        is_single: bool,
    },
    /// Update these members outside the batches, and call [`Run::begin_aside`] for each.
    Aside(Vec<String>),
    /// No member is left to start. Wait for those that have begun.
    AwaitTurns,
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
}

#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// The installation has failed on these members.
    Failed(Vec<String>),
    /// The installation has failed on these members, too often in a row for a rollback to go on.
    FailedInARow(Vec<String>),
    /// An earlier run has failed on this member, which is not selected.
    FailedBefore(String),
    /// A member has the version, and doesn't work.
    Unhealthy { member: String, reason: String },
}

impl Listed {
    fn takes_part(&self) -> bool {
        matches!(self.presence, Presence::Up | Presence::Unreachable)
    }
}

impl Run {
    /// `listing` is from before the intent was stored.
    pub fn new(intent: Intent, listing: &[Listed]) -> Self {
        let is_behind = |it: &Listed| intent.kind != Kind::Forward && !intent.is_met_by(&it.deployment);
        let behind = members(listing, is_behind).into_iter().collect();
        let mut run = Self { intent, turns: BTreeMap::new(), behind, watched: BTreeSet::new(), failures: 0 };

        // Otherwise each repetition of a rollback to a broken version would take out further servers.
        if !run.is_proven(listing) {
            run.failures =
                members(listing, |it| run.is_unsettled(it) && it.deployment.stage == Stage::Failed).len();
        }
        run
    }

    /// The next step. Ask only while [`Self::awaits_batch`] is false.
    pub fn next(&self, listing: &[Listed]) -> Step {
        let failed: Vec<String> = self.members_in(Turn::Failed).cloned().collect();
        if self.is_cautious() && !failed.is_empty() {
            return Step::Stop(Stop::Failed(failed));
        }

        let step = if self.is_cautious() { self.forward(listing) } else { self.back(listing) };
        if let Some(step) = step {
            return step;
        }

        if let Some(silent) =
            listing.iter().find(|it| it.presence == Presence::Unreachable && self.is_due(it))
        {
            return Step::Wait(Delay::Unreachable(silent.member.clone()));
        }
        if self.has_open_turns() {
            return Step::AwaitTurns;
        }
        if !failed.is_empty() {
            return Step::Stop(Stop::Failed(failed));
        }
        self.doubt(listing).unwrap_or_else(|| Step::Finish { test: self.updated(listing) })
    }

    fn forward(&self, listing: &[Listed]) -> Option<Step> {
        let is_single = !self.is_proven(listing);

        // Begin where another run has failed or is still at work. Those members are out of rotation anyway,
        // and the version must succeed there before it goes anywhere else.
        let candidates = self.candidates(listing, |it| self.is_unsettled(it));
        if !candidates.is_empty() {
            return Some(Step::Batch { test: Vec::new(), candidates, is_single });
        }
        if let Some(other) = listing.iter().find(|it| self.is_unsettled(it)) {
            return Some(match (other.deployment.stage, other.presence) {
                (_, Presence::Unreachable) => Step::Wait(Delay::Unreachable(other.member.clone())),
                (Stage::Failed, _) => Step::Stop(Stop::FailedBefore(other.member.clone())),
                _ => Step::Wait(Delay::Installing(other.member.clone())),
            });
        }
        if let Some(step) = self.doubt(listing) {
            return Some(step);
        }

        // Watch the members that an earlier run has updated. It may have been killed before they failed.
        let test = self.updated(listing);
        let is_unwatched =
            |member: &&String| !self.turns.contains_key(*member) && !self.watched.contains(*member);
        let unwatched: Vec<String> = test.iter().filter(is_unwatched).cloned().collect();
        if !unwatched.is_empty() {
            return Some(Step::Watch(unwatched));
        }

        let candidates = self.candidates(listing, |_| true);
        (!candidates.is_empty()).then_some(Step::Batch { test, candidates, is_single })
    }

    fn back(&self, listing: &[Listed]) -> Option<Step> {
        let needs_spare = |it: &&Listed| it.is_in_rotation && !self.intent.is_met_by(&it.deployment);
        let serving: BTreeSet<_> = listing.iter().filter(needs_spare).map(|it| &it.member).collect();
        let out = self.candidates(listing, |it| !serving.contains(&it.member));
        if !out.is_empty() {
            return Some(Step::Aside(out));
        }

        let candidates = self.candidates(listing, |_| true);
        if self.failures >= FAILURES_MAX && !candidates.is_empty() {
            // A member that is still installing may yet show that the version works.
            let failed = self.members_in(Turn::Failed).cloned().collect();
            return Some(if self.has_open_turns() {
                Step::AwaitTurns
            } else {
                Step::Stop(Stop::FailedInARow(failed))
            });
        }
        (!candidates.is_empty()).then(|| Step::Batch {
            test: Vec::new(),
            candidates,
            is_single: !self.is_proven(listing),
        })
    }

    /// The step that stops or delays the run, if a member with the version is unhealthy or unreachable.
    fn doubt(&self, listing: &[Listed]) -> Option<Step> {
        let unhealthy = listing.iter().find_map(|it| {
            let has_passed = self.turns.get(&it.member) == Some(&Turn::Passed);
            let reason = match it.presence {
                Presence::Failed if has_passed && self.is_cautious() => "the member has failed".to_owned(),
                _ if it.takes_part() && self.intent.is_met_by(&it.deployment) => it.failing_check.clone()?,
                _ => return None,
            };
            Some(Step::Stop(Stop::Unhealthy { member: it.member.clone(), reason }))
        });

        unhealthy.or_else(|| {
            let silent =
                listing.iter().find(|it| it.presence == Presence::Unreachable && self.is_updated(it))?;
            Some(Step::Wait(Delay::Unreachable(silent.member.clone())))
        })
    }

    /// Whether the version is known to work on some server.
    pub fn is_proven(&self, listing: &[Listed]) -> bool {
        self.members_in(Turn::Passed).next().is_some()
            || listing.iter().any(|it| it.is_in_rotation && self.is_updated(it))
    }

    /// Whether an instance lacks the version, or this run has yet to report on its member.
    pub fn is_open(&self, member: &str, deployment: &Deployment) -> bool {
        match self.turns.get(member) {
            Some(turn) => !matches!(turn, Turn::Passed | Turn::Failed),
            None => self.behind.contains(member) || !self.intent.is_met_by(deployment),
        }
    }

    fn is_due(&self, instance: &Listed) -> bool {
        instance.is_selected
            && !self.turns.contains_key(&instance.member)
            && self.is_open(&instance.member, &instance.deployment)
    }

    /// Whether an instance has the version. The listing lags, so the result of a turn takes precedence.
    fn is_updated(&self, instance: &Listed) -> bool {
        match self.turns.get(&instance.member) {
            Some(turn) => *turn == Turn::Passed,
            None => !self.is_open(&instance.member, &instance.deployment),
        }
    }

    fn updated(&self, listing: &[Listed]) -> Vec<String> {
        members(listing, |it| it.takes_part() && self.is_updated(it))
    }

    fn candidates(&self, listing: &[Listed], is_wanted: impl Fn(&Listed) -> bool) -> Vec<String> {
        members(listing, |it| it.presence == Presence::Up && self.is_due(it) && is_wanted(it))
    }

    /// Whether another run has failed to install this version on the instance, or is still installing it.
    fn is_unsettled(&self, instance: &Listed) -> bool {
        instance.takes_part()
            && !self.turns.contains_key(&instance.member)
            && instance.deployment.release.version == self.intent.release.version
            && instance.deployment.stage != Stage::Running
    }

    fn has_open_turns(&self) -> bool {
        self.turns.values().any(|turn| matches!(turn, Turn::Overdue | Turn::Aside))
    }

    fn is_cautious(&self) -> bool {
        self.intent.kind == Kind::Forward
    }

    fn members_in(&self, turn: Turn) -> impl Iterator<Item = &String> {
        self.turns.iter().filter(move |(_, own)| **own == turn).map(|(member, _)| member)
    }

    pub fn record_watch(&mut self, members: Vec<String>) {
        self.watched.extend(members);
    }

    pub fn begin_batch(&mut self, member: String) {
        self.turns.insert(member, Turn::InBatch);
    }

    pub fn begin_aside(&mut self, member: String) {
        self.turns.insert(member, Turn::Aside);
    }

    pub fn awaits_batch(&self) -> bool {
        self.members_in(Turn::InBatch).next().is_some()
    }

    /// Lets a rollback go on without a batch that makes no progress, unless it has left one behind already. A script may
    /// just be slow, and must not take out one server after another. Returns the members that it leaves behind.
    pub fn leave_batch(&mut self) -> Vec<String> {
        if self.is_cautious() || self.members_in(Turn::Overdue).next().is_some() {
            return Vec::new();
        }
        let members: Vec<String> = self.members_in(Turn::InBatch).cloned().collect();
        self.turns.extend(members.iter().map(|member| (member.clone(), Turn::Overdue)));
        members
    }

    /// `has_passed` is whether the member has installed the version and stayed healthy.
    pub fn end_turn(&mut self, member: String, has_passed: bool) {
        let turn = self.turns.insert(member, if has_passed { Turn::Passed } else { Turn::Failed });
        if has_passed {
            self.failures = 0;
        } else if turn != Some(Turn::Aside) {
            self.failures += 1;
        }
    }

    /// Cancels the turn of a member that never got the request. It gets another turn if it returns.
    pub fn cancel_turn(&mut self, member: &str) {
        self.turns.remove(member);
    }
}

/// The names of the members with a wanted instance, sorted and without duplicates.
fn members(listing: &[Listed], is_wanted: impl Fn(&Listed) -> bool) -> Vec<String> {
    let names: BTreeSet<_> = listing.iter().filter(|it| is_wanted(it)).map(|it| &it.member).collect();
    names.into_iter().cloned().collect()
}
