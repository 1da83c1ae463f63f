//! Duplicate detection for user events and queries. Each message arrives many times and is delivered once.
//!
//! The cache recognizes a message by a hash of its time and content. The Lamport time alone is not reliable:
//! a peer can move the clock of one node to any time, and that node must still accept the messages of all
//! others.

use alloc::collections::VecDeque;
use core::hash::{BuildHasher, Hash};
use core::time::Duration;

use derive_more::Display;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::serf::context::Context;
use crate::serf::lamport::LamportClock;
use crate::swim::{Instant, Severity, Topic};

/// Cached messages per Lamport time of `event_buffer` or `query_buffer`.
const PER_TIME: usize = 32;
/// Minimum time between two moves of the *old limit*: the Lamport time before which messages count as old.
///
/// As in other implementations, messages are old when they are more Lamport times behind the latest one than
/// the buffer size. But a peer can invent the latest time, and other members still send earlier times until
/// they receive it. So the limit moves only in intervals, and never by more than [`WINDOW_STEP`].
const WINDOW_PAUSE: Duration = Duration::from_secs(60);
/// Larger moves of the old limit are ignored. No cluster sends that many messages per minute.
const WINDOW_STEP: u64 = 1 << 32;

/// How a message arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// By gossip, so other nodes receive it too.
    Gossiped,
    /// Other nodes may never receive it.
    Direct,
}

/// The messages that a [`DuplicateFilter`] handles, as log lines name them.
#[derive(Debug, Clone, Copy, Display)]
pub(crate) enum Subject {
    #[display("event")]
    Event,
    #[display("query")]
    Query,
}

/// The decision of a [`DuplicateFilter`] about a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(crate) enum Admission {
    /// The message is a duplicate, or too old. It is dropped.
    Rejected,
    /// The message is new, and the clock has followed its time. It is delivered and may be forwarded.
    Accepted { ltime: u64 },
    /// The message is new, but the clock did not follow its time. Such a time is invented: no regular node is
    /// that far ahead. The message is delivered but not forwarded, because clocks of other implementations
    /// follow any time.
    TooFarAhead,
}

impl Admission {
    pub(crate) fn is_accepted(self) -> bool {
        matches!(self, Self::Accepted { .. })
    }
}

/// The Lamport clock of user events or of queries, with the latest messages that it has witnessed.
#[derive(Debug)]
pub(crate) struct DuplicateFilter {
    subject: Subject,
    clock: LamportClock,
    cache: DuplicateCache,
}

impl DuplicateFilter {
    /// Creates a filter that remembers the messages of about `times` Lamport times.
    pub(crate) fn new(subject: Subject, times: usize, hash_seed: u64) -> Self {
        Self { subject, clock: LamportClock::START, cache: DuplicateCache::new(times, hash_seed) }
    }

    /// The Lamport time of the next message of this node.
    pub(crate) fn time(&self) -> u64 {
        self.clock.time()
    }

    pub(crate) fn clock_mut(&mut self) -> &mut LamportClock {
        &mut self.clock
    }

