//! The snapshot file of a node, and how much of it survives a power loss.

use std::time::Duration;

use serfdom_proto::serf::snapshot::{Replay, Snapshot, Write};
use serfdom_proto::swim::{Instant, Rng};

/// Time that a write to the snapshot file takes.
pub(crate) const WRITE_TIME: Duration = Duration::from_millis(2);
/// Interval at which the operating system writes unsynced data to disk.
const WRITE_OUT: Duration = Duration::from_secs(30);

/// A disk with one snapshot file. The default is an empty file.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    content: Vec<u8>,
    /// Length of the part of `content` that survives a power loss.
    synced: usize,
    /// When the operating system last wrote all data to disk.
    written_out: Instant,
    pending: Option<Write>,
}

impl Disk {
    pub(crate) fn start_write(&mut self, now: Instant, write: Write) {
        self.write_out(now);

        if let Write::Append { lines, .. } = &write {
            // Appended data survives a crash of the process, because the operating system has it at once.
            self.content.extend_from_slice(lines);
        }
        self.pending = Some(write);
    }

    /// Returns false if no write is in progress.
    pub(crate) fn finish_write(&mut self) -> bool {
        let Some(write) = self.pending.take() else { return false };

        match write {
            Write::Replace { content } => {
                self.content = content.to_vec();
                self.synced = self.content.len();
            }
            Write::Append { sync: true, .. } => self.synced = self.content.len(),
            Write::Append { sync: false, .. } => {}
        }
        true
    }

    fn write_out(&mut self, now: Instant) {
        if now.since(self.written_out) >= WRITE_OUT {
            self.synced = self.content.len();
            self.written_out = now;
        }
    }

    /// Simulates a power loss: cuts the unsynced data off at a random position.
    pub(crate) fn lose_unsynced(&mut self, now: Instant, rng: &mut Rng) {
        self.write_out(now);

        let unsynced = self.content.len().saturating_sub(self.synced);
        let surviving = rng.below(unsynced + 1);
        self.content.truncate(self.synced + surviving);
    }

    /// Reads the snapshot file. An incomplete last line is cut off.
    pub(crate) fn read(&mut self, rejoin_after_leave: bool) -> Snapshot {
        let mut replay = Replay::new(rejoin_after_leave);
        replay.feed(&self.content);
        let snapshot = replay.finish();

        self.content.truncate(usize::try_from(snapshot.whole).unwrap_or(usize::MAX));
        self.synced = self.synced.min(self.content.len());
        self.pending = None;
        snapshot
    }
}
