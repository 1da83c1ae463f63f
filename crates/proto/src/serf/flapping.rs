//! Delays the return of a member that becomes unreachable again and again. Each return would send requests to
//! it, and change the files of load balancers.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::serf::context::Context;
use crate::swim::{Backoff, Instant, Name, TimeMap};

/// A member flaps if it becomes unreachable within this many probe intervals after its return.
const STABLE_INTERVALS: u32 = 10;
/// The first delay is half a probe interval. Each further flap doubles it, at most this often.
const DOUBLINGS_MAX: u32 = 6;

/// The members that have been unreachable, or the sites that have been lost.
#[derive(Debug, Default)]
pub(crate) struct Flapping {
    members: BTreeMap<Name, History>,
    /// The members that answer again, by the end of their delay.
    delayed: TimeMap<Name>,
}

#[derive(Debug, Default)]
struct History {
    /// The number of flaps in a row.
    flaps: u32,
    /// When the member last became unreachable.
    outage_at: Instant,
    /// When the member has returned to service, or will. `None` while it does not answer.
    returns_at: Option<Instant>,
}

impl Flapping {
    /// Records that a member has become unreachable.
    pub(crate) fn record_outage(&mut self, cx: &Context, name: &Name) {
        self.delayed.remove(name);

        let history = self.members.entry(name.clone()).or_default();
        history.outage_at = cx.now();
        let Some(returned) = history.returns_at.take() else { return };
        let stable = cx.config().gossip.probe_interval.saturating_mul(STABLE_INTERVALS);
        history.flaps = if cx.now().since(returned) < stable { history.flaps.saturating_add(1) } else { 0 };
    }

    /// Records that a member answers again. Returns true if its return to service is delayed.
    pub(crate) fn record_answer(&mut self, cx: &Context, name: &Name) -> bool {
        let Some(history) = self.members.get_mut(name) else { return false };
        if cx.now().since(history.outage_at) > delay(cx, u32::MAX) {
            // A member that was down for longer than the longest delay has not flapped.
            history.flaps = 0;
        }
        let returns_at = *history.returns_at.get_or_insert_with(|| cx.now() + delay(cx, history.flaps));

        let is_delayed = returns_at > cx.now();
        if is_delayed {
            self.delayed.insert(name.clone(), returns_at, ());
        }
        is_delayed
    }

    /// Forgets a member that is no longer listed.
    pub(crate) fn remove(&mut self, name: &Name) {
        self.members.remove(name);
        self.delayed.remove(name);
    }

    /// When the next delay ends.
    pub(crate) fn next_return(&self) -> Option<Instant> {
        self.delayed.first().map(|(due, _)| due)
    }

    /// Returns a member whose delay has ended.
    pub(crate) fn take_due_return(&mut self, now: Instant) -> Option<Name> {
        self.delayed.pop_if(|due| due <= now).map(|(_, name, ())| name)
    }
}

fn delay(cx: &Context, flaps: u32) -> Duration {
    let Some(doublings) = flaps.checked_sub(1) else { return Duration::ZERO };
    Backoff::doubling(cx.config().gossip.probe_interval / 2, DOUBLINGS_MAX).after(doublings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{config, context_with};

    /// Runs an outage that begins `pause` seconds after the last return. Returns the delay in milliseconds.
    fn outage(flapping: &mut Flapping, cx: &mut Context, pause: u64) -> u128 {
        let name = Name::from("a");
        cx.set_now(cx.now() + Duration::from_secs(pause));
        flapping.record_outage(cx, &name);
        if !flapping.record_answer(cx, &name) {
            return 0;
        }

        let due = flapping.next_return().unwrap();
        let delay = due.since(cx.now());
        assert_eq!(flapping.take_due_return(cx.now()), None);
        assert_eq!(flapping.take_due_return(due), Some(name));
        cx.set_now(due);
        delay.as_millis()
    }

    fn context() -> Context {
        let mut config = config();
        config.gossip.probe_interval = Duration::from_secs(1);
        context_with(config)
    }

    #[test]
    fn long_outage_ends_the_flapping() {
        let cx = &mut context();
        let mut flapping = Flapping::default();
        assert_eq!([1, 1].map(|pause| outage(&mut flapping, cx, pause)), [0, 500]);

        flapping.record_outage(cx, &"a".into());
        cx.set_now(cx.now() + Duration::from_secs(33));

        assert!(!flapping.record_answer(cx, &"a".into()));
    }

    #[test]
    fn delay_doubles_up_to_its_limit_and_ends_after_a_stable_time() {
        let cx = &mut context();
        let mut flapping = Flapping::default();

        let delays = [1, 1, 1, 1, 1, 1, 1, 1, 9, 10, 1].map(|pause| outage(&mut flapping, cx, pause));

        assert_eq!(delays, [0, 500, 1000, 2000, 4000, 8000, 16_000, 32_000, 32_000, 0, 500]);
    }
}
