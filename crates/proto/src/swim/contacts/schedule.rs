//! When a join list is joined and looked up.
//!
//! | The node | The list |
//! |---|---|
//! | has had no answer | is joined in each interval, and as soon as a seed answers a ping |
//! | has no live peer | is joined with growing pauses; not if all peers have left on purpose |
//! | has peers | is looked up in case of a split: its names in each interval, its sources with growing pauses. Its unanswered addresses are called |

use core::time::Duration;

use crate::swim::backoff::Backoff;
use crate::swim::contacts::contact::SEED_PING_TIME;
use crate::swim::contacts::surroundings::{Others, Surroundings};
use crate::swim::seeds::{SeedEvent, SeedOrigin, SeedPurpose, SeedSettings};
use crate::swim::time::Instant;

/// The longest pause between two attempts to rejoin, or two checks for a split, unless the interval is longer.
const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// The time between two repetitions of a failed lookup by a node without peers. In many container networks, the name
/// of a seed exists only while the seed runs.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
/// The members that make each lookup while the node has peers. All members usually have the same list.
const LOOKING_MEMBERS: f64 = 3.0;

/// What is due for a join list.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// A job for the driver.
    Job(SeedEvent),
    /// The periodic push/pull with a seed that has never answered, or whose member has left.
    Call,
}

/// What follows the ack of a seed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AfterAck {
    Nothing,
    /// The next attempt is due at once.
    Attempt,
    PushPull,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Job {
    Attempt,
    LookUp,
}

#[derive(Debug)]
pub(super) struct JoinSchedule {
    settings: SeedSettings,
    /// The failed attempts so far. `None` once an address has answered.
    first_failures: Option<u64>,
    isolation: Isolation,
    needs_join: bool,
    /// What the driver is doing.
    job: Option<Job>,
    /// The running push/pulls with seeds.
    calls: usize,
    next_attempt: Instant,
    attempt_pauses: Backoff,
    next_call: Option<Instant>,
    /// Whether the periodic call waits for the running lookup.
    is_call_delayed: bool,
    next_check: Instant,
    check_pauses: Backoff,
    /// For each origin, since when its lookups fail.
    failing_since: [Option<Instant>; 2],
    next_lookup: Option<Instant>,
}

impl JoinSchedule {
    pub(super) fn new(now: Instant, settings: SeedSettings) -> Self {
        let is_rejoin = settings.purpose == SeedPurpose::Rejoin;
        Self {
            settings,
            first_failures: (settings.purpose == SeedPurpose::Join).then_some(0),
            isolation: Isolation::default(),
            needs_join: settings.purpose != SeedPurpose::Remainder,
            job: None,
            calls: 0,
            next_attempt: now,
            attempt_pauses: Backoff::new(settings.interval, PAUSE_MAX),
            // A node with peers makes no attempt, so the names of a changed list need a lookup.
            next_call: is_rejoin.then_some(now),
            is_call_delayed: false,
            failing_since: [is_rejoin.then_some(now), None],
            next_check: now,
            check_pauses: Backoff::new(settings.interval.saturating_mul(2), PAUSE_MAX.max(settings.interval)),
            next_lookup: None,
        }
    }

    pub(super) fn ignores_old_events(&self) -> bool {
        self.settings.ignore_old
    }

    pub(super) fn is_untried(&self) -> bool {
        self.first_failures == Some(0)
    }

    pub(super) fn has_unresolved_name(&self) -> bool {
        self.failing_since[SeedOrigin::Names as usize].is_some()
    }

    fn is_remainder(&self) -> bool {
        self.settings.purpose == SeedPurpose::Remainder
    }

    /// Follows the member list. Call it after each input.
    pub(super) fn follow_members(&mut self, cx: &mut Surroundings<'_>) {
        let is_isolated = self.isolation.needs_join(cx.members.others());
        let needs_join = !self.is_remainder() && (self.first_failures.is_some() || is_isolated);

        if needs_join && !self.needs_join {
            // The random delay keeps nodes that are cut off together from all joining at once. Pings go on meanwhile.
            self.next_attempt = cx.now + cx.rng.duration(self.settings.interval);
            self.attempt_pauses.reset();
            // Restart the period of quick lookups, so that the lost seed gets all of it even if another name has long failed.
            for since in self.failing_since.iter_mut().flatten() {
                *since = cx.now;
            }
        }
        self.needs_join = needs_join;
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        if self.job.is_some() {
            return None;
        }

        let regular = if self.needs_join {
            [Some(self.next_attempt), None]
        } else {
            [self.next_call, self.settings.has_sources.then_some(self.next_check)]
        };
        regular.into_iter().chain([self.next_lookup]).flatten().min()
    }

