//! The only timer of the event loop.

use std::sync::Arc;
use std::task::{Context, Poll};

use serfdom_proto::swim::Instant;

use crate::clock::Clock;
use crate::net::Boxed;
use crate::runtime::Runtime;

/// A timer that fires once, at a time of the machines' clock.
pub(super) struct Alarm {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    /// None if the alarm is off, or has fired.
    timer: Option<Timer>,
}

struct Timer {
    at: Instant,
    sleep: Boxed<()>,
}

impl Alarm {
    pub(super) fn new(runtime: Arc<dyn Runtime>) -> Self {
        // Tokio panics if its timers are disabled. The caller of the start must see that, not the driver's
        // task at its first deadline.
        drop(runtime.sleep_until(runtime.now()));
        Self { clock: Clock::new(&runtime), runtime, timer: None }
    }

    /// Replaces the time of the alarm. None turns it off.
    pub(super) fn set(&mut self, at: Option<Instant>) {
        let current = self.timer.as_ref().map(|timer| timer.at);
        if at != current {
            self.timer = at.and_then(|at| self.start_timer(at));
        }
    }

    /// None for a time beyond the range of the clock, which is never reached.
    fn start_timer(&self, at: Instant) -> Option<Timer> {
        let sleep = self.runtime.sleep_until(self.clock.system_time(at)?);
        Some(Timer { at, sleep })
    }

    /// Waits until the alarm fires, and turns it off.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(timer) = &mut self.timer else { return Poll::Pending };

        // Runtimes round timers up to milliseconds, so check the clock too.
        if timer.at <= self.clock.now() || timer.sleep.as_mut().poll(cx).is_ready() {
            self.timer = None;
            return Poll::Ready(());
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;
    use std::time::Duration;

    use super::*;
    use crate::runtime;

    #[tokio::test]
    async fn alarm_fires_once_for_its_latest_time() {
        let mut alarm = Alarm::new(runtime::current().unwrap());
        let cx = &mut Context::from_waker(Waker::noop());

        alarm.set(Some(alarm.clock.now() + Duration::from_secs(3600)));
        assert!(alarm.poll(cx).is_pending());

        alarm.set(Some(alarm.clock.now()));
        assert!(alarm.poll(cx).is_ready());
        assert!(alarm.poll(cx).is_pending());

        alarm.set(Some(alarm.clock.now()));
        alarm.set(None);
        assert!(alarm.poll(cx).is_pending());
    }

    #[test]
    #[should_panic(expected = "timers are disabled")]
    fn runtime_without_timers_fails_at_the_start() {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let _ = tokio.block_on(crate::Serf::start(crate::Config {
            bind: ([127, 0, 0, 1], 0).into(),
            ..crate::Config::local("a")
        }));
    }
}
