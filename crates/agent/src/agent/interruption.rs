//! Lets an agent without seeds find its cluster again after a signal has made it leave.
//!
//! The leave is in the snapshot like any other, and an empty file in the data directory says that a signal has caused it.
//! The next start takes the leave back, unless the agent has seeds by then, which may be those of another cluster.

use std::path::PathBuf;
use std::{fs, io};

use serfdom_config::Config;
use serfdom_support::files;

const MARKER_FILE: &str = "interrupted";
const LEAVE_LINE: &[u8] = b"\nleave\n";

fn marker(config: &Config) -> Option<PathBuf> {
    Some(config.node.data_dir.as_ref()?.join(MARKER_FILE))
}

/// Call it before the leave.
pub(crate) fn record(config: &Config) {
    if let Some(marker) = marker(config).filter(|_| config.rejoins_after_signal)
        && let Err(error) = serfdom::files::replace(&marker, b"")
    {
        log::warn!(target: "agent", "the next start will not rejoin the cluster: cannot write {}: {error}", marker.display());
    }
}

/// Call it before the node opens its snapshot.
pub(super) fn resume(config: &Config) {
    let Some(marker) = marker(config).filter(|marker| marker.exists()) else { return };
    if let Err(error) = take_leave_back(config).and_then(|()| fs::remove_file(marker)) {
        log::warn!(target: "agent", "cannot take back the leave in the snapshot, so run `serf join` to rejoin: {error}");
    }
}

fn take_leave_back(config: &Config) -> io::Result<()> {
    let Some(path) = config.node.snapshot_path.as_ref().filter(|_| config.rejoins_after_signal) else {
        return Ok(());
    };
    let Some(content) = without_final_leave(&files::read_own(path).map_err(io::Error::other)?) else {
        return Ok(());
    };

    log::info!(target: "agent", "rejoining the members in the snapshot, because a signal has stopped the last agent");
    serfdom::files::replace(path, &content)
}

/// `None` if a member was recorded after the last leave, which then belongs to an earlier run.
fn without_final_leave(snapshot: &[u8]) -> Option<Vec<u8>> {
    let start = snapshot.windows(LEAVE_LINE.len()).rposition(|bytes| bytes == LEAVE_LINE)?;
    let (before, after) = (&snapshot[..=start], &snapshot[start + LEAVE_LINE.len()..]);

    let is_final = !after.split(|byte| *byte == b'\n').any(|line| line.starts_with(b"alive: "));
    is_final.then(|| [before, after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_leave_of_the_last_run_is_taken_back() {
        let earlier = "alive: a 10.0.0.1:7946\nleave\nalive: b 10.0.0.2:7946\n";
        assert_eq!(without_final_leave(earlier.as_bytes()), None);

        let undone = without_final_leave(format!("{earlier}leave\nclock: 7\n").as_bytes());
        assert_eq!(undone, Some(format!("{earlier}clock: 7\n").into_bytes()));
    }
}