    /// Returns the next thing that is due. `is_pinging` is true while a seed of the list is pinged.
    pub(super) fn take_due(&mut self, cx: &mut Surroundings<'_>, is_pinging: bool) -> Option<Due> {
        let now = cx.now;
        if self.job.is_some() {
            return None;
        }

        if self.needs_join && self.next_attempt <= now {
            self.job = Some(Job::Attempt);
            return Some(Due::Job(SeedEvent::Attempt { is_first: self.first_failures.is_some() }));
        }
        if let Some(origin) = self.take_due_repetition(cx, is_pinging) {
            return Some(self.look_up(origin));
        }
        if self.needs_join {
            return None;
        }

        if self.settings.has_sources && self.next_check <= now && self.draws_check(cx) {
            return Some(self.look_up(SeedOrigin::Sources));
        }
        self.next_call.take_if(|due| *due <= now)?;
        Some(Due::Call)
    }

    /// Begins the periodic calls, unless they are running. For a `Remainder` list, they end when no seed is left to call.
    pub(super) fn begin_calls(&mut self, now: Instant) {
        self.next_call.get_or_insert(now + self.settings.interval);
    }

    /// Ends the periodic call, and schedules the next one. Returns the lookup of the names, because the servers
    /// behind them may have returned at other addresses.
    pub(super) fn end_due_call(&mut self, cx: &mut Surroundings<'_>, has_seeds: bool) -> Option<Due> {
        let needs_lookup = !self.is_remainder() || has_seeds || self.has_unresolved_name();
        if needs_lookup {
            self.next_call = Some(cx.now + self.settings.interval);
        }

        self.is_call_delayed = needs_lookup && cx.draws_share_of(LOOKING_MEMBERS);
        if self.is_call_delayed { Some(self.look_up(SeedOrigin::Names)) } else { None }
    }

    /// Returns true once after [`Self::end_due_call`] has returned a lookup.
    pub(super) fn take_delayed_call(&mut self) -> bool {
        core::mem::take(&mut self.is_call_delayed)
    }

    /// Whether this node checks the sources for a split now. The checks never end, because two groups can start
    /// from different lists and never list each other.
    fn draws_check(&mut self, cx: &mut Surroundings<'_>) -> bool {
        // Other members may not have the sources of a changed list, so this node always makes the first check.
        let is_new = self.settings.purpose == SeedPurpose::Rejoin && self.check_pauses.failures() == 0;
        self.next_check = cx.now + self.check_pauses.next_pause();
        is_new || cx.draws_share_of(LOOKING_MEMBERS)
    }

    /// The origin whose failed lookup a node without peers repeats now.
    fn take_due_repetition(&mut self, cx: &mut Surroundings<'_>, is_pinging: bool) -> Option<SeedOrigin> {
        let now = cx.now;
        self.next_lookup.take_if(|due| *due <= now)?;

        let is_failing = |origin: &SeedOrigin| {
            self.failing_since[*origin as usize].is_some_and(|since| now.since(since) < SEED_PING_TIME)
        };
        let mut failing = [SeedOrigin::Names, SeedOrigin::Sources].into_iter().filter(is_failing);
        let count = failing.clone().count();
        if count == 0 || cx.members.others() == Others::Present {
            return None;
        }

        let origin = failing.nth(cx.rng.below(count));
        self.next_lookup = Some(now + LOOKUP_INTERVAL);
        // Skip the lookup while a seed is pinged: it can take seconds, and would delay the join after an ack.
        if is_pinging { None } else { origin }
    }

    fn look_up(&mut self, origin: SeedOrigin) -> Due {
        self.job = Some(Job::LookUp);
        Due::Job(SeedEvent::LookUp(origin))
    }

