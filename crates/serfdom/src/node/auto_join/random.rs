//! Random numbers that spread the joins of many nodes over time.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Returns a random number from 0 (included) to 1 (excluded).
pub(super) fn random() -> f64 {
    f64::from(RandomState::new().hash_one(0) as u32) / (f64::from(u32::MAX) + 1.0)
}

/// Shortens a pause at random by up to a half, so that separated nodes do not all retry at the same time.
pub(super) fn with_jitter(pause: Duration) -> Duration {
    Duration::from_millis((pause.as_millis() as f64 * (1.0 - 0.5 * random())) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_shortened_by_up_to_a_half() {
        for _ in 0..100 {
            let pause = with_jitter(Duration::from_secs(10));
            assert!((5_000..=10_000).contains(&pause.as_millis()), "{pause:?}");
        }
    }
}
