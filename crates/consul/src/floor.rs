//! The number above which new indexes begin. It keeps them rising for clients that send no index: across a restart,
//! and after the agent has forgotten a result.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use serfdom::text::json::describe;
use serfdom_support::files;
use serfdom_support::logging::log_limiter::LogLimiter;
use serfdom_support::text::printable;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::revision::FINGERPRINTS;

const FILE_NAME: &str = "consul-index.json";
const FORMAT: u32 = 1;
/// The floor is at least the number of seconds since this Unix time, the start of 2026.
const EPOCH: u64 = 1_767_225_600;
/// Clients send the indexes 0 and 1 to get an answer at once, also from a machine whose clock is not set.
const FLOOR_MIN: u64 = 2 * FINGERPRINTS;
/// The highest floor leaves a quarter of all indexes. The clock reaches it in 2077.
const FLOOR_MAX: u64 = 3 << 29;
/// The file is this far ahead of the indexes, so that no request waits for the disk. It is written when half is used.
const RESERVE: u64 = 128 * FINGERPRINTS;

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    floor: u64,
}

#[derive(Default)]
pub(crate) struct IndexFloor {
    raised: AtomicU64,
    /// The floor of the next run.
    reserved: watch::Sender<u64>,
}

impl IndexFloor {
    /// Continues from the file in this directory, and starts the task that writes it.
    pub(crate) fn stored_in(data_dir: &Path) -> Self {
        let (floor, path) = (Self::default(), data_dir.join(FILE_NAME));
        match read(&path) {
            Ok(stored) => floor.raise(stored),
            Err(cause) if path.exists() => {
                log::warn!(target: "agent.http", "cannot use {}, so Consul's indexes start again: {}", path.display(), printable(&cause.to_string()));
            }
            Err(_) => {}
        }

        tokio::spawn(store(path, floor.reserved.subscribe()));
        floor
    }

    pub(crate) fn get(&self) -> u64 {
        let clock = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().saturating_sub(EPOCH);
        clock.max(self.raised.load(Relaxed)).clamp(FLOOR_MIN, FLOOR_MAX)
    }

    /// Makes new indexes exceed this one, unless too few would remain.
    pub(crate) fn raise(&self, index: u64) {
        if index <= FLOOR_MAX {
            self.raised.fetch_max(index, Relaxed);
        }
    }

    /// Makes the indexes of the next run exceed this one, unless too few would remain.
    pub(crate) fn reserve(&self, index: u64) {
        // The next run would ignore the file, also for all other results.
        if index + RESERVE > FLOOR_MAX {
            return;
        }

        self.reserved.send_if_modified(|reserved| {
            let is_short = *reserved < index + RESERVE / 2;
            if is_short {
                *reserved = index + RESERVE;
            }
            is_short
        });
    }
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    File(#[from] files::FileError),
    #[error("{0}")]
    Damaged(String),
    #[error("it has format {0}, and this program reads format {FORMAT}")]
    Format(u32),
}

fn read(path: &Path) -> Result<u64, ReadError> {
    let text = files::read_text(path)?.text;
    match serde_json::from_str(&text).map_err(|error| ReadError::Damaged(describe(&text, &error)))? {
        Stored { format: FORMAT, floor } => Ok(floor),
        Stored { format, .. } => Err(ReadError::Format(format)),
    }
}

/// Writes each new floor. Ends with the API.
async fn store(path: PathBuf, mut reserved: watch::Receiver<u64>) {
    let errors = LogLimiter::new("agent.http", log::Level::Warn);
    while reserved.changed().await.is_ok() {
        let stored = Stored { format: FORMAT, floor: *reserved.borrow_and_update() };
        let content = serde_json::to_vec(&stored).expect("it has only numbers");

        let target = path.clone();
        if let Ok(Err(error)) = spawn_blocking(move || serfdom::files::replace(&target, &content)).await {
            let path = path.display();
            errors
                .log(format_args!("cannot write {path}, so Consul's indexes may fall at a restart: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    fn floor_after(content: &str) -> u64 {
        let directory = Directory::new();
        directory.write(FILE_NAME, content);
        IndexFloor::stored_in(directory.path()).raised.into_inner()
    }

    #[tokio::test]
    async fn format_1_is_read() {
        let content = include_str!("../../../compatibility/formats/consul-index-1.json");
        assert_eq!(floor_after(content), 31_800_000);
    }

    #[test]
    fn one_high_index_leaves_the_floor_of_the_others() {
        let floor = IndexFloor::default();
        floor.reserve(31_000_000);
        floor.reserve(1_800_000_000);
        assert_eq!(*floor.reserved.borrow(), 31_000_000 + RESERVE);
    }

    #[tokio::test]
    async fn damaged_newer_or_exhausted_file_is_ignored() {
        for content in ["", "{", r#"{"format":2,"floor":9}"#, r#"{"format":1,"floor":2147483000}"#] {
            assert_eq!(floor_after(content), 0, "{content}");
        }
    }
}
