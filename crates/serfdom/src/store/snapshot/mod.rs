//! The snapshot file on disk. It is read before the node is created, and written by a separate thread, so
//! that a slow disk does not delay the node. `serfdom_proto::serf::snapshot` decides what is written, and
//! when.
//!
//! The writer is a thread instead of a task, so that it can write the last records after the runtime has
//! ended.

mod file;
mod logging;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::{io, thread};

use serfdom_proto::serf::snapshot::{Replay, Snapshot, Write};
use tokio::sync::oneshot;

use crate::error_text;
use crate::store::disk::FileSystem;
use crate::store::flush::Flush;
use crate::store::snapshot::file::{SnapshotFile, StepError};
use crate::store::snapshot::logging::{FailureLog, log_content};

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

/// A write that waits for the disk.
struct PendingWrite {
    write: Write,
    on_written: Box<dyn FnOnce(io::Result<()>) + Send>,
}

/// Passes writes to the thread that owns the file. The thread ends after this is dropped and all writes are
/// done.
pub(crate) struct SnapshotWriter {
    /// It needs no limit: the state machine has at most one pending write, and one more at the end.
    writes: mpsc::Sender<PendingWrite>,
    flush: Flush,
}

impl SnapshotWriter {
    /// Starts the thread, which opens the file and feeds it to `replay`. Logs problems with its content.
    pub(crate) async fn open(path: PathBuf, replay: Replay) -> Result<(Self, Snapshot), SnapshotError> {
        let (writes, queue) = mpsc::channel();
        let (opening, opened) = oneshot::channel();
        let (flush, guard) = Flush::new("snapshot");

        let thread_path = path.clone();
        let spawned = thread::Builder::new().name("serf-snapshot".to_owned()).spawn(move || {
            run_thread(&thread_path, replay, opening, queue);
            drop(guard);
        });
        if let Err(error) = spawned {
            return Err(SnapshotError { path, step: "open", error });
        }

        match opened.await {
            Ok(Ok(snapshot)) => Ok((Self { writes, flush }, snapshot)),
            Ok(Err(StepError { step, error })) => Err(SnapshotError { path, step, error }),
            // The thread has panicked.
            Err(_) => Err(SnapshotError { path, step: "read", error: io::ErrorKind::Interrupted.into() }),
        }
    }

    /// Queues a write. The thread logs a failure, and calls `on_written` with the result.
    pub(crate) fn write(&self, write: Write, on_written: impl FnOnce(io::Result<()>) + Send + 'static) {
        // Cannot fail, because the thread outlives this sender.
        let _ = self.writes.send(PendingWrite { write, on_written: Box::new(on_written) });
    }

    pub(crate) fn flush(&self) -> Flush {
        self.flush.clone()
    }
}

/// Opens the file and sends its content to `opening`. Then writes until the [`SnapshotWriter`] is dropped.
fn run_thread(
    path: &Path,
    replay: Replay,
    opening: oneshot::Sender<Result<Snapshot, StepError>>,
    queue: mpsc::Receiver<PendingWrite>,
) {
    let (mut file, snapshot) = match SnapshotFile::open(FileSystem, path, replay) {
        Ok(opened) => opened,
        Err(error) => {
            let _ = opening.send(Err(error));
            return;
        }
    };
    log_content(path, &file, &snapshot);
    // If the start was cancelled, the queue is closed too.
    let _ = opening.send(Ok(snapshot));

    let mut log = FailureLog::default();
    for PendingWrite { write, on_written } in queue {
        let result = file.write(&write);
        log.record(file.path(), &result);
        on_written(result.map_err(|failure| failure.error));
    }
}