    /// Records that the driver has resolved an origin. Returns whether to call its unknown addresses at once, because
    /// few other members have looked them up.
    pub(super) fn record_found(&mut self, now: Instant, origin: SeedOrigin, has_failed_lookup: bool) -> bool {
        let failing_since = &mut self.failing_since[origin as usize];
        if has_failed_lookup {
            failing_since.get_or_insert(now);
            self.next_lookup = Some(now + LOOKUP_INTERVAL);
        } else {
            *failing_since = None;
        }
        self.begin_calls(now);

        let was_lookup = self.job.take_if(|job| *job == Job::LookUp).is_some();
        was_lookup && !self.needs_join
    }

    /// Ends an attempt, and schedules the next one.
    pub(super) fn end_attempt(&mut self, cx: &mut Surroundings<'_>, has_answer: bool) -> SeedEvent {
        self.job = None;
        let has_peers = cx.members.others() == Others::Present;
        let interval = self.settings.interval;

        let Some(failures) = &mut self.first_failures else {
            let pause = self.attempt_pauses.next_random_pause(cx.rng);
            // Round down to milliseconds, because the log shows the pause.
            let pause = Duration::new(pause.as_secs(), pause.subsec_millis() * 1_000_000);
            self.next_attempt = cx.now + pause;
            return if has_answer && has_peers { SeedEvent::Joined } else { SeedEvent::Retry(pause) };
        };

        self.next_attempt = cx.now + interval;
        if has_answer {
            self.first_failures = None;
            self.next_check = self.next_attempt;
            return SeedEvent::Joined;
        }

        *failures += 1;
        let is_last = self.settings.retries_max > 0 && *failures > self.settings.retries_max;
        // A node that has live peers continues: a wrong address list in a reload must not end an agent.
        if is_last && !has_peers { SeedEvent::GaveUp } else { SeedEvent::Retry(interval) }
    }

    /// Whether a join of this list is running, so that a further push/pull would have to wait.
    pub(super) fn is_joining(&self) -> bool {
        // An attempt with sources doesn't count: it may be waiting for a slow source after its join has ended.
        self.is_calling() || (self.job == Some(Job::Attempt) && !self.settings.has_sources)
    }

    pub(super) fn record_ack(&mut self, now: Instant) -> AfterAck {
        if self.is_joining() {
            return AfterAck::Nothing;
        }

        if self.first_failures.is_some() && self.job != Some(Job::Attempt) {
            self.next_attempt = now;
            return AfterAck::Attempt;
        }
        AfterAck::PushPull
    }

    pub(super) fn is_calling(&self) -> bool {
        self.calls > 0
    }

    pub(super) fn begin_call(&mut self) {
        self.calls += 1;
    }

    pub(super) fn end_call(&mut self) {
        self.calls = self.calls.saturating_sub(1);
    }
}

/// Decides whether to join again, from the other members since the list was set.
#[derive(Debug, Default)]
struct Isolation {
    was_joined: bool,
    /// The other members left on purpose, so there is no cluster to rejoin.
    is_dissolved: bool,
}

impl Isolation {
    fn needs_join(&mut self, others: Others) -> bool {
        self.was_joined |= others == Others::Present;
        // Members that left are removed from the member list after a time. That changes nothing.
        if others != Others::None {
            self.is_dissolved = self.was_joined && others == Others::Left;
        }
        others != Others::Present && !self.is_dissolved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_rejoins_unless_others_left_gracefully() {
        use Others::{Failed, Left, None, Present};
        for (history, needs_join) in [
            (&[None][..], true),
            (&[Present], false),
            (&[Present, Failed], true),
            (&[Present, Failed, None], true),
            (&[Present, Left], false),
            (&[Present, Left, None], false),
            (&[Present, Failed, Left], false),
            (&[Present, Left, Present, Failed], true),
            // The address list is new, and names another cluster.
            (&[Left], true),
        ] {
            let mut isolation = Isolation::default();
            let results: alloc::vec::Vec<_> =
                history.iter().map(|others| isolation.needs_join(*others)).collect();
            assert_eq!(results.last(), Some(&needs_join), "{history:?}");
        }
    }
}
