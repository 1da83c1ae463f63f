//! Repeats of the datagrams that a neighbour may have missed.
//!
//! Each node passes a new message to both of its neighbours in the ring, even to the one that it came from. So a node hears
//! each message from both sides, and that echo acknowledges it without a further datagram. If a side stays silent, something
//! is lost or down, and the node sends its datagram again, to more members.
//!
//! Any gossip counts as an echo, because a node encodes some messages anew. That hides losses while messages follow each
//! other closely. The probes notice those.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::swim::env::Env;
use crate::swim::link::parts::Parts;
use crate::swim::members::table::RingDirection;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;

/// A datagram is repeated after each gossip interval, until it is this many intervals old. Load does not extend that,
/// because a member that has restarted meanwhile could take a repeat for a new message.
const LIFETIME_INTERVALS: f64 = 2.5;
/// A neighbour's datagram may precede this node's round by this part of a gossip interval.
const EARLY_ECHO_PART: u32 = 4;
/// Most datagrams that wait. A neighbour may never send an echo, for example an older release, and a burst beside it would be
/// repeated as a whole.
const WAITING_MAX: usize = 3;

/// The datagrams that wait for their echoes.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// When the neighbour in each [`RingDirection`] has last sent gossip.
    last_echo: [Option<Instant>; 2],
    /// In the order of their deadlines.
    waiting: VecDeque<Repeat>,
}

#[derive(Debug)]
struct Repeat {
    parts: Parts,
    /// For each [`RingDirection`], whether the echo is missing.
    is_silent: [bool; 2],
    due: Instant,
    expires: Instant,
}

impl Repeats {
    /// Keeps a datagram until the neighbours in these directions have sent gossip too.
    pub(super) fn record_sent(&mut self, env: &mut Env, parts: &Parts, expects_echo: [bool; 2]) {
        let interval = env.config().gossip_interval;
        let earliest = env.now() - env.wait(interval / EARLY_ECHO_PART);
        let is_silent =
            [0, 1].map(|side| expects_echo[side] && self.last_echo[side].is_none_or(|at| at < earliest));
        if !is_silent.contains(&true) || self.waiting.len() == WAITING_MAX {
            return;
        }

        let lifetime = Duration::try_from_secs_f64(interval.as_secs_f64() * LIFETIME_INTERVALS);
        let (due, expires) = (env.now() + env.wait(interval), env.now() + lifetime.unwrap_or(interval));
        self.waiting.push_back(Repeat { parts: parts.clone(), is_silent, due, expires });
        self.set_timer(env);
    }

    pub(super) fn record_echo(&mut self, env: &mut Env, direction: RingDirection) {
        self.last_echo[direction as usize] = Some(env.now());
        self.waiting.retain_mut(|repeat| {
            repeat.is_silent[direction as usize] = false;
            repeat.is_silent.contains(&true)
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
    use alloc::vec::Vec;

    use super::*;
    use crate::swim::fixtures::env;

    const MS: Duration = Duration::from_millis(1);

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
            repeats.record_sent(&mut env, &Parts::default(), [true; 2]);

            echoes.iter().for_each(|direction| repeats.record_echo(&mut env, *direction));

            assert_eq!(times(&mut repeats, &mut env, Duration::ZERO), expected);
        }
    }

    #[test]
    fn stalled_node_sends_no_old_repeat() {
        let (mut env, mut repeats) = (env(), Repeats::default());
        repeats.record_sent(&mut env, &Parts::default(), [true; 2]);

        assert_eq!(times(&mut repeats, &mut env, 301 * MS), []);
    }
}
