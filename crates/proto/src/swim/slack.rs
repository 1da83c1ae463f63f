//! The slack: how much longer a node waits for everything, because it is short of processor time.
//!
//! A busy node handles its deadlines late, and its peers often share its host or its quota. Waiting longer keeps it from
//! accusing them, and collects more messages in each datagram, so the load does not feed itself. The slack changes
//! nothing else: the same silence is evidence at any load, and every wait still ends.

use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::time::Instant;

/// A delay counts for one to two windows of this many probe intervals.
const WINDOW_INTERVALS: u32 = 4;
/// The longest slack, in probe intervals.
const LONGEST_INTERVALS: u32 = 2;

/// The second longest delay of recent deadlines. The longest is left out, since a single stall does not show load.
#[derive(Debug, Default)]
pub(crate) struct Slack {
    /// The two longest delays of this window and of the one before, each pair in descending order.
    current: [Duration; 2],
    previous: [Duration; 2],
    window_end: Instant,
}

impl Slack {
    /// Records how late a deadline is handled.
    pub(crate) fn record(&mut self, config: &Config, now: Instant, delay: Duration) {
        if now >= self.window_end {
            self.previous = core::mem::take(&mut self.current);
            self.window_end = now + config.probe_interval.saturating_mul(WINDOW_INTERVALS);
        }

        let delay = delay.min(config.probe_interval.saturating_mul(LONGEST_INTERVALS));
        self.current = two_longest(self.current, delay);
    }

    /// The longest delay, which the slack leaves out.
    pub(crate) fn longest(&self) -> Duration {
        self.current[0].max(self.previous[0])
    }

    pub(crate) fn get(&self) -> Duration {
        self.previous.into_iter().fold(self.current, two_longest)[1]
    }
}

fn two_longest([first, second]: [Duration; 2], delay: Duration) -> [Duration; 2] {
    [first.max(delay), first.min(delay).max(second)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::config;

    /// The slack after one deadline in each second, with these delays. All in milliseconds.
    fn slack_after(delays: &[u64]) -> u128 {
        let mut slack = Slack::default();
        for (second, delay) in (0..).zip(delays) {
            slack.record(
                &config(),
                Instant::ZERO + Duration::from_secs(second),
                Duration::from_millis(*delay),
            );
        }
        slack.get().as_millis()
    }

    #[test]
    fn one_stall_is_no_load_but_repeated_delays_are() {
        assert_eq!(slack_after(&[1, 1, 60_000, 1]), 1);
        assert_eq!(slack_after(&[1, 1, 150, 1, 1, 120]), 120);
    }

    #[test]
    fn slack_is_limited_and_ends_with_the_load() {
        assert_eq!(slack_after(&[60_000; 20]), 2000);
        assert_eq!(slack_after(&[[60_000; 8], [0; 8]].concat()), 0);
    }
}
