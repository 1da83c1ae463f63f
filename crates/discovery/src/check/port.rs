//! Watches the listener of a check's port, to notice a crash or a start before the next regular attempt.
//!
//! The kernel can tell that several times a second, without the application noticing. An attempt still
//! decides the status, so a wrong hint only costs an extra attempt. A port that is forwarded without a
//! listener never changes, so its check keeps its interval.

use std::time::Duration;

use serfdom_proto::swim::Instant;

use super::Outcome;
use crate::service::CheckStatus;

/// A server often listens before it is ready, so a failing check is repeated quickly for this long.
const START_TIME: Duration = Duration::from_secs(30);
const START_PAUSE: Duration = Duration::from_millis(500);
/// The pause after the first success. The attempts that a higher `rises` demands keep their interval.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(100);

/// An application that closes its port sooner than this, twice in a row, is in a crash loop. It must then stay up for this
/// long before it gets traffic, or each start would reload every proxy in the cluster.
const STABLE_TIME: Duration = Duration::from_secs(5);
const SHORT_LIVES_MIN: u32 = 2;
/// An application whose port stays closed for this long no longer counts as being in a crash loop.
const LOOP_PAUSE_MAX: Duration = Duration::from_secs(60);
const CRASH_LOOP: &str = "the application is in a crash loop: it keeps closing its port within 5s";

#[derive(Debug, Default)]
pub struct PortWatch {
    port: Option<Port>,
    /// The number of times in a row that the port has closed within [`STABLE_TIME`].
    short_lives: u32,
    /// The end of the last attempt since the port has changed.
    last_attempt: Option<Instant>,
    /// The number of attempts since the port has changed, counted from the first success, which ends the
    /// server's start.
    since_success: u32,
}

#[derive(Clone, Copy, Debug)]
struct Port {
    is_open: bool,
    since: Instant,
    /// False for the first observation, because the port may have been in that state long before `since`.
    has_changed: bool,
}

/// What the watch needs to know of its check.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    pub is_failing: bool,
    /// Whether a closed port may overrule `falls`. It may if the user has not set `falls`, and another
    /// instance can take the traffic. It only matters while [`PortWatch::has_suspicion`].
    pub is_strict: bool,
}

/// The result of an attempt, as the check must record it.
#[derive(Debug, PartialEq, Eq)]
pub struct Judged {
    pub outcome: Outcome,
    pub decides_alone: bool,
}

impl PortWatch {
    /// Records whether anything listens. `None` if that is unknown, or the port is on another machine.
    pub fn observe(&mut self, is_open: Option<bool>, now: Instant) {
        let before = self.port;
        if before.map(|port| port.is_open) == is_open {
            return;
        }

        let is_short = before.is_some_and(|port| port.has_changed && !port.has_settled(now));
        let short_lives = match (is_short, is_open) {
            (true, Some(false)) => self.short_lives.saturating_add(1),
            (true, Some(true)) => self.short_lives,
            _ => 0,
        };
        let port = is_open.map(|is_open| Port { is_open, since: now, has_changed: before.is_some() });
        *self = Self { port, short_lives, ..Self::default() };
    }

    /// Whether the listener of a passing check has gone, or any listener keeps coming and going.
    pub fn has_suspicion(&self, is_failing: bool, now: Instant) -> bool {
        (self.has_lost_listener() && !is_failing) || self.is_looping(now)
    }

    /// When to make an attempt besides the regular ones.
    pub fn extra_attempt(&self, situation: Situation, now: Instant) -> Option<Instant> {
        let port = self.port?;
        if !situation.is_failing {
            let is_due = situation.is_strict && self.has_lost_listener() && self.last_attempt.is_none();
            return is_due.then_some(now);
        }
        if !port.is_open {
            return None;
        }
        if self.is_looping(now) {
            return Some(port.since + STABLE_TIME);
        }

        let Some(last) = self.last_attempt else { return Some(now) };
        let pause = match self.since_success {
            0 => START_PAUSE,
            1 => CONFIRMATION_PAUSE,
            _ => return None,
        };
        Some(last + pause).filter(|time| *time <= port.since + START_TIME)
    }

