//! The date that this node stamps its writes with, and the members whose clocks are wrong.
//!
//! The higher stamp wins, so a node whose clock is an hour ahead would win against writes that others make up
//! to an hour later, unless they have seen its entry. To notice that, digests carry the sender's date. A date
//! that looks wrong proves nothing yet, because a delayed message looks just like a slow clock. So this node
//! asks the peer directly, and only believes a reply that comes back quickly.
//!
//! The known clocks then vote. If more than half of them, counting this node's own, agree on another date,
//! this node adds the difference to its stamps. It never sets the system's clock.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::replication::quorum::is_majority;
use crate::swim::{Instant, LoggedName, Name, Severity, Topic};

const SECOND: i64 = 1_000_000_000;
/// Clocks that differ by up to this many nanoseconds count as equal.
const TOLERANCE: u64 = 2 * SECOND as u64;
/// A reply that takes longer than this is too late to measure the peer's clock.
const REPLY_TIME: Duration = Duration::from_secs(1);
/// The peers that are asked when this node's own clock is in doubt.
pub(super) const SURVEYED: usize = 8;
/// Most peers that are remembered. `DIFFERING_MAX` is lower, so that the limits alone can't give peers with
/// a differing clock the majority.
const AGREEING_MAX: usize = 64;
const DIFFERING_MAX: usize = 32;
/// One random peer whose clock differs is asked again at this interval, because it may send no digests.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// What this node knows about clocks. Differences are in nanoseconds, and positive if the other clock is ahead.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// The total of all steps of the system's clock, which turns the monotonic `Instant` into a date.
    step: i64,
    /// How far the clocks of most peers are from this node's clock, if they outvote it. Else 0.
    correction: i64,
    /// How far the clock has been set back from a date that peers agreed with, until a vote decides. Else 0.
    setback: i64,
    agreeing: BTreeSet<Name>,
    differing: BTreeMap<Name, i64>,
    /// The peer and the time of each question, by its ID.
    questions: BTreeMap<u64, (Name, Instant)>,
    needs_survey: bool,
    next_recheck: Instant,
}

impl Clocks {
    /// What the clock of this node shows.
    pub(super) fn own_date(&self, now: Instant) -> u64 {
        now.as_nanos().saturating_add_signed(self.step)
    }

    /// The date of the cluster, as far as this node knows.
    pub(super) fn date(&self, now: Instant) -> u64 {
        self.own_date(now).saturating_add_signed(self.correction.saturating_add(self.setback))
    }

    /// Follows a step of the system's clock.
    pub(super) fn set_step(&mut self, step: i64) {
        let change = step.saturating_sub(mem::replace(&mut self.step, step));
        if change.unsigned_abs() > TOLERANCE / 2 {
            // If the peers had outvoted this node, it keeps using their date until they have answered again.
            let is_outvoted = self.correction != 0;
            let correction = if is_outvoted { self.correction.saturating_sub(change) } else { 0 };

            // If the clock was set back, keep the old date until the vote, so that new writes don't lose
            // against recent ones. A step forward counts at once, because the machine may have slept.
            let was_agreed = !is_outvoted && (self.setback != 0 || !self.agreeing.is_empty());
            let setback = if was_agreed { self.setback.saturating_sub(change).max(0) } else { 0 };
            *self = Self { step, correction, setback, needs_survey: true, ..Self::default() };
        }
    }

    /// Handles the date in the digests of a peer. Returns whether to ask the peer.
    pub(super) fn record_date(&mut self, cx: &mut Context, peer: &Name, id: u64, date: u64) -> bool {
        let now = cx.now();
        let difference = date.checked_signed_diff(self.own_date(now)).unwrap_or(i64::MAX);

        if self.questions.get(&id).is_some_and(|(name, _)| name == peer)
            && let Some((_, asked)) = self.questions.remove(&id)
        {
            let round_trip = now.since(asked);
            if round_trip <= REPLY_TIME {
                self.record_difference(cx, peer, difference.saturating_add(round_trip.as_nanos() as i64 / 2));
            }
            return false;
        }

        match self.differing.get(peer) {
            Some(known) => known.abs_diff(difference) > TOLERANCE,
            None if difference.unsigned_abs() <= TOLERANCE => {
                if self.agreeing.len() < AGREEING_MAX && !self.agreeing.contains(peer) {
                    self.record_difference(cx, peer, 0);
                }
                false
            }
            None => self.differing.len() < DIFFERING_MAX,
        }
    }

