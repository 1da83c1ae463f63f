//! The replicated state on disk: an append-only file in the node's data directory. The state machine decides what
//! is written, and when.
//!
//! The writer is a task that passes each write to [`Runtime::unblock`]. So an idle node has no thread for it, and
//! tokio's paused clock stands still while the disk works.
//!
#![cfg_attr(doc, doc = include_str!("README.md"))]

mod contents;
mod directory;
mod dropped;
mod error;
mod file;
mod format;
mod lock;
mod logging;
mod owner;
mod problems;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Weak};

use serfdom_proto::serf::state::Stored;
use serfdom_proto::wire::encrypt::Key;
use tokio::sync::mpsc;

#[cfg(feature = "config")]
pub(crate) use self::directory::create as create_directory;
#[cfg(feature = "services")]
pub(crate) use self::directory::last_owner;
pub(crate) use self::directory::{DataDir, Options, is_copy, read};
#[cfg(feature = "services")]
pub use self::directory::{is_relocated, was_encrypted};
pub use self::error::DataDirError;
pub(crate) use self::file::OnDamage;
pub(crate) use self::owner::Claimant;
#[cfg(feature = "services")]
pub use self::owner::LastOwner;
pub(crate) use self::problems::Problems;
use crate::mutex::Mutex;
use crate::runtime::{Runtime, unblock};
use crate::store::failure::LastFailure;
use crate::store::flush::Flush;
use crate::store::keyring::KeyObserver;
use crate::store::state::logging::{FailureLog, describe};

/// Opens a data directory, and returns it with its content.
pub(crate) async fn open(
    path: &Path,
    options: Options,
    runtime: &dyn Runtime,
) -> Result<(DataDir, Stored), DataDirError> {
    let owned_path = path.to_owned();
    let opened = unblock(runtime, move || {
        let directory = DataDir::open(&owned_path, options)?;
        let stored = directory.to_stored();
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
    directory: Weak<Mutex<DataDir>>,
    flush: Flush,
}

impl StateWriter {
    pub(crate) fn start(directory: DataDir, runtime: &Arc<dyn Runtime>) -> Self {
        let (writes, queue) = mpsc::unbounded_channel();
        let (flush, guard) = Flush::new("state file");

        let failure = directory.failure();
        let directory = Arc::new(Mutex::new(directory));
        let writer = Self { writes, directory: Arc::downgrade(&directory), flush };

        let task_runtime = runtime.clone();
        runtime.spawn(Box::pin(async move {
            write_additions(directory, queue, failure, &*task_runtime).await;
            drop(guard);
        }));

        writer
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

    /// Records changed keys in the directory. Otherwise a rotation would look like a move to another cluster.
    pub(crate) fn key_observer(&self) -> KeyObserver {
        let directory = self.directory.clone();
        Arc::new(move |keys: &[Key]| {
            if let Some(directory) = directory.upgrade() {
                directory.lock().set_keys(keys);
            }
        })
    }

    pub(crate) fn flush(&self) -> Flush {
        self.flush.clone()
    }
}

async fn write_additions(
    directory: Arc<Mutex<DataDir>>,
    mut queue: mpsc::UnboundedReceiver<PendingWrite>,
    failure: LastFailure,
    runtime: &dyn Runtime,
) {
    let path = directory.lock().state_path();
    let mut failures = FailureLog::default();
    let started_at = runtime.now();

    // The first addition repeats this, and reports a failure.
    let _ = change(&directory, runtime, DataDir::claim).await;

    while let Some(PendingWrite { addition, on_written }) = queue.recv().await {
        let add = |directory: &mut DataDir| directory.add(addition).map(|()| directory.is_rewrite_due());
        let result = change(&directory, runtime, add).await;
        let is_rewrite_due = matches!(result, Ok(true));

        let result = result.map(drop).map_err(|error| describe("write", &path, &error));
        failures.record(&path, &result, runtime.now());
        failure.set(result.clone().err());
        on_written(result);

        if is_rewrite_due && let Err(error) = change(&directory, runtime, DataDir::rewrite).await {
            let failure = describe("rewrite", &path, &error);
            log::warn!(target: "serf", "{failure}. Nothing is lost, but the file will keep growing until then");
        }
    }

    let uptime = runtime.now().saturating_duration_since(started_at);
    let close = move |directory: &mut DataDir| {
        directory.close(uptime);
        Ok(())
    };
    let _ = change(&directory, runtime, close).await;
}

/// Changes the directory without blocking the node.
async fn change<T: Send + 'static>(
    directory: &Arc<Mutex<DataDir>>,
    runtime: &dyn Runtime,
    work: impl FnOnce(&mut DataDir) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let directory = directory.clone();
    let result = unblock(runtime, move || work(&mut directory.lock())).await;
    result.unwrap_or_else(|| Err(ErrorKind::Interrupted.into()))
}
