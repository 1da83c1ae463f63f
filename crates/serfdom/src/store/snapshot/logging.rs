//! The log lines about a snapshot file: problems with its content, and failed writes.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use serfdom_proto::serf::snapshot::Snapshot;

use crate::error_text;
use crate::store::disk::{FileSystem, remedy};
use crate::store::snapshot::file::{SnapshotFile, StepError};

/// Failures of one kind are logged at most once in this time. It is shorter than the pause between recovery
/// attempts.
const FAILURE_WINDOW: Duration = Duration::from_secs(20);

/// Logs the problems that were found when the file at the configured `path` was opened.
pub(super) fn log_content(path: &Path, file: &SnapshotFile<FileSystem>, snapshot: &Snapshot) {
    let path = path.display();
    if file.is_recovered() {
        log::info!(target: "serf", "snapshot {path} is missing, restored it from {path}.compact");
    }
    if file.is_shared() {
        log::error!(target: "serf", "another process also writes snapshot {path}: give each node its own file");
    }

    for skipped in &snapshot.skipped {
        log::warn!(target: "serf", "{skipped} ({path}:{})", skipped.line);
    }
    let more = snapshot.skipped_lines - snapshot.skipped.len() as u64;
    if more > 0 {
        log::warn!(target: "serf", "skipped {more} more lines of snapshot {path}");
    }
    if snapshot.skipped_lines > 0 {
        let remedy = "its lines must end in LF, without spaces";
        log::warn!(target: "serf", "an editor may have changed snapshot {path}: {remedy}");
    }

    let torn = snapshot.torn;
    if torn > 0 {
        log::warn!(target: "serf", "ignored the incomplete last line of snapshot {path} ({torn} bytes)");
    }
}

/// Logs failed writes at a limited rate. After a failure the state machine tries several ways to recover at
/// once. On a full disk, all fail.
#[derive(Default)]
pub(super) struct FailureLog {
    last: Option<LoggedFailure>,
    /// No write has succeeded since the last logged failure.
    is_failing: bool,
}

struct LoggedFailure {
    kind: ErrorKind,
    at: Instant,
}

impl FailureLog {
    /// Logs a failed write, or the first success after one.
    pub(super) fn record(&mut self, path: &Path, result: &Result<(), StepError>) {
        if !self.admit(result, Instant::now()) {
            return;
        }

        match result {
            Ok(()) => log::info!(target: "serf", "snapshot {} is writable again", path.display()),
            Err(failure) => log_failure(path, failure),
        }
    }

    /// Admits the first failure of a kind in a [`FAILURE_WINDOW`], and the first success after it.
    fn admit(&mut self, result: &Result<(), StepError>, now: Instant) -> bool {
        let Err(failure) = result else { return std::mem::take(&mut self.is_failing) };

        let kind = failure.error.kind();
        if let Some(last) = &self.last
            && last.kind == kind
            && now.duration_since(last.at) < FAILURE_WINDOW
        {
            return false;
        }

        self.last = Some(LoggedFailure { kind, at: now });
        self.is_failing = true;
        true
    }
}

pub(super) fn log_failure(path: &Path, failure: &StepError) {
    let failure = describe(path, failure);
    log::error!(target: "serf", "{failure}. The node retries; data is lost only if it stops first");
}

/// What has failed, and what the operator can do.
pub(super) fn describe(path: &Path, StepError { step, error }: &StepError) -> String {
    format!("failed to {step} snapshot {}: {}; {}", path.display(), error_text::errno(error), remedy(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_failure_is_logged_once_in_a_window() {
        let failed = |step, kind: ErrorKind| Err(StepError { step, error: kind.into() });
        let full = |step| failed(step, ErrorKind::StorageFull);
        let start = Instant::now();
        let mut log = FailureLog::default();
        for (after, result, is_logged) in [
            (0, Ok(()), false),
            (0, full("write"), true),
            (0, full("create"), false),
            (0, failed("rename", ErrorKind::PermissionDenied), true),
            (30, full("write"), true),
            (31, full("create"), false),
            (32, Ok(()), true),
            (33, Ok(()), false),
        ] {
            assert_eq!(
                log.admit(&result, start + Duration::from_secs(after)),
                is_logged,
                "{after} s: {result:?}"
            );
        }
        assert_eq!(log.last.as_ref().map(|last| last.at), Some(start + Duration::from_secs(30)));
        assert!(log.admit(&full("write"), start + Duration::from_secs(30) + FAILURE_WINDOW));
    }
}
