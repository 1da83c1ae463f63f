//! The times and the peers of the periodic push/pulls.

use crate::swim::dissemination::disseminator::Disseminator;
use crate::swim::env::Env;
use crate::swim::identity::Peer;
use crate::swim::member::State;
use crate::swim::members::table::Members;
use crate::swim::members::view::View;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;

/// See [`PushPullSchedule::advance_after_growth`]. Gossip reaches all members of very small clusters
/// directly.
const GROWTH_MIN: usize = 2;

/// Probe intervals after which a suspect that is alive has usually refuted.
const REFUTATION_INTERVALS: u32 = 5;

/// The factor of the time between push/pulls for `n` nodes: 1 for up to 32, and 1 more for each doubling.
pub fn push_pull_scale(n: usize) -> u32 {
    1 + n.div_ceil(32).next_power_of_two().ilog2()
}

/// Decides when this node starts a push/pull with a random member.
#[derive(Debug, Default)]
pub(crate) struct PushPullSchedule {
    /// Number of known members at the last push/pull that this node began.
    known_before: usize,
    /// Whether growth has caused a push/pull before the urgent transmissions were done. Another one follows then.
    is_unsettled: bool,
}

impl PushPullSchedule {
    /// Schedules the first push/pull when another member is known, and cancels the next one when none is.
    pub(crate) fn schedule(&self, env: &mut Env, members: &Members) {
        let interval = env.config().push_pull_interval;
        if members.known() <= 1 {
            env.timers.cancel(Timer::PushPull);
        } else if env.timers.get(&Timer::PushPull).is_none() && !interval.is_zero() {
            let stagger = env.rng.duration(interval);
            set_timer(env, members, env.now() + stagger);
        }
    }

    /// Chooses the peer of the push/pull that is due.
    pub(crate) fn choose_peer(&self, env: &mut Env, view: &View) -> Option<Peer> {
        let members = view.members();
        let chosen = members.random(view.me(), &mut env.rng, 1, &|_, member| member.state == State::Alive);
        chosen.first().map(|slot| members[*slot].peer())
    }

    /// Schedules the push/pull after the one that has just begun.
    pub(crate) fn schedule_next(&mut self, env: &mut Env, members: &Members) {
        self.reset_growth(members);
        if members.known() > 1 {
            set_timer(env, members, env.now());
        }
    }

    /// Brings the next push/pull forward, because a peer has listed a suspect that this node does not know. Suspects are not
    /// added, and the refutation may pass this node by while its own join is still spreading.
    pub(crate) fn advance_for_unknown_suspect(&self, env: &mut Env) {
        let due = env.now() + env.config().probe_interval.saturating_mul(REFUTATION_INTERVALS);
        if !env.config().push_pull_interval.is_zero() {
            bring_forward(env, due);
        }
    }

    /// Measures growth from the current number of members.
    pub(crate) fn reset_growth(&mut self, members: &Members) {
        self.known_before = members.known();
    }

    /// Moves the next push/pull to one or two gossip intervals from now if the number of members has grown by
    /// more than [`GROWTH_MIN`] and an eighth. Gossip may have missed some of them: nodes that join at the
    /// same time do not list each other while their joins spread, and many joins delay each other.
    ///
    /// Waits until the urgent transmissions are done: they may still deliver the missing members. If the
    /// urgent changes exceed one gossip round, that can take seconds. Growth then also causes push/pulls
    /// before the end.
    pub(crate) fn advance_after_growth(
        &mut self,
        env: &mut Env,
        members: &Members,
        disseminator: &Disseminator,
    ) {
        let config = env.config();
        if config.push_pull_interval.is_zero() {
            return;
        }

        let has_grown = members.known() > self.known_before + GROWTH_MIN + self.known_before / 8;
        let urgent = disseminator.urgent_changes_size();
        let is_congested = urgent > config.packet_size.saturating_mul(config.gossip_nodes);

        if urgent == 0 && (has_grown || self.is_unsettled) {
            self.reset_growth(members);
            self.is_unsettled = false;
            let due = soon(env);
            env.timers.set(Timer::PushPull, due);
        } else if is_congested && has_grown {
            self.reset_growth(members);
            self.is_unsettled = true;
            // Further growth must not postpone the push/pull.
            let due = soon(env);
            bring_forward(env, due);
        }
    }
}

fn bring_forward(env: &mut Env, due: Instant) {
    if env.timers.get(&Timer::PushPull).is_none_or(|(set, ())| set > due) {
        env.timers.set(Timer::PushPull, due);
    }
}

/// A random time between one and two gossip intervals from now.
fn soon(env: &mut Env) -> Instant {
    let interval = env.config().gossip_interval;
    env.now() + interval + env.rng.duration(interval)
}

/// Sets the timer to one scaled interval after `from`.
fn set_timer(env: &mut Env, members: &Members, from: Instant) {
    let wait = env.config().push_pull_interval.saturating_mul(push_pull_scale(members.known()));
    env.timers.set(Timer::PushPull, from + wait);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{env, view};

    #[test]
    fn only_real_growth_advances_the_push_pull() {
        for (nodes, is_advanced) in [(2, false), (3, true)] {
            let mut env = env();
            let view = view(&mut env, nodes);
            let disseminator = Disseminator::new(&mut env);
            let mut schedule = PushPullSchedule::default();
            schedule.schedule(&mut env, view.members());

            schedule.advance_after_growth(&mut env, view.members(), &disseminator);

            let (due, ()) = env.timers.get(&Timer::PushPull).unwrap();
            assert_eq!(due.since(env.now()) < 2 * env.config().gossip_interval, is_advanced);
        }
    }
}