    /// Witnesses the time of a message, and remembers the message if it is new. `key` distinguishes messages
    /// with the same time. Messages before the time `start` are rejected.
    pub(crate) fn admit(
        &mut self,
        cx: &mut Context,
        start: u64,
        ltime: u64,
        key: impl Hash,
        via: Delivery,
    ) -> Admission {
        match via {
            Delivery::Gossiped => self.clock.witness(ltime),
            // Other nodes may never receive this message, so their clocks would not follow.
            Delivery::Direct => self.clock.witness_clock(ltime.saturating_add(1), false),
        }
        if ltime < start {
            return Admission::Rejected;
        }

        let subject = self.subject;
        let clock = self.clock.time();
        match self.cache.admit(cx.now(), clock, ltime, key, via) {
            Lookup::New if ltime < clock => Admission::Accepted { ltime },
            Lookup::New => {
                cx.stats.dropped_broadcasts += 1;
                let text = format_args!(
                    "{subject} of time {ltime} is too far ahead of the local time {clock}, not forwarded"
                );
                cx.notice(Severity::Warn, Topic::Limit, text);
                Admission::TooFarAhead
            }
            Lookup::Old => {
                let text = format_args!("received old {subject} of time {ltime} (current: {clock})");
                cx.notice(Severity::Warn, Topic::Serf, text);
                Admission::Rejected
            }
            Lookup::Known => Admission::Rejected,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lookup {
    /// The message is new, and has been cached.
    New,
    /// The message was received before.
    Known,
    /// The message is so old that an equal one may already be dropped from the cache.
    Old,
}

#[derive(Debug)]
struct CachedMessage {
    hash: u64,
    ltime: u64,
}

/// The latest messages. A full cache drops the oldest one.
///
/// Direct messages have their own share, so they neither displace gossiped ones nor change which times are
/// old.
#[derive(Debug)]
struct DuplicateCache {
    /// Size of the buffer, in Lamport times.
    times: usize,
    hasher: FixedState,
    known: HashTable<u64>,
    /// In the order of arrival, as is `direct`.
    gossiped: VecDeque<CachedMessage>,
    direct: VecDeque<CachedMessage>,
    /// Messages before this time are old: they may already be dropped from the cache.
    old: u64,
    /// When a message last moved `old`.
    moved: Option<Instant>,
}

impl DuplicateCache {
    fn new(times: usize, seed: u64) -> Self {
        Self {
            times,
            // Peers choose the content. With a known seed they could create hash collisions.
            hasher: FixedState::with_seed(seed),
            known: HashTable::new(),
            gossiped: VecDeque::new(),
            direct: VecDeque::new(),
            old: 0,
            moved: None,
        }
    }

    /// Looks up a message, and caches it if it is new. `clock` is the clock after it witnessed the message.
    fn admit(&mut self, now: Instant, clock: u64, ltime: u64, key: impl Hash, via: Delivery) -> Lookup {
        let hash = self.hasher.hash_one((ltime, key));
        if self.known.find(hash, |known| *known == hash).is_some() {
            return Lookup::Known;
        }
        if ltime < self.old {
            return Lookup::Old;
        }

        self.insert(CachedMessage { hash, ltime }, clock, via);
        if via == Delivery::Gossiped && ltime < clock {
            self.move_old_limit(now, ltime);
        }
        Lookup::New
    }

    fn insert(&mut self, message: CachedMessage, clock: u64, via: Delivery) {
        let share = match via {
            Delivery::Gossiped => &mut self.gossiped,
            Delivery::Direct => &mut self.direct,
        };

        if share.len() >= self.times.saturating_mul(PER_TIME)
            && let Some(oldest) = share.pop_front()
        {
            if let Ok(entry) = self.known.find_entry(oldest.hash, |known| *known == oldest.hash) {
                entry.remove();
            }
            // A time too far ahead for the clock to accept is bogus, so it must not make other messages old.
            if via == Delivery::Gossiped && oldest.ltime < clock {
                self.old = self.old.max(oldest.ltime.saturating_add(1));
            }
        }

        self.known.insert_unique(message.hash, message.hash, |known| *known);
        share.push_back(message);
    }

    /// Moves the old limit to one buffer size behind `latest`, unless [`WINDOW_PAUSE`] or [`WINDOW_STEP`]
    /// forbids it.
    fn move_old_limit(&mut self, now: Instant, latest: u64) {
        let step = latest.saturating_sub(self.times as u64).saturating_sub(self.old);
        let is_paused = self.moved.is_some_and(|at| now.since(at) < WINDOW_PAUSE);
        if (1..=WINDOW_STEP).contains(&step) && !is_paused {
            self.old += step;
            self.moved = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::context;
    use Delivery::{Direct, Gossiped};

    const NOW: Instant = Instant::ZERO;

    #[test]
    fn messages_with_equal_time_are_distinguished_by_content() {
        let mut cache = DuplicateCache::new(8, 1);
        for (ltime, content, want) in [
            (3, "a", Lookup::New),
            (3, "b", Lookup::New),
            (3, "a", Lookup::Known),
            (4, "a", Lookup::New),
            (3, "b", Lookup::Known),
        ] {
            assert_eq!(cache.admit(NOW, 5, ltime, content, Gossiped), want);
        }
    }

    #[test]
    fn full_cache_drops_the_oldest_message_and_never_accepts_it_again() {
        let mut cache = DuplicateCache::new(1, 1);
        let times = PER_TIME as u64 + 10;
        for ltime in 1..=times {
            assert_eq!(cache.admit(NOW, ltime + 1, ltime, "a", Gossiped), Lookup::New);
        }
        for ltime in 1..=times {
            let want = if ltime <= 10 { Lookup::Old } else { Lookup::Known };
            assert_eq!(cache.admit(NOW, times + 1, ltime, "a", Gossiped), want, "{ltime}");
        }
        assert_eq!((cache.known.len(), cache.gossiped.len()), (PER_TIME, PER_TIME));
    }

    #[test]
    fn private_messages_do_not_displace_gossiped_ones_or_make_times_old() {
        let mut cache = DuplicateCache::new(1, 1);
        assert_eq!(cache.admit(NOW, 6, 5, "a", Gossiped), Lookup::New);
        for ltime in 1000..2000 {
            assert_eq!(cache.admit(NOW, ltime + 1, ltime, "flood", Direct), Lookup::New);
        }
        assert_eq!(cache.admit(NOW, 2000, 5, "a", Gossiped), Lookup::Known);
        assert_eq!(cache.admit(NOW, 2000, 6, "b", Gossiped), Lookup::New);
        assert_eq!(cache.known.len(), PER_TIME + 2);
    }

    #[test]
    fn times_ahead_of_the_clock_do_not_make_other_messages_old() {
        let mut cache = DuplicateCache::new(1, 1);
        for n in 0..1000 {
            assert_eq!(cache.admit(NOW, 5, u64::MAX - n, "flood", Gossiped), Lookup::New);
        }
        assert_eq!(cache.admit(NOW, 6, 5, "a", Gossiped), Lookup::New);
    }

    #[test]
    fn messages_before_the_start_are_rejected() {
        let cx = &mut context();
        let mut filter = DuplicateFilter::new(Subject::Event, 8, 1);
        assert_eq!(filter.admit(cx, 9, 8, "a", Gossiped), Admission::Rejected);
        assert_eq!(filter.admit(cx, 9, 9, "a", Gossiped), Admission::Accepted { ltime: 9 });
    }

    #[test]
    fn message_too_far_ahead_is_admitted_once_and_does_not_move_the_clock() {
        let cx = &mut context();
        let mut filter = DuplicateFilter::new(Subject::Query, 8, 1);
        assert_eq!(filter.admit(cx, 0, u64::MAX, "a", Gossiped), Admission::TooFarAhead);
        assert_eq!(filter.admit(cx, 0, u64::MAX, "a", Gossiped), Admission::Rejected);
        assert_eq!(filter.time(), 1);
        assert_eq!(cx.stats.dropped_broadcasts, 1);
    }

    #[test]
    fn messages_far_behind_the_latest_are_old() {
        let mut cache = DuplicateCache::new(512, 1);
        assert_eq!(cache.admit(NOW, 5001, 5000, "a", Gossiped), Lookup::New);
        assert_eq!(cache.admit(NOW, 5001, 4487, "a", Gossiped), Lookup::Old);
        assert_eq!(cache.admit(NOW, 5001, 4488, "a", Gossiped), Lookup::New);
        // The limit does not move again yet: other members may still send earlier times.
        assert_eq!(cache.admit(NOW, 9001, 9000, "a", Gossiped), Lookup::New);
        assert_eq!(cache.admit(NOW, 9001, 5001, "a", Gossiped), Lookup::New);
        let later = NOW + WINDOW_PAUSE;
        assert_eq!(cache.admit(later, 9002, 9001, "a", Gossiped), Lookup::New);
        assert_eq!(cache.admit(later, 9002, 5002, "a", Gossiped), Lookup::Old);
        let later = later + WINDOW_PAUSE;
        assert_eq!(cache.admit(later, 1 << 50, 1 << 49, "a", Gossiped), Lookup::New);
        assert_eq!(cache.admit(later, 1 << 50, 9002, "a", Gossiped), Lookup::New);
    }
}
