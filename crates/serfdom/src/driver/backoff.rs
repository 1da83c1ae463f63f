//! The pauses after a failed receive or accept.

use std::time::Duration;

/// The pause after the first failure.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// Limit for the pause, which doubles with each further failure.
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) struct Backoff {
    pause: Duration,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Self { pause: PAUSE_MIN }
    }

    /// Records a failure, and returns the pause before the next attempt.
    pub(super) fn next_pause(&mut self) -> Duration {
        let pause = self.pause;
        self.pause = (pause * 2).min(PAUSE_MAX);
        pause
    }

    /// Records a success.
    pub(super) fn reset(&mut self) {
        self.pause = PAUSE_MIN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_its_limit_until_a_success() {
        let mut backoff = Backoff::new();
        let pauses = [(); 10].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 640, 1000, 1000]);

        backoff.reset();
        assert_eq!(backoff.next_pause(), PAUSE_MIN);
    }
}
