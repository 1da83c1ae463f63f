//! Repeats of the datagrams that a neighbour may have missed.
//!
//! Each node passes a new message to both of its neighbours in the ring, even to the one that it came from. So a node hears
//! each message from both sides, and that echo acknowledges it without a further datagram. If a side stays silent, something
//! is lost or down, and the node sends its datagram again, to more members.
//!
//! The echo of an event or a query must be the same message, because nothing else would repair its loss. For
//! other messages any gossip counts, because a node re-encodes some of them. Digests on probes repair the
//! losses that this hides.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::delegate::Delegate;
use crate::swim::env::Env;
use crate::swim::link::parts::Parts;
use crate::swim::members::table::RingDirection;
use crate::swim::origin::fnv1a;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;

/// A datagram is repeated after each gossip interval, until it is this many intervals old. Load does not extend that,
/// because a member that has restarted meanwhile could take a repeat for a new message.
const LIFETIME_INTERVALS: f64 = 2.5;
/// A neighbour's gossip counts as an echo even if it came up to a quarter of a gossip interval too early.
const EARLY_ECHO_PART: u32 = 4;
/// Limits the total size of the waiting datagrams, in full packets. That's enough for about 100 small queries a second.
/// A larger flood isn't repeated in full, because repeats would add to the overload. The limit also bounds the cost of a
/// neighbour that never sends an echo, such as an older release.
const WAITING_PACKETS_MAX: usize = 3;
/// Most early echoes that are remembered. A forgotten one only causes a repeat.
const HEARD_MAX: usize = 128;

/// What shows that a neighbour has a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Echo {
    AnyGossip,
    /// The message with this hash.
    Message(u64),
}

impl Echo {
    pub(crate) fn of(delegate: &dyn Delegate, message: &[u8]) -> Self {
        if delegate.is_forwarded_unchanged(message) { Self::Message(fnv1a(message)) } else { Self::AnyGossip }
    }
}

/// The datagrams that wait for their echoes.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// The latest echoes, oldest first.
    heard: VecDeque<(RingDirection, Echo, Instant)>,
    /// In the order of their deadlines.
    waiting: VecDeque<Repeat>,
}

#[derive(Debug)]
struct Repeat {
    parts: Parts,
    missing: Vec<(RingDirection, Echo)>,
    due: Instant,
    expires: Instant,
}

impl Repeats {
    /// Keeps a datagram until each of the `missing` echoes has come from its neighbour. Some may have come already.
    pub(super) fn record_sent(
        &mut self,
        env: &mut Env,
        parts: &Parts,
        mut missing: Vec<(RingDirection, Echo)>,
    ) {
        let interval = env.config().gossip_interval;
        let earliest = env.now() - env.wait(interval / EARLY_ECHO_PART);
        for (side, echo, at) in &self.heard {
            if *echo != Echo::AnyGossip || *at >= earliest {
                missing.retain(|awaited| *awaited != (*side, *echo));
            }
        }
        let size = parts.size() + self.waiting.iter().map(|repeat| repeat.parts.size()).sum::<usize>();
        if missing.is_empty() || size > env.config().packet_size.saturating_mul(WAITING_PACKETS_MAX) {
            return;
        }

        let lifetime = Duration::try_from_secs_f64(interval.as_secs_f64() * LIFETIME_INTERVALS);
        let (due, expires) = (env.now() + env.wait(interval), env.now() + lifetime.unwrap_or(interval));
        self.waiting.push_back(Repeat { parts: parts.clone(), missing, due, expires });
        self.set_timer(env);
    }

    pub(super) fn record_echo(&mut self, env: &mut Env, side: RingDirection, echo: Echo) {
        self.heard.retain(|heard| (heard.0, heard.1) != (side, echo));
        if self.heard.len() == HEARD_MAX {
            self.heard.pop_front();
        }
        self.heard.push_back((side, echo, env.now()));

        self.waiting.retain_mut(|repeat| {
            repeat.missing.retain(|awaited| *awaited != (side, echo));
            !repeat.missing.is_empty()
        });
        self.set_timer(env);
    }

    /// Returns the oldest datagram at its deadline, unless it has expired.
    pub(super) fn take_due(&mut self, env: &mut Env) -> Option<Parts> {
        let repeat = self.waiting.pop_front().filter(|repeat| env.now() <= repeat.expires);
        let parts = repeat.as_ref().map(|repeat| repeat.parts.clone());

        let due = env.now() + env.wait(env.config().gossip_interval);
        self.waiting.extend(repeat.filter(|repeat| due <= repeat.expires).map(|it| Repeat { due, ..it }));
        self.set_timer(env);
        parts
    }

    pub(super) fn clear(&mut self, env: &mut Env) {
        self.waiting.clear();
        self.set_timer(env);
    }

    fn set_timer(&self, env: &mut Env) {
        match self.waiting.front() {
            Some(repeat) => env.timers.set(Timer::Repeat, repeat.due),
            None => env.timers.cancel(Timer::Repeat),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::env;

    const MS: Duration = Duration::from_millis(1);

    fn from_both(echo: Echo) -> Vec<(RingDirection, Echo)> {
        RingDirection::BOTH.map(|side| (side, echo)).into()
    }

    /// The milliseconds at which a datagram is repeated, if each deadline is handled this late.
    fn times(repeats: &mut Repeats, env: &mut Env, delay: Duration) -> Vec<u128> {
        let mut times = Vec::new();
        while let Some((due, _, ())) = env.timers.pop_if(|_| true) {
            env.set_time(due + delay);
            times.extend(repeats.take_due(env).map(|_| env.now().since(Instant::ZERO).as_millis()));
        }
        times
    }

    #[test]
    fn datagram_is_repeated_until_both_neighbours_have_echoed_it() {
        let both = [RingDirection::Forwards, RingDirection::Backwards];
        for (echoes, expected) in [(&both[..1], &[200, 400][..]), (&both, &[])] {
            let (mut env, mut repeats) = (env(), Repeats::default());
            repeats.record_sent(&mut env, &Parts::default(), from_both(Echo::AnyGossip));

            echoes.iter().for_each(|direction| repeats.record_echo(&mut env, *direction, Echo::AnyGossip));

            assert_eq!(times(&mut repeats, &mut env, Duration::ZERO), expected);
        }
    }

    #[test]
    fn only_the_same_query_is_its_echo_even_if_it_came_first() {
        for (heard, expected) in
            [(Echo::Message(1), &[][..]), (Echo::Message(2), &[200, 400]), (Echo::AnyGossip, &[200, 400])]
        {
            let (mut env, mut repeats) = (env(), Repeats::default());
            repeats.record_echo(&mut env, RingDirection::Backwards, heard);
            repeats.record_sent(&mut env, &Parts::default(), from_both(Echo::Message(1)));
            repeats.record_echo(&mut env, RingDirection::Forwards, heard);

            assert_eq!(times(&mut repeats, &mut env, Duration::ZERO), expected);
        }
    }

    #[test]
    fn stalled_node_sends_no_old_repeat() {
        let (mut env, mut repeats) = (env(), Repeats::default());
        repeats.record_sent(&mut env, &Parts::default(), from_both(Echo::AnyGossip));

        assert_eq!(times(&mut repeats, &mut env, 301 * MS), []);
    }
}
