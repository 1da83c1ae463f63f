//! How many joins a node passes on.
//!
//! Every node gossips every join, so the cost of a mass start would grow with the square of the cluster's size. One
//! push/pull carries all the joins for less, and the [repair of the list](super::list_repair) starts it.

use crate::swim::env::Env;
use crate::swim::time::Instant;

/// Most joins that a node passes on in a burst. That lets a tenth of an ordinary cluster join together.
const JOINS_MAX: u32 = 32;
/// Withheld joins count too, up to this total. In a mass start a node hears of joins only with each
/// push/pull, and would otherwise take the gap between two push/pulls for the end of the mass start.
const COUNTED_MAX: u32 = 2 * JOINS_MAX;

/// Counts the recent joins. One is forgotten in each gossip interval, and fewer under load.
#[derive(Debug, Default)]
pub(crate) struct JoinBudget {
    joins: u32,
    counted_at: Instant,
}

impl JoinBudget {
    pub(crate) fn record_join(&mut self, env: &Env) {
        let joins = self.recent_joins(env);
        if joins < self.joins || joins == 0 {
            self.counted_at = env.now();
        }
        self.joins = (joins + 1).min(COUNTED_MAX);
    }

    pub(crate) fn is_exceeded(&self, env: &Env) -> bool {
        self.joins > JOINS_MAX && self.recent_joins(env) > JOINS_MAX
    }

    fn recent_joins(&self, env: &Env) -> u32 {
        let interval = env.config().gossip_interval.saturating_add(env.rest());
        let forgotten = env.now().since(self.counted_at).as_nanos() / interval.as_nanos().max(1);
        self.joins.saturating_sub(u32::try_from(forgotten).unwrap_or(u32::MAX))
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::swim::fixtures::env;

    /// How many of 200 joins at this distance are passed on.
    fn passed_on(distance: Duration) -> usize {
        let (mut env, mut budget) = (env(), JoinBudget::default());
        let mut join = |_: &u32| {
            env.set_time(env.now() + distance);
            budget.record_join(&env);
            !budget.is_exceeded(&env)
        };
        (0..200).filter(&mut join).count()
    }

    #[test]
    fn steady_joins_are_all_passed_on_but_of_a_flood_only_the_first() {
        assert_eq!(passed_on(Duration::from_millis(200)), 200);
        assert_eq!(passed_on(Duration::from_millis(1)), 32);
    }
}
