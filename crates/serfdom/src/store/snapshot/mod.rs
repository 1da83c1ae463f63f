//! The snapshot file on disk. It is read before the node is created, and written by a separate thread, so
//! that a slow disk does not delay the node. `serfdom_proto::serf::snapshot` decides what is written, and
//! when.
//!
//! The writer is a thread instead of a task, so that it can write the last records after the runtime has
//! ended.

mod file;
mod logging;
mod slot;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::mpsc;
use std::{io, thread};

use serfdom_proto::serf::snapshot::{Snapshot, Write};
use tokio::sync::oneshot;

use crate::store::failure::LastFailure;
use crate::store::flush::Flush;
use crate::store::snapshot::file::StepError;
use crate::store::snapshot::logging::FailureLog;
use crate::store::snapshot::slot::Slot;

/// The snapshot file cannot be opened or read. It was not changed.
#[derive(Debug, thiserror::Error)]
#[error("failed to {step} snapshot: {step} {}", .path.display())]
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
    failure: LastFailure,
}

impl SnapshotWriter {
    /// Starts the thread, which opens and reads the file. Logs problems with its content.
    /// With `survives_bad_disk`, a file that cannot be opened or read is no error.
    pub(crate) async fn open(
        path: PathBuf,
        rejoin_after_leave: bool,
        survives_bad_disk: bool,
    ) -> Result<(Self, Snapshot), SnapshotError> {
        let (writes, queue) = mpsc::channel();
        let (opening, opened) = oneshot::channel();
        let (flush, guard) = Flush::new("snapshot");

        let failure = LastFailure::default();
        let slot = Slot::new(path.clone(), rejoin_after_leave, survives_bad_disk, failure.clone());
        let spawned = thread::Builder::new().name("serf-snapshot".to_owned()).spawn(move || {
            run_thread(slot, opening, queue);
            drop(guard);
        });
        if let Err(error) = spawned {
            return Err(SnapshotError { path, step: "open", error });
        }

        match opened.await {
            Ok(Ok(snapshot)) => Ok((Self { writes, flush, failure }, snapshot)),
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

    pub(crate) fn failure(&self) -> LastFailure {
        self.failure.clone()
    }

    pub(crate) fn flush(&self) -> Flush {
        self.flush.clone()
    }
}

/// Opens the file and sends its content to `opening`. Then writes until the [`SnapshotWriter`] is dropped.
fn run_thread(
    mut slot: Slot,
    opening: oneshot::Sender<Result<Snapshot, StepError>>,
    queue: mpsc::Receiver<PendingWrite>,
) {
    let opened = slot.open();
    let has_failed = opened.is_err();
    // If the start was cancelled, the queue is closed too.
    let _ = opening.send(opened);
    if has_failed {
        return;
    }

    let mut log = FailureLog::default();
    for PendingWrite { write, on_written } in queue {
        let result = slot.write(&write);
        log.record(slot.path(), &result);
        on_written(result.map_err(|failure| failure.error));
    }
}
