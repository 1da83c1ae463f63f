//! Measures round-trip times, so that the failure detector waits about as long as each member needs.
//!
//! No fixed wait suits both a member in the same rack and one behind a slow link. So this node remembers how
//! long each member took to answer, and calls an ack late after twice that time, within limits. In a large
//! cluster it can take minutes to probe every member, so the times of a member's site stand in until the
//! member has two of its own.
//!
//! Normally the probe timeout is the upper limit. If a path is slower than that, all its acks come late, so
//! late acks are measured too, and can extend the wait beyond the timeout. But a stall looks just like a slow
//! path, and must not delay the detection of a later failure. So only the shorter of the last two times
//! extends a wait, and a rise is ignored as far as this node's own late timers can explain it.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::detector::ping::first_wait;
use crate::swim::env::Env;
use crate::swim::identity::Name;
use crate::swim::member::Slot;
use crate::swim::members::table::Members;

/// Each measurement moves the mean by this fraction of its difference.
const MEAN_WEIGHT: u32 = 8;

/// The times to the members that have answered this node.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    members: BTreeMap<Slot, Times>,
    /// For the members without times of their own. The key of the own site is `None`.
    sites: BTreeMap<Option<Name>, Times>,
}

#[derive(Debug, Clone, Copy)]
struct Times {
    /// The last time to a member, or the moving average of a site. At most the probe timeout.
    expected: Option<Duration>,
    /// The last two times, including those of late acks.
    recent: [Duration; 2],
    /// How many of the `recent` times were measured. A member starts with the last time of its site instead.
    measured: u8,
}

/// The waits of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Waits {
    /// The time after which an ack is late.
    pub(crate) ack: Duration,
    /// The time before which no ack is expected. Zero for a member nearby.
    pub(crate) travel: Duration,
}

impl Times {
    fn new(time: Duration) -> Self {
        Self { expected: None, recent: [time; 2], measured: 0 }
    }

    /// Adds a measured time, of which load may have caused up to `delay`, so a rise only counts beyond `delay`.
    /// Otherwise an overload would make members look far away until their next probe, which can take minutes.
    fn push(&mut self, time: Duration, delay: Duration) {
        let last = self.recent[1];
        self.recent = [last, last.clamp(time.saturating_sub(delay), time)];
        self.measured = (self.measured + 1).min(2);
    }

    /// The shorter recent time, with a margin. So one stall of a member extends no wait.
    fn travel(&self) -> Duration {
        with_margin(self.recent[0].min(self.recent[1]))
    }
}

impl RoundTrips {
    /// Stores the time of an answer that came while this node waited for it.
    pub(crate) fn record(&mut self, env: &Env, members: &Members, slot: Slot, time: Duration) {
        let [member, site] = self.add(env, members, slot, time);

        let time = time.min(env.config().probe_timeout);
        member.expected = Some(time);
        let mean = site.expected.unwrap_or(time);
        site.expected = Some(mean - mean / MEAN_WEIGHT + time / MEAN_WEIGHT);
    }

    /// Stores the time of a late ack.
    pub(crate) fn record_late(&mut self, env: &Env, members: &Members, slot: Slot, time: Duration) {
        self.add(env, members, slot, time);
    }

    /// Returns the times of the member and of its site.
    fn add(&mut self, env: &Env, members: &Members, slot: Slot, time: Duration) -> [&mut Times; 2] {
        let time = time.min(longest(env.config()));
        let site = self.sites.entry(members.remote_site(slot).cloned()).or_insert_with(|| Times::new(time));
        let member = self.members.entry(slot).or_insert_with(|| Times::new(site.recent[1]));

        // Load may delay both ends of a round trip, so the delay counts twice.
        let delay = env.longest_delay().saturating_mul(2);
        member.push(time, delay);
        site.push(time, delay);
        [member, site]
    }

