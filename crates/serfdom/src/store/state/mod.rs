//! The replicated state on disk: an append-only file in the node's data directory. The state machine decides what
//! is written, and when.
//!
//! The writer is a task that passes each write to [`Runtime::unblock`]. So an idle node has no thread for it, and
//! tokio's paused clock stands still while the disk works.
//!
#![cfg_attr(doc, doc = include_str!("README.md"))]

mod contents;
mod directory;
mod error;
mod file;
mod format;
mod logging;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use serfdom_proto::serf::state::Stored;
use tokio::sync::mpsc;

pub(crate) use self::directory::DataDir;
pub use self::error::DataDirError;
use crate::mutex::Mutex;
use crate::runtime::{Runtime, unblock};
use crate::store::disk::FileSystem;
use crate::store::flush::Flush;
use crate::store::state::file::StateFile;
use crate::store::state::logging::{FailureLog, describe};

/// Opens a data directory, and returns it with its content.
pub(crate) async fn open(path: &Path, runtime: &dyn Runtime) -> Result<(DataDir, Stored), DataDirError> {
    let owned_path = path.to_owned();
    let opened = unblock(runtime, move || {
        let directory = DataDir::open(&owned_path)?;
        let stored = directory.state.to_stored();
        Ok((directory, stored))
    });
    opened.await.unwrap_or_else(|| Err(DataDirError::at(path)(ErrorKind::Interrupted.into())))
}

/// An addition that waits for the disk.
struct PendingWrite {
    addition: Stored,
    on_written: Box<dyn FnOnce(Result<(), String>) + Send>,
}

/// Passes additions to the task that owns the data directory. After this is dropped, the task writes the waiting
/// addition, and releases the directory.
pub(crate) struct StateWriter {
    /// It needs no limit: the state machine has at most one pending write.
    writes: mpsc::UnboundedSender<PendingWrite>,
    flush: Flush,
}

impl StateWriter {
    pub(crate) fn start(directory: DataDir, runtime: &Arc<dyn Runtime>) -> Self {
        let (writes, queue) = mpsc::unbounded_channel();
        let (flush, guard) = Flush::new("state file");

        let task_runtime = runtime.clone();
        runtime.spawn(Box::pin(async move {
            write_additions(directory, queue, &*task_runtime).await;
            drop(guard);
        }));

        Self { writes, flush }
    }

    /// Queues an addition. Calls `on_written` when it is on the disk, or with the reason why it is not.
    pub(crate) fn write(
        &self,
        addition: Stored,
        on_written: impl FnOnce(Result<(), String>) + Send + 'static,
    ) {
        // This fails only after the runtime has ended, and with it the node.
        let _ = self.writes.send(PendingWrite { addition, on_written: Box::new(on_written) });
    }

    pub(crate) fn flush(&self) -> Flush {
        self.flush.clone()
    }
}

async fn write_additions(
    directory: DataDir,
    mut queue: mpsc::UnboundedReceiver<PendingWrite>,
    runtime: &dyn Runtime,
) {
    let path = directory.state.path().to_owned();
    let directory = Arc::new(Mutex::new(directory));
    let mut failures = FailureLog::default();

    while let Some(PendingWrite { addition, on_written }) = queue.recv().await {
        let result = change(&directory, runtime, |file| file.add(addition)).await;
        let result = result.map_err(|error| describe("write", &path, &error));
        failures.record(&path, &result, runtime.now());
        on_written(result);

        let is_rewrite_due = directory.lock().state.is_rewrite_due();
        if is_rewrite_due && let Err(error) = change(&directory, runtime, StateFile::rewrite).await {
            let failure = describe("rewrite", &path, &error);
            log::warn!(target: "serf", "{failure}. The file keeps its content, and grows until then");
        }
    }
}

/// Changes the state file without blocking the node.
async fn change(
    directory: &Arc<Mutex<DataDir>>,
    runtime: &dyn Runtime,
    work: impl FnOnce(&mut StateFile<FileSystem>) -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let directory = directory.clone();
    let result = unblock(runtime, move || work(&mut directory.lock().state)).await;
    result.unwrap_or_else(|| Err(ErrorKind::Interrupted.into()))
}
