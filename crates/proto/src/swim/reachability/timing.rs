//! What inquiries and observations share: their shortest wait, and the test for a missed deadline.

use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::detector::ping::first_wait;
use crate::swim::env::Env;
use crate::swim::time::Instant;

/// Timers and schedulers are not more precise than this.
const STEP_MIN: Duration = Duration::from_millis(10);

/// The shortest time between two pings.
pub(super) fn step(config: &Config) -> Duration {
    first_wait(config).max(STEP_MIN)
}

/// Whether this node has missed a deadline by more than a step and its slack. Then it may also have missed answers.
pub(super) fn is_late(env: &Env, due: Instant) -> bool {
    env.now().since(due) > env.wait(step(env.config()))
}
