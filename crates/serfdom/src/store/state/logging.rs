//! The log lines about failed writes of the state file.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::error_text;
use crate::store::disk::remedy;

/// The least time between two logged failures. On a nearly full disk, small writes succeed between failed ones.
const PAUSE: Duration = Duration::from_secs(60);

/// What has failed, and what the operator can do.
pub(super) fn describe(step: &str, path: &Path, error: &io::Error) -> String {
    format!("failed to {step} {}: {}; {}", path.display(), error_text::errno(error), remedy(error))
}

/// Logs the first of a series of failed writes, and the end of the series.
#[derive(Default)]
pub(super) struct FailureLog {
    logged_at: Option<Instant>,
    /// No write has succeeded since the last logged failure.
    is_failing: bool,
}

impl FailureLog {
    pub(super) fn record(&mut self, path: &Path, result: &Result<(), String>, now: Instant) {
        if !self.admit(result.is_ok(), now) {
            return;
        }

        match result {
            Ok(()) => log::info!(target: "serf", "{} is writable again", path.display()),
            Err(failure) => {
                log::error!(target: "serf", "{failure}. Until then, the node rejects writes of state")
            }
        }
    }

    fn admit(&mut self, is_stored: bool, now: Instant) -> bool {
        if is_stored {
            return std::mem::take(&mut self.is_failing);
        }
        if self.is_failing || self.logged_at.is_some_and(|at| now < at + PAUSE) {
            return false;
        }

        self.logged_at = Some(now);
        self.is_failing = true;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_of_failures_is_logged_once() {
        let start = Instant::now();
        let mut failures = FailureLog::default();

        for (second, is_stored, is_logged) in [
            (0, true, false),
            (1, false, true),
            (2, false, false),
            (500, false, false),
            (501, true, true),
            (502, false, true),
            (503, true, true),
            (504, false, false),
            (505, true, false),
            (562, false, true),
        ] {
            assert_eq!(
                failures.admit(is_stored, start + Duration::from_secs(second)),
                is_logged,
                "{second} s"
            );
        }
    }
}
