//! The snapshot file on disk. It is read before the node is created, and written by a separate thread, so
//! that a slow disk does not delay the node. `serfdom_proto::serf::snapshot` decides what is written, and when.
//!
//! The writer uses a thread instead of a task, so that it can write the last records after the runtime has ended.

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
use self::writer::{Failed, Writer};
use crate::{NodeService, RequestSender, error_text};

/// Failures of one kind are logged at most once in this time. It is shorter than the pause between recovery attempts.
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

/// Sends writes to the thread, each with the node that receives its result. The thread ends after this is dropped and
/// all writes are done. It needs no limit: the state machine has at most one pending write, and one more at the end.
pub(crate) type SnapshotWriter = mpsc::Sender<(Write, RequestSender<NodeService>)>;

/// Starts the writer thread, which opens and reads the file. Logs problems with its content.
pub(crate) async fn open(
    path: PathBuf,
    rejoin_after_leave: bool,
) -> Result<(SnapshotWriter, watch::Receiver<&'static str>, Snapshot), SnapshotError> {
    let (writes, queue) = mpsc::channel();
    let (opening, opened) = oneshot::channel();
    let (ending, ended) = watch::channel("snapshot");
    let file = path.clone();
    let work = move || {
        // Dropped last, which closes the returned channel.
        let _ending = ending;
        match Writer::open(FileSystem, &file, rejoin_after_leave) {
            Ok((writer, snapshot)) => {
                log_content(&file, &writer, &snapshot);
                if opening.send(Ok(snapshot)).is_ok() {
                    run_writer(writer, queue);
                }
            }
            Err(failed) => drop(opening.send(Err(failed))),
        }
    };
    let result = match thread::Builder::new().name("serf-snapshot".to_owned()).spawn(work) {
        Ok(_) => opened.await.unwrap_or_else(|_| Err(("read", io::ErrorKind::Interrupted.into()))),
        Err(error) => Err(("open", error)),
    };
    let snapshot = result.map_err(|(step, error)| SnapshotError { path, step, error })?;
    Ok((writes, ended, snapshot))
}

/// Writes until all senders are dropped.
fn run_writer(mut writer: Writer<FileSystem>, queue: mpsc::Receiver<(Write, RequestSender<NodeService>)>) {
    let mut log = FailureLog::default();
    for (write, node) in queue {
        let result = writer.write(&write);
        if log.admit(&result, Instant::now()) {
            log_result(&writer.path, &result);
        }
        // After the node has shut down, the file is written nevertheless.
        let _ = node.send_command(Command::SnapshotWritten { done: result.is_ok() });
    }
}

/// Limits the log. After a failure the state machine tries several ways to recover at once. On a full disk, all fail.
#[derive(Default)]
struct FailureLog {
    /// The last logged failure.
    last: Option<(io::ErrorKind, Instant)>,
    /// No write has succeeded since the last logged failure.
    is_failing: bool,
}

impl FailureLog {
    /// Admits the first failure of a kind in a [`FAILURE_WINDOW`], and the first success after it.
    fn admit(&mut self, result: &Result<(), Failed>, now: Instant) -> bool {
        let Err((_, error)) = result else { return std::mem::take(&mut self.is_failing) };
        let kind = error.kind();
        if self.last.is_some_and(|(last, at)| last == kind && now.duration_since(at) < FAILURE_WINDOW) {
            return false;
        }
        self.last = Some((kind, now));
        self.is_failing = true;
        true
    }
}

fn log_content(path: &Path, writer: &Writer<FileSystem>, snapshot: &Snapshot) {
    let path = path.display();
    if writer.is_recovered {
        log::info!(target: "serf", "snapshot {path} is missing, restored it from {path}.compact");
    }
    if writer.is_shared {
        log::error!(target: "serf", "another process also writes snapshot {path}: give each node its own file");
    }
    for skipped in &snapshot.skipped {
        log::warn!(target: "serf", "{skipped} ({path}:{})", skipped.line);
    }
    if let more @ 1.. = snapshot.skipped_lines - snapshot.skipped.len() as u64 {
        log::warn!(target: "serf", "skipped {more} more lines of snapshot {path}");
    }
    if snapshot.skipped_lines > 0 {
        log::warn!(target: "serf", "an editor may have changed snapshot {path}: its lines must end in LF, without spaces");
    }
    if let torn @ 1.. = snapshot.torn {
        log::warn!(target: "serf", "ignored the incomplete last line of snapshot {path} ({torn} bytes)");
    }
}

/// Logs a failed write, or the first success after one.
fn log_result(path: &Path, result: &Result<(), Failed>) {
    let path = path.display();
    let Err((step, error)) = result else {
        return log::info!(target: "serf", "snapshot {path} is writable again");
    };
    let remedy = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free space on its disk",
        io::ErrorKind::PermissionDenied => "allow this process to write to the file and its directory",
        io::ErrorKind::ReadOnlyFilesystem => "mount its file system read-write",
        io::ErrorKind::NotFound => "create its directory",
        _ => "check its disk",
    };
    let failure = format!("failed to {step} snapshot {path}: {}", error_text::errno(error));
    log::error!(target: "serf", "{failure}; {remedy}. The node retries; data is lost only if it stops first");
}
