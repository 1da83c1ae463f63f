//! Lets the shutdown of a node wait until the writer of a file has ended.

use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::watch;

use crate::runtime::{Runtime, timeout};

/// How long a shutdown waits for each file.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Held by a writer, which drops it when all writes are done.
pub(super) struct FlushGuard {
    _sender: watch::Sender<()>,
}

/// Waits for the end of a writer. It does not keep the writer running.
#[derive(Clone)]
pub(crate) struct Flush {
    /// What the file contains, for the log.
    name: &'static str,
    ended: watch::Receiver<()>,
}

impl Flush {
    pub(super) fn new(name: &'static str) -> (Self, FlushGuard) {
        let (sender, ended) = watch::channel(());
        (Self { name, ended }, FlushGuard { _sender: sender })
    }

    /// Waits until the writer has ended. Logs an error and returns after [`FLUSH_TIMEOUT`].
    pub(crate) async fn wait(&self, runtime: &dyn Runtime) {
        // A writer may be a thread, which takes real time. Tokio's paused clock does not advance during blocking work.
        let (_waiting, has_returned) = mpsc::channel::<()>();
        runtime.unblock(Box::new(move || _ = has_returned.recv_timeout(FLUSH_TIMEOUT)));

        // No value is ever sent, so `changed` returns when the guard is dropped.
        let mut ended = self.ended.clone();
        if timeout(runtime, FLUSH_TIMEOUT, ended.changed()).await.is_none() {
            log::error!(target: "serf", "timed out writing the {}: its last changes may be missing", self.name);
        }
    }
}
