//! Waits with a deadline.

use std::io;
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

/// Repeats a read that a signal has interrupted. Linux restarts no read of a socket with a timeout, and agents in this
/// process handle the signals of their ended children.
pub(crate) fn uninterrupted<T>(mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match read() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
