//! Duplicate detection for user events and queries. Each message arrives many times and is delivered once.
//!
//! The cache recognizes a message by a hash of its time and content. The Lamport time alone is not reliable: a peer can
//! move the clock of one node to any time, and that node must still accept the messages of all others.

use core::hash::{BuildHasher, Hash};

use hashbrown::HashTable;

use crate::prelude::*;
use crate::serf::{Clock, Serf};
use crate::swim::{Instant, Severity, Topic};

/// Cached messages per Lamport time of `event_buffer` or `query_buffer`.
const PER_TIME: usize = 32;
/// Minimum time between two moves of the old limit.
///
/// As in other implementations, messages are old when they are more Lamport times behind the latest one than
/// the buffer size. But a peer can invent the latest time, and other members still send earlier times until
/// they receive it. So the limit moves only in intervals, and never by more than [`WINDOW_STEP`].
const WINDOW_PAUSE: Duration = Duration::from_secs(60);
/// Larger moves of the old limit are ignored. No cluster sends that many messages per minute.
const WINDOW_STEP: u64 = 1 << 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// By gossip, so other nodes receive it too.
    Gossiped,
    /// Other nodes may never receive it.
    Direct,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// The message is new, and is now cached.
    New,
    /// The message was received before, or is older than [`DuplicateCache::start`].
    Known,
    /// The message is so old that an equal one may already be dropped from the cache.
    Old,
}

/// The latest messages. A full cache drops the oldest one.
/// Direct messages have their own share, so they neither displace gossiped ones nor change which times are old.
#[derive(Debug, Default)]
pub(crate) struct DuplicateCache {
    /// Size of the buffer, in Lamport times.
    times: usize,
    hasher: foldhash::fast::FixedState,
    known: HashTable<u64>,
    /// Hashes and Lamport times, in the order of arrival.
    gossiped: VecDeque<(u64, u64)>,
    direct: VecDeque<(u64, u64)>,
    /// Messages before this time are rejected.
    pub(crate) start: u64,
    /// Messages before this time are old: they may already be dropped from the cache.
    old: u64,
    /// When a message last moved `old`.
    moved: Option<Instant>,
}

impl DuplicateCache {
    pub(crate) fn new(times: usize, seed: u64) -> Self {
        // Peers choose the content. With a known seed they could create hash collisions.
        Self { times, hasher: foldhash::fast::FixedState::with_seed(seed), ..Self::default() }
    }

    /// Looks up a message, and caches it if it is new. `clock` is the clock after it witnessed the message.
    fn admit(&mut self, now: Instant, clock: u64, ltime: u64, key: impl Hash, via: Delivery) -> Lookup {
        if ltime < self.start {
            return Lookup::Known;
        }
        let hash = self.hasher.hash_one((ltime, key));
        if self.known.find(hash, |known| *known == hash).is_some() {
            return Lookup::Known;
        }
        if ltime < self.old {
            return Lookup::Old;
        }
        let messages = if via == Delivery::Gossiped { &mut self.gossiped } else { &mut self.direct };
        if messages.len() >= self.times.saturating_mul(PER_TIME)
            && let Some((oldest, time)) = messages.pop_front()
        {
            if let Ok(entry) = self.known.find_entry(oldest, |known| *known == oldest) {
                entry.remove();
            }
            // A time that the clock did not follow is not a valid measure for other messages.
            if via == Delivery::Gossiped && time < clock {
                self.old = self.old.max(time.saturating_add(1));
            }
        }
        messages.push_back((hash, ltime));
        self.known.insert_unique(hash, hash, |known| *known);
        let step = ltime.saturating_sub(self.times as u64).saturating_sub(self.old);
        let is_paused = self.moved.is_some_and(|at| now.since(at) < WINDOW_PAUSE);
        if via == Delivery::Gossiped && ltime < clock && (1..=WINDOW_STEP).contains(&step) && !is_paused {
            self.old += step;
            self.moved = Some(now);
        }
        Lookup::New
    }
}

impl Serf {
    /// Looks up a user event or a query. Returns `None` if it is not new, otherwise whether to forward it.
    ///
    /// A message is not forwarded if the clock did not follow its time. Such a time is invented: no regular
    /// node is that far ahead. Clocks of other implementations follow any time.
    pub(crate) fn admit(&mut self, kind: Clock, ltime: u64, key: impl Hash, via: Delivery) -> Option<bool> {
        let (clock, seen, noun) = match kind {
            Clock::Query => (&mut self.query_clock, &mut self.seen_queries, "query"),
            Clock::Event | Clock::Member => (&mut self.event_clock, &mut self.seen_events, "event"),
        };
        match via {
            Delivery::Gossiped => clock.witness(ltime),
            // Other nodes may never receive this message, so their clocks would not follow.
            Delivery::Direct => clock.witness_clock(ltime.saturating_add(1), false),
        }
        let clock = clock.time();
        match seen.admit(self.now, clock, ltime, key, via) {
            Lookup::New if ltime < clock => {
                self.recorder.advance(kind, ltime);
                Some(true)
            }
            Lookup::New => {
                self.stats.dropped_broadcasts += 1;
                let text = format_args!(
                    "{noun} of time {ltime} is too far ahead of the local time {clock}, not forwarded"
                );
                self.notice(Severity::Warn, Topic::Limit, text);
                Some(false)
            }
            Lookup::Old => {
                let text = format_args!("received old {noun} of time {ltime} (current: {clock})");
                self.notice(Severity::Warn, Topic::Serf, text);
                None
            }
            Lookup::Known => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
        let mut cache = DuplicateCache::new(8, 1);
        cache.start = 9;
        assert_eq!(cache.admit(NOW, 9, 8, "a", Gossiped), Lookup::Known);
        assert_eq!(cache.admit(NOW, 9, 9, "a", Gossiped), Lookup::New);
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