    /// Weighs the outcome of a regular or an extra attempt. `situation` is from before the check records it.
    pub fn judge(&mut self, outcome: Outcome, situation: Situation, now: Instant) -> Judged {
        self.last_attempt = Some(now);
        let has_failed = outcome.status == CheckStatus::Failing;
        let decides_alone =
            situation.is_strict && !situation.is_failing && has_failed && self.has_lost_listener();

        if situation.is_strict && self.is_looping(now) && (situation.is_failing || decides_alone) {
            return Judged { outcome: Outcome::new(CheckStatus::Failing, CRASH_LOOP), decides_alone };
        }
        if !has_failed || self.since_success > 0 {
            self.since_success = self.since_success.saturating_add(1);
        }
        Judged { outcome, decides_alone }
    }

    /// Whether the port has closed, and no attempt has succeeded since. A success would show that something
    /// answers there without a listener.
    fn has_lost_listener(&self) -> bool {
        self.since_success == 0 && self.port.is_some_and(|port| !port.is_open && port.has_changed)
    }

    fn is_looping(&self, now: Instant) -> bool {
        self.short_lives >= SHORT_LIVES_MIN && self.port.is_some_and(|port| !port.has_settled(now))
    }
}

impl Port {
    fn has_settled(self, now: Instant) -> bool {
        now.since(self.since) >= if self.is_open { STABLE_TIME } else { LOOP_PAUSE_MAX }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::Check;
    use crate::check::state::State;
    use crate::testing::formats::config;

    const STEP: Duration = Duration::from_millis(50);

    /// A check with the default settings, and an application that answers at once.
    struct Bench {
        check: Check,
        state: State,
        watch: PortWatch,
        is_strict: bool,
        now: Instant,
        due: Instant,
        attempts: usize,
        changes: usize,
    }

    #[derive(Clone, Copy, PartialEq)]
    enum Application {
        Down,
        Starting,
        Ready,
        /// It answers without a listener on this machine.
        Forwarded,
        /// It listens where the watch can't see it, and fails.
        Remote,
    }
    use Application::*;

    impl Bench {
        fn new(is_strict: bool, application: Application) -> Self {
            let check =
                config(&json!({"checks": [{"every": "5s", "falls": 3, "rises": 2}]})).checks.remove(0);
            let (state, watch, now) = (State::without_result(true), PortWatch::default(), Instant::ZERO);
            let mut bench = Self { check, state, watch, is_strict, now, due: now, attempts: 0, changes: 0 };
            bench.run(application, 61.0);
            (bench.attempts, bench.changes) = (0, 0);
            bench
        }

        /// Returns after how many seconds the check has first changed its status.
        fn run(&mut self, application: Application, seconds: f64) -> Option<f64> {
            let (start, mut first_change) = (self.now, None);
            while self.now.since(start).as_secs_f64() < seconds {
                let is_open = (application != Remote).then_some(matches!(application, Starting | Ready));
                self.watch.observe(is_open, self.now);

                let situation = Situation { is_failing: self.state.is_failing(), is_strict: self.is_strict };
                let extra = self.watch.extra_attempt(situation, self.now);
                if extra.into_iter().chain([self.due]).any(|time| time <= self.now) {
                    let result =
                        if matches!(application, Ready | Forwarded) { Ok(()) } else { Err("refused".into()) };
                    let Judged { outcome, decides_alone } =
                        self.watch.judge(result.into(), situation, self.now);
                    if decides_alone {
                        self.state.forget_results();
                    }
                    self.state.record_outcome(&self.check, &outcome);
                    (self.due, self.attempts) = (self.now + self.check.every, self.attempts + 1);
                }

                if self.state.is_failing() != situation.is_failing {
                    first_change.get_or_insert_with(|| self.now.since(start).as_secs_f64());
                    self.changes += 1;
                }
                self.now += STEP;
            }
            first_change
        }
    }

    #[test]
    fn crash_counts_at_once_and_the_instance_returns_when_it_is_ready() {
        let mut bench = Bench::new(true, Ready);
        for seconds_to_start in [0.0, 2.2, 20.2] {
            assert_eq!(bench.run(Down, 2.0), Some(0.0));
            assert_eq!(bench.run(Starting, seconds_to_start), None);
            assert!(bench.run(Ready, 6.0).is_some_and(|seconds| seconds <= 0.6), "{seconds_to_start}");
        }
    }

    #[test]
    fn application_that_starts_after_its_agent_is_in_rotation_when_it_is_ready() {
        for before in [Down, Starting] {
            let mut bench = Bench::new(false, Remote);
            bench.run(before, 1.2);
            assert!(bench.run(Ready, 6.0).is_some_and(|seconds| seconds <= 0.6));
        }
    }

    #[test]
    fn own_falls_or_a_last_instance_rides_out_a_restart() {
        let mut bench = Bench::new(false, Ready);
        assert_eq!([bench.run(Down, 2.0), bench.run(Starting, 6.0), bench.run(Ready, 2.0)], [None; 3]);
        assert_eq!(bench.attempts, 2);

        assert!(bench.run(Down, 20.0).is_some_and(|seconds| seconds >= 10.0));
    }

    #[test]
    fn check_keeps_its_interval_while_the_port_does_not_change() {
        for application in [Ready, Down, Starting, Forwarded, Remote] {
            let mut bench = Bench::new(true, application);
            bench.run(application, 100.0);
            assert_eq!((bench.attempts, bench.changes), (20, 0));
        }
    }

    #[test]
    fn failure_is_no_proof_while_something_listens_or_has_answered_without_a_listener() {
        assert!(Bench::new(true, Ready).run(Starting, 20.0).is_some_and(|seconds| seconds >= 10.0));
        assert!(Bench::new(true, Forwarded).run(Down, 20.0).is_some_and(|seconds| seconds >= 10.0));

        let mut bench = Bench::new(true, Ready);
        assert_eq!((bench.run(Forwarded, 1.0), bench.attempts), (None, 1));
        assert!(bench.run(Down, 20.0).is_some_and(|seconds| seconds >= 10.0));
    }

    #[test]
    fn crash_loop_stays_out_and_is_named_until_the_application_has_stayed_up() {
        for (up, down) in [(0.3, 0.3), (1.0, 0.3), (4.5, 0.5), (2.0, 20.0)] {
            let mut bench = Bench::new(true, Ready);
            for _ in 0..50 {
                bench.run(Down, down);
                bench.run(Ready, up);
            }
            assert_eq!(
                (bench.changes, bench.state.outcome().output.as_str()),
                (5, CRASH_LOOP),
                "{up} {down}"
            );

            let rest = STABLE_TIME.as_secs_f64() - up;
            assert!(bench.run(Ready, 10.0).is_some_and(|seconds| (rest..rest + 0.3).contains(&seconds)));
            bench.run(Down, 1.0);
            assert!(bench.run(Ready, 1.0).is_some());
        }
    }

    #[test]
    fn application_that_has_stopped_looping_is_just_down() {
        let mut bench = Bench::new(true, Ready);
        for application in [Down, Ready, Down, Ready] {
            bench.run(application, 1.0);
        }
        bench.run(Down, 70.0);

        assert_eq!(bench.state.outcome().output, "refused");
        assert!(bench.run(Ready, 1.0).is_some());
    }

    #[test]
    fn higher_rises_keeps_its_interval() {
        let mut bench = Bench::new(true, Down);
        bench.check.rises = 4;
        assert!(bench.run(Ready, 20.0).is_some_and(|seconds| seconds >= 10.0));
    }
}
