//! Waits with a deadline.

use std::time::{Duration, Instant};

/// Maximum time to wait for a condition. It is long because test machines may be heavily loaded.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(90);

/// Polls until `probe` returns a value. Panics after [`WAIT_MAX`].
pub(crate) fn until<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + WAIT_MAX;
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(Instant::now() < end, "not within {WAIT_MAX:?}: {what}");
        std::thread::sleep(Duration::from_millis(30)); // between polls
    }
}
