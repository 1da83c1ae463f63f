//! The limit for high incarnations, which HashiCorp's Serf lacks.

use crate::swim::quota::Quota;
use crate::swim::time::Instant;

/// Incarnations up to this value are accepted as claimed. Members exceed it only through false claims.
pub(crate) const INCARNATION_TRUSTED: u32 = 1 << 31;

/// Above [`INCARNATION_TRUSTED`], one claim raises an incarnation by at most this much. Otherwise one message
/// could use up the incarnations that a member needs to refute false claims and to announce new tags.
const INCARNATION_STEP: u32 = 16;

/// Number of claims per second that may raise an incarnation above [`INCARNATION_TRUSTED`]. With this limit
/// and [`INCARNATION_STEP`], a flood of false claims needs more than a year to reach the last incarnation.
const INCARNATION_RAISES: u32 = 4;

/// Limits how fast claims raise incarnations above [`INCARNATION_TRUSTED`].
#[derive(Debug)]
pub(super) struct IncarnationLimit {
    raises: Quota,
}

impl IncarnationLimit {
    pub(super) fn new() -> Self {
        Self { raises: Quota::new(INCARNATION_RAISES) }
    }

    /// Returns the incarnation to use for a claim, or `None` to ignore the claim. `known` is 0 for a new
    /// node.
    pub(super) fn admit(&mut self, now: Instant, claimed: u32, known: u32) -> Option<u32> {
        let free = known.max(INCARNATION_TRUSTED);
        if claimed <= free {
            return Some(claimed);
        }
        if !self.raises.take(now) {
            return None;
        }
        Some(claimed.min(free.saturating_add(INCARNATION_STEP)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn high_incarnation_rises_in_a_few_small_steps_per_second() {
        let mut limit = IncarnationLimit::new();
        let mut known = 1;
        while let Some(raised) = limit.admit(Instant::ZERO, u32::MAX, known) {
            known = raised;
        }

        assert_eq!(known, INCARNATION_TRUSTED + INCARNATION_RAISES * INCARNATION_STEP);
        assert_eq!(limit.admit(Instant::ZERO, 9, 1), Some(9), "low incarnations need no quota");
    }
}
