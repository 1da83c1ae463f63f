//! The snapshot file on disk. It is read before the node is created, and written by a separate thread, so
//! that a slow disk does not delay the node. `serfdom_proto::serf::snapshot` decides what is written, and when.
//!
//! The writer uses a thread instead of a task, so that it can write the last records after the runtime has
//! ended.

mod disk;
#[cfg(test)]
mod tests;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{io, thread};

use serfdom_proto::serf::Command;
use serfdom_proto::serf::snapshot::{Snapshot, Write};
use tokio::sync::{oneshot, watch};

use self::disk::FileSystem;
use self::writer::{Failed, Found, Writer};
use crate::{Flushed, NodeService, RequestSender, error_text};

/// Failures of the same kind are logged at most once in this time. It is shorter than the pause between two
/// attempts to recover.
const FAILURE_WINDOW: Duration = Duration::from_secs(20);

/// The snapshot file cannot be opened or read. It was not changed.
#[derive(Debug, thiserror::Error)]
#[error("failed to {step} snapshot: {step} {}: {}", .path.display(), error_text::errno(.error))]
pub struct SnapshotError {
    /// The path of the file.
    pub path: PathBuf,
    step: &'static str,
    /// The error of the operating system.
    #[source]
    pub error: io::Error,
}

/// Starts the writer thread, which opens and reads the file. Logs problems with its content.
pub(crate) async fn open(
    path: PathBuf,
    rejoin_after_leave: bool,
) -> Result<(SnapshotWriter, Flushed, Snapshot), SnapshotError> {
    let (writes, writes_received) = mpsc::channel();
    let (opening, opened) = oneshot::channel();
    let (ending, ended) = watch::channel(());
    let file = path.clone();
    let work = move || {
        // Dropped last, which notifies [`Flushed`].
        let _ending = ending;
        match Writer::open(FileSystem, &file, rejoin_after_leave) {
            Ok((writer, found)) => {
                log_content(&file, &found, writer.is_shared);
                if opening.send(Ok(found.snapshot)).is_ok() {
                    run_writer(writer, &writes_received);
                }
            }
            Err(failed) => drop(opening.send(Err(failed))),
        }
    };
    let failed = |Failed { step, error }| SnapshotError { path, step, error };
    if let Err(error) = thread::Builder::new().name("serf-snapshot".to_owned()).spawn(work) {
        return Err(failed(Failed { step: "open", error }));
    }
    let interrupted = || Failed { step: "read", error: io::ErrorKind::Interrupted.into() };
    let snapshot = opened.await.unwrap_or_else(|_| Err(interrupted())).map_err(failed)?;
    Ok((SnapshotWriter(writes), Flushed { file: "snapshot", ended }, snapshot))
}

/// Writes until all senders are dropped.
fn run_writer(mut writer: Writer<FileSystem>, writes_received: &mpsc::Receiver<(Write, ResultReceiver)>) {
    let mut log = FailureLog::default();
    while let Ok((write, node)) = writes_received.recv() {
        let result = writer.write(&write);
        if log.admit(&result, Instant::now()) {
            log_result(&writer.path, &result);
        }
        // After the node has shut down, the file is written nevertheless.
        let _ = node.send_command(Command::SnapshotWritten { done: result.is_ok() });
    }
}

/// Decides which results are logged. After a failure the state machine tries several ways to recover at once,
/// and on a full disk all of them fail.
#[derive(Debug, Default)]
struct FailureLog {
    /// The last logged failure.
    last: Option<(io::ErrorKind, Instant)>,
    /// No write has succeeded since the last logged failure.
    is_failing: bool,
}

impl FailureLog {
    /// Admits the first failure of a kind in a [`FAILURE_WINDOW`], and the first success after it.
    fn admit(&mut self, result: &Result<(), Failed>, now: Instant) -> bool {
        let Err(failed) = result else { return std::mem::take(&mut self.is_failing) };
        let kind = failed.error.kind();
        if self.last.is_some_and(|(last, at)| last == kind && now.duration_since(at) < FAILURE_WINDOW) {
            return false;
        }
        self.last = Some((kind, now));
        self.is_failing = true;
        true
    }
}

fn log_content(path: &Path, found: &Found, is_shared: bool) {
    let Found { snapshot, is_recovered } = found;
    let path = path.display();
    if *is_recovered {
        log::info!(target: "serf", "snapshot {path} is missing, restored it from {path}.compact");
    }
    if is_shared {
        log::error!(target: "serf", "another process also writes snapshot {path}: give each node its own file");
    }
    for skipped in &snapshot.skipped {
        log::warn!(target: "serf", "{skipped} ({path}:{})", skipped.line);
    }
    let more = snapshot.skipped_lines - snapshot.skipped.len() as u64;
    if more > 0 {
        log::warn!(target: "serf", "skipped {more} more lines of snapshot {path}");
    }
    if let torn @ 1.. = snapshot.torn {
        log::warn!(target: "serf", "ignored the incomplete last line of snapshot {path} ({torn} bytes)");
    }
}

/// Sends writes to the writer thread. The thread ends after this is dropped and all writes are done.
#[derive(Debug)]
pub(crate) struct SnapshotWriter(
    // Needs no limit: the state machine has at most one pending write, and one more at the end.
    mpsc::Sender<(Write, ResultReceiver)>,
);

/// The node that receives the result of a write.
type ResultReceiver = RequestSender<NodeService>;

impl SnapshotWriter {
    /// Queues a write.
    pub(crate) fn write(&self, write: Write, node: &ResultReceiver) {
        // Cannot fail, because the thread outlives this sender.
        let _ = self.0.send((write, node.clone()));
    }
}

/// Logs a failed write, or the first success after one.
fn log_result(path: &Path, result: &Result<(), Failed>) {
    let path = path.display();
    match result {
        Ok(()) => log::info!(target: "serf", "snapshot {path} is writable again"),
        Err(Failed { step, error }) => log::error!(
            target: "serf",
            "failed to {step} snapshot {path}: {}; {}. The node retries; data is lost only if it stops first",
            error_text::errno(error),
            remedy(error)
        ),
    }
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free space on its disk",
        io::ErrorKind::PermissionDenied => "allow this process to write to the file and its directory",
        io::ErrorKind::ReadOnlyFilesystem => "mount its file system read-write",
        io::ErrorKind::NotFound => "create its directory",
        _ => "check its disk",
    }
}