    fn record_difference(&mut self, cx: &mut Context, peer: &Name, difference: i64) {
        self.agreeing.remove(peer);
        let was_differing = self.differing.remove(peer).is_some();

        if difference.unsigned_abs() <= TOLERANCE {
            if self.agreeing.len() < AGREEING_MAX {
                self.agreeing.insert(peer.clone());
            }
        } else if self.differing.len() < DIFFERING_MAX {
            self.differing.insert(peer.clone(), difference);
            if !was_differing && difference.abs_diff(self.correction) > TOLERANCE {
                self.needs_survey |= self.differing.len() >= self.agreeing.len();
                let (name, offset) = (LoggedName(peer.as_bytes()), Offset(difference));
                let text =
                    format_args!("the clock of '{name}' is {offset} that of this node: synchronize them");
                cx.notice(Severity::Warn, Topic::Config, text);
            }
        }
        self.vote(cx);
    }

    /// Adopts the date of most peers. It waits until a survey has ended, as the first replies may all be wrong.
    fn vote(&mut self, cx: &mut Context) {
        if self.needs_survey || !self.questions.is_empty() {
            return;
        }

        let mut votes: Vec<i64> = self.differing.values().copied().collect();
        votes.resize(votes.len() + self.agreeing.len() + 1, 0);
        votes.sort();
        let median = votes[votes.len() / 2];
        let supporters = votes.iter().filter(|vote| vote.abs_diff(median) <= TOLERANCE).count();
        let is_decided = is_majority(supporters, votes.len());
        let correction = if is_decided { median } else { 0 };

        if correction != 0 && self.correction.abs_diff(correction) > TOLERANCE {
            let offset = Offset(correction.saturating_neg());
            let text = format_args!(
                "the clock of this node is {offset} those of most peers: it uses the peers' time when it \
                 writes to the key-value store"
            );
            cx.notice(Severity::Warn, Topic::Config, text);
        }
        self.correction = correction;
        if is_decided || self.differing.values().all(|peer| peer.abs_diff(self.setback) > TOLERANCE) {
            self.setback = 0;
        }
    }

    /// Returns the ID of a question to a peer, unless one is running.
    pub(super) fn begin_question(&mut self, cx: &mut Context, peer: &Name) -> Option<u64> {
        if self.questions.len() >= DIFFERING_MAX || self.questions.values().any(|(asked, _)| asked == peer) {
            return None;
        }
        let id = cx.rng.next_u64() | 1;
        self.questions.insert(id, (peer.clone(), cx.now()));
        Some(id)
    }

    /// Returns true once if some random peers must be asked. After a setback, it also holds the vote when that is due.
    pub(super) fn take_survey(&mut self, cx: &mut Context) -> bool {
        // After a setback, vote here, because `review` never runs if this node has nobody left to probe.
        if self.setback != 0 {
            self.drop_old_questions(cx.now());
            self.vote(cx);
        }
        mem::take(&mut self.needs_survey)
    }

    fn drop_old_questions(&mut self, now: Instant) {
        self.questions.retain(|_, (_, asked)| now.since(*asked) <= REPLY_TIME);
    }

    /// Gives up old questions, and returns a peer to ask again.
    pub(super) fn review(&mut self, cx: &mut Context) -> Option<Name> {
        let now = cx.now();
        self.drop_old_questions(now);
        if self.differing.is_empty() && self.correction == 0 {
            return None;
        }

        self.vote(cx);
        if now < self.next_recheck {
            return None;
        }
        self.next_recheck = now + RECHECK_INTERVAL;
        self.differing.keys().nth(cx.rng.below(self.differing.len())).cloned()
    }

    pub(super) fn remove_member(&mut self, name: &Name) {
        self.agreeing.remove(name);
        self.differing.remove(name);
    }

    /// The members whose clocks differ from the date of the cluster, each with the difference in seconds.
    pub(super) fn wrong<'a>(&'a self, me: &'a Name) -> impl Iterator<Item = (&'a Name, i64)> {
        let like_me = self.agreeing.iter().chain([me]).filter(|_| self.correction != 0).map(|name| (name, 0));
        (self.differing.iter().map(|(name, difference)| (name, *difference)).chain(like_me))
            .map(|(name, difference)| (name, difference.saturating_sub(self.correction)))
            .filter(|(_, difference)| difference.unsigned_abs() > TOLERANCE)
            .map(|(name, difference)| (name, seconds(difference)))
    }
}

fn seconds(nanos: i64) -> i64 {
    nanos.saturating_add(nanos.signum() * SECOND / 2) / SECOND
}

/// A difference of clocks, for the log.
#[derive(derive_more::Display)]
#[display("{}s {}", seconds(*_0).unsigned_abs(), if *_0 > 0 { "ahead of" } else { "behind" })]
struct Offset(i64);
