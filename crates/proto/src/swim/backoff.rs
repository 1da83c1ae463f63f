//! The pause before the next attempt, for everything that is repeated.

use core::time::Duration;

use crate::swim::rng::Rng;

/// A pause that doubles with each failure, up to a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Backoff {
    /// The pauses grow from `first` to `longest`. They stay at `first` if that is longer.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, failures: 0 }
    }

    /// The pauses grow from `first`, and double at most this often.
    pub(crate) const fn doubling(first: Duration, times: u32) -> Self {
        Self::new(first, first.saturating_mul(2_u32.saturating_pow(times)))
    }

    /// The pause after this many earlier ones, for owners that count the failures themselves.
    pub(crate) fn after(&self, failures: u32) -> Duration {
        let grown = self.first.saturating_mul(2_u32.saturating_pow(failures));
        grown.min(self.longest).max(self.first)
    }

    /// The number of pauses since the last success.
    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    /// Records a failure, and returns the pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.after(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Like [`Backoff::next_pause`], but randomly shortened by up to half. Nodes that fail together then do not
    /// retry in step.
    pub(crate) fn next_random_pause(&mut self, rng: &mut Rng) -> Duration {
        let half = self.next_pause() / 2;
        half + rng.duration(half)
    }

    /// Records a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn pause_doubles_up_to_its_limit_until_a_success() {
        let mut backoff = Backoff::new(5 * MS, 1000 * MS);
        let pauses = [(); 10].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 640, 1000, 1000]);

        backoff.reset();
        assert_eq!(backoff.next_pause(), 5 * MS);
    }

    #[test]
    fn first_pause_wins_over_a_shorter_limit_and_nothing_overflows() {
        assert_eq!(Backoff::new(9 * MS, MS).after(3), 9 * MS);
        assert_eq!(Backoff::doubling(MS, 3).after(u32::MAX), 8 * MS);
        assert_eq!(Backoff::doubling(Duration::MAX, 3).after(1), Duration::MAX);
    }

    #[test]
    fn random_pause_is_shortened_by_up_to_half() {
        let mut backoff = Backoff::new(10 * MS, 10 * MS);
        let mut rng = Rng::from_seed([1; 32]);

        let pauses = [(); 100].map(|()| backoff.next_random_pause(&mut rng));

        assert!(pauses.iter().all(|pause| (5 * MS..=10 * MS).contains(pause)), "{pauses:?}");
        assert!(pauses.iter().any(|pause| *pause != pauses[0]));
    }
}
