//! Lamport clocks.
//!
//! A node cannot verify the times of peers. A clock that followed every time could be moved to the last one, where it
//! stops. So a clock follows any time up to [`TRUSTED_MAX`], and beyond it only in steps of at most [`STEP`].
//!
//! No message is rejected for its time. The detection of repeated messages does not depend on clocks.

/// A clock follows any time up to this one, as in other implementations.
pub(crate) const TRUSTED_MAX: u64 = 1 << 63;
/// Longest step beyond [`TRUSTED_MAX`] for the time of a message. The range has room for 2⁴⁷ such steps.
const STEP: u64 = 1 << 16;
/// Like [`STEP`], for a snapshot file and for a push/pull that this node began. A joining node must catch up.
const CATCH_UP: u64 = 1 << 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LamportClock(u64);

impl LamportClock {
    /// The clock of a new node. Its first message has the time 1.
    pub(crate) const START: Self = Self(1);

    /// The current time. The next message to be sent has this time.
    pub(crate) const fn time(self) -> u64 {
        self.0
    }

    /// Advances the clock by one, and returns the time before.
    pub(crate) fn tick(&mut self) -> u64 {
        let next = self.0.saturating_add(1);
        core::mem::replace(&mut self.0, next)
    }

    /// Advances the clock beyond the time of a received message, unless that time is too far ahead.
    pub(crate) fn witness(&mut self, used: u64) {
        if used >= self.0 && used <= self.limit(STEP) {
            self.0 = used.saturating_add(1);
        }
    }

    /// Advances to a peer's clock, whose time no message has used yet. Only `catch_up` can pass [`TRUSTED_MAX`].
    pub(crate) fn witness_clock(&mut self, shown: u64, catch_up: bool) {
        let limit = if catch_up { self.limit(CATCH_UP) } else { TRUSTED_MAX };
        self.0 = self.0.max(shown.min(limit));
    }

    /// Advances the clock beyond the latest time in a snapshot file.
    pub(crate) fn restore(&mut self, recorded: u64) {
        self.witness_clock(recorded.saturating_add(1), true);
    }

    fn limit(self, step: u64) -> u64 {
        self.0.max(TRUSTED_MAX).saturating_add(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_is_later_than_each_witnessed_time() {
        let mut clock = LamportClock::default();
        assert_eq!(clock.time(), 0);
        assert_eq!(clock.tick(), 0);
        assert_eq!(clock.time(), 1);
        for (used, time) in [(41, 42), (41, 42), (30, 42), (42, 43), (TRUSTED_MAX, TRUSTED_MAX + 1)] {
            clock.witness(used);
            assert_eq!(clock.time(), time);
        }
    }

    #[test]
    fn clock_does_not_follow_a_time_far_beyond_the_open_range() {
        for far in [u64::MAX, u64::MAX - 1, TRUSTED_MAX + STEP + 1] {
            let mut clock = LamportClock(7);
            clock.witness(far);
            assert_eq!(clock.time(), 7, "{far}");
        }
        let mut clock = LamportClock(7);
        clock.witness(TRUSTED_MAX + STEP);
        assert_eq!(clock.time(), TRUSTED_MAX + STEP + 1);
        clock.witness(TRUSTED_MAX + 2 * STEP + 1);
        assert_eq!(clock.time(), TRUSTED_MAX + 2 * STEP + 2);
    }

    #[test]
    fn clock_of_a_peer_is_followed_beyond_the_open_range_only_to_catch_up() {
        for (shown, catch_up, want) in [
            (9, false, 9),
            (3, true, 7),
            (u64::MAX, false, TRUSTED_MAX),
            (TRUSTED_MAX + 5, true, TRUSTED_MAX + 5),
            (u64::MAX, true, TRUSTED_MAX + CATCH_UP),
        ] {
            let mut clock = LamportClock(7);
            clock.witness_clock(shown, catch_up);
            assert_eq!(clock.time(), want, "{shown}");
        }
    }
}
