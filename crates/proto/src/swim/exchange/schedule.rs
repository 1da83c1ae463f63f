//! The times and the peers of the periodic push/pulls.

use crate::swim::env::Env;
use crate::swim::identity::Peer;
use crate::swim::member::State;
use crate::swim::members::table::Members;
use crate::swim::members::view::View;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;

/// The factor of the time between push/pulls for `n` nodes: 1 for up to 32, and 1 more for each doubling.
pub fn push_pull_scale(n: usize) -> u32 {
    1 + n.div_ceil(32).next_power_of_two().ilog2()
}

/// Schedules the first push/pull when another member is known, and cancels the next one when none is.
pub(crate) fn update(env: &mut Env, members: &Members) {
    let interval = env.config().push_pull_interval;
    if members.known() <= 1 {
        env.timers.cancel(Timer::PushPull);
    } else if env.timers.get(&Timer::PushPull).is_none() && !interval.is_zero() {
        let stagger = env.rng.duration(interval);
        set_timer(env, members, env.now() + stagger);
    }
}

/// Chooses the peer of the push/pull that is due.
pub(crate) fn choose_peer(env: &mut Env, view: &View) -> Option<Peer> {
    let members = view.members();
    let chosen = members.random(view.me(), &mut env.rng, 1, &|_, member| member.state == State::Alive);
    chosen.first().map(|slot| members[*slot].peer())
}

/// Sets the timer to one scaled interval after `from`.
pub(crate) fn set_timer(env: &mut Env, members: &Members, from: Instant) {
    let wait = env.config().push_pull_interval.saturating_mul(push_pull_scale(members.known()));
    env.timers.set(Timer::PushPull, from + wait);
}
