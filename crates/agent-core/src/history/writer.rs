//! The task that writes new entries to the file. The node never waits for the disk.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use serfdom_support::files::FileError;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::History;
use super::file::HistoryFile;

/// The pause after a write. The entries of this time share the next write, and a crash loses them.
const WRITE_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Longest wait for the last write, so that a hung disk does not hold up a stop or a restart.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) struct Writer {
    file: HistoryFile,
    /// Whether [`History::persist`] has begun. Until then, the directory may belong to another agent.
    is_enabled: bool,
}

impl Writer {
    pub(super) fn new(file: HistoryFile) -> Self {
        Self { file, is_enabled: false }
    }

    /// Returns whether the file has all entries.
    fn write(&mut self, history: &History) -> bool {
        let result = self.write_entries(history);
        if let Err(error) = &result
            && history.write_failure().is_none()
        {
            log::warn!(target: "agent", "the history is only in memory until a write succeeds: {error}");
        }

        history.state().write_failure = result.as_ref().err().map(FileError::to_string);
        result.is_ok()
    }

    fn write_entries(&mut self, history: &History) -> Result<(), FileError> {
        let takes_lines = self.file.takes_lines();

        let mut state = history.state();
        let entries = state.queues.mark_written(|entry| !takes_lines || !entry.is_written);
        let (dropped, origin) = (state.queues.dropped(), state.queues.origin);
        drop(state);

        if takes_lines { self.file.append(&entries) } else { self.file.rewrite(&entries, dropped, origin) }
    }
}

impl History {
    /// The error of the last write.
    pub(crate) fn write_failure(&self) -> Option<String> {
        self.state().write_failure.clone()
    }

    /// Writes the entries to the data directory until all other clones are dropped. Returns at once without a
    /// directory. The node must have its lock.
    pub async fn persist(self) {
        let Some(writer) = &self.0.writer else { return };
        writer.lock().unwrap_or_else(PoisonError::into_inner).is_enabled = true;

        let mut changes = self.state().changes.subscribe();
        let shared = Arc::downgrade(&self.0);
        drop(self);

        while let Some(history) = shared.upgrade().map(Self) {
            if history.write().await {
                sleep(WRITE_PAUSE).await;
                if changes.changed().await.is_err() {
                    return;
                }
            } else {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Writes the latest entries before the process ends. Does nothing unless [`Self::persist`] has begun.
    pub async fn flush(&self) {
        if self.0.writer.is_some() && timeout(FLUSH_WAIT_MAX, self.clone().write()).await.is_err() {
            log::warn!(target: "agent", "the latest history entries have still not been saved after \
                {FLUSH_WAIT_MAX:?}");
        }
    }

    /// Returns whether the file has all entries.
    async fn write(self) -> bool {
        let write = move || {
            let Some(writer) = &self.0.writer else { return false };
            let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
            writer.is_enabled && writer.write(&self)
        };
        spawn_blocking(write).await.unwrap_or(false)
    }
}