    /// Forgets a member that has moved, or that is no longer in the table.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.members.remove(&slot);
    }

    pub(crate) fn forget_sites(&mut self, members: &Members) {
        self.sites.retain(|site, _| site.as_ref().is_none_or(|site| members.has_remote_site(site)));
    }

    /// The time in which an answer of this member is expected, if it has answered before.
    pub(crate) fn get(&self, config: &Config, members: &Members, slot: Slot) -> Option<Duration> {
        let last = self.members.get(&slot)?.expected?;
        let travel = self.waits(config, members, slot).travel;
        Some(if travel > config.probe_timeout { travel } else { last })
    }

    /// An ack is late after two round trips, but not before [`first_wait`]. Only a slower path extends that wait beyond
    /// the probe timeout.
    pub(crate) fn waits(&self, config: &Config, members: &Members, slot: Slot) -> Waits {
        let member = self.members.get(&slot);
        let site = self.sites.get(&members.remote_site(slot).cloned());

        let expected = member.and_then(|times| times.expected).or_else(|| site?.expected);
        let ack =
            expected.unwrap_or_default().saturating_mul(2).clamp(first_wait(config), config.probe_timeout);

        // A member's only time may date from an overload. Its site's times recover sooner, so use them too.
        let site = site.filter(|_| member.is_none_or(|times| times.measured < 2));
        let travel = member.into_iter().chain(site).map(Times::travel).min().unwrap_or_default();
        let is_far = travel > config.probe_timeout || members.remote_site(slot).is_some();
        if is_far { Waits { ack: ack.max(travel), travel } } else { Waits { ack, travel: Duration::ZERO } }
    }

    pub(crate) fn has_measured(&self, site: &Name) -> bool {
        self.sites.contains_key(&Some(site.clone()))
    }

    /// The time in which the members of another site answer.
    pub(crate) fn travel_to(&self, config: &Config, site: &Name) -> Duration {
        self.sites.get(&Some(site.clone())).map_or_else(|| with_margin(longest(config)), Times::travel)
    }
}

/// The longest round trip that the waits adapt to.
fn longest(config: &Config) -> Duration {
    with_margin(config.probe_timeout.saturating_mul(2))
}

fn with_margin(time: Duration) -> Duration {
    time.saturating_add(time / 4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{config, env, slot, view};
    use crate::swim::timer::Timer;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn wait_follows_the_member_or_the_mean_within_its_bounds() {
        let (config, view) = (config(), view(&mut env(), 4));
        let mut times = RoundTrips::default();
        let wait = |times: &RoundTrips, node| times.waits(&config, view.members(), slot(&view, node)).ack;
        assert_eq!(wait(&times, 1), 50 * MS);

        times.record(&env(), view.members(), slot(&view, 1), 80 * MS);
        assert_eq!([wait(&times, 1), wait(&times, 3)], [160 * MS; 2]);

        times.record(&env(), view.members(), slot(&view, 2), 5000 * MS);
        assert_eq!([wait(&times, 2), wait(&times, 3)], [500 * MS, 265 * MS]);

        times.forget(slot(&view, 2));
        assert_eq!(times.get(&config, view.members(), slot(&view, 2)), None);
    }

    #[test]
    fn only_two_late_acks_in_a_row_extend_the_waits() {
        let (config, view) = (config(), view(&mut env(), 2));
        let (members, peer) = (view.members(), slot(&view, 1));
        let mut times = RoundTrips::default();
        times.record(&env(), members, peer, MS);

        times.record_late(&env(), members, peer, 800 * MS);
        assert_eq!(times.waits(&config, members, peer), Waits { ack: 50 * MS, travel: Duration::ZERO });

        times.record_late(&env(), members, peer, 900 * MS);
        assert_eq!(times.waits(&config, members, peer), Waits { ack: 1000 * MS, travel: 1000 * MS });
    }

    #[test]
    fn load_changes_the_travel_time_of_neither_a_near_nor_a_far_member() {
        let (mut env, mut times) = (env(), RoundTrips::default());
        let view = view(&mut env, 3);
        let (members, near, far) = (view.members(), slot(&view, 1), slot(&view, 2));
        for (peer, time) in [(near, MS), (far, 800 * MS), (far, 800 * MS)] {
            times.record(&env, members, peer, time);
        }

        // After each stall, the node handles an ack before its deadline.
        for peer in [near, near, far, far] {
            env.set_timer(Timer::ProbeTick, MS);
            env.set_time(env.now() + 1000 * MS);
            times.record_late(&env, members, peer, 2000 * MS);
            env.measure_slack();
        }

        let travel = |peer| times.waits(env.config(), members, peer).travel;
        assert_eq!([travel(near), travel(far)], [Duration::ZERO, 1000 * MS]);
    }

    #[test]
    fn member_with_one_slow_answer_recovers_with_its_site() {
        let (config, view) = (config(), view(&mut env(), 4));
        let (members, [once, twice, near]) = (view.members(), [1, 2, 3].map(|node| slot(&view, node)));
        let mut times = RoundTrips::default();
        let travel =
            |times: &RoundTrips| [once, twice].map(|peer| times.waits(&config, members, peer).travel);

        for peer in [twice, twice, once] {
            times.record_late(&env(), members, peer, 800 * MS);
        }
        assert_eq!(travel(&times), [1000 * MS; 2]);

        times.record(&env(), members, near, MS);
        assert_eq!(travel(&times), [Duration::ZERO, 1000 * MS]);
    }
}
