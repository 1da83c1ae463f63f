//! Reaps orphaned processes where the agent is process 1, as in a container without an init program.
//!
//! When a process ends, its children become children of process 1. Each of them stays a zombie after its end
//! until process 1 waits for it.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, WaitOptions, waitpid};
use tokio::signal::unix::{SignalKind, signal};

/// Process ids of shell commands whose exit status has yet to be read.
static RESERVED: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

fn reserved() -> MutexGuard<'static, BTreeSet<u32>> {
    RESERVED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps the exit status of a shell command for the task that runs it. Drop this after reading it.
#[derive(Debug)]
pub(crate) struct Reservation(Option<u32>);

impl Reservation {
    /// Reserves the exit status of a process. Call it before the task that spawned the process yields: the
    /// reaper runs on the same thread.
    pub(crate) fn of(process: Option<u32>) -> Self {
        reserved().extend(process);
        Self(process)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(process) = self.0 {
            reserved().remove(&process);
        }
    }
}

/// Starts to reap orphans if this process is process 1.
pub(crate) fn start() -> io::Result<()> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let mut child_ended = signal(SignalKind::child())?;
    tokio::spawn(async move {
        // Another program may have run as process 1 before, and left children.
        loop {
            for orphan in zombies().filter(|zombie| !reserved().contains(zombie)) {
                let orphan = i32::try_from(orphan).ok().and_then(Pid::from_raw);
                // An error means that the orphan has already been reaped.
                let _ = orphan.map(|orphan| waitpid(Some(orphan), WaitOptions::NOHANG));
            }
            child_ended.recv().await;
        }
    });
    Ok(())
}

/// The children of this process that have ended and were not waited for.
///
/// `waitid` without a process id does not serve here: it repeats a reserved zombie, and hides all others.
fn zombies() -> impl Iterator<Item = u32> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.filter_map(|process| {
        let id = process.file_name().to_str()?.parse().ok()?;
        let stat = fs::read(process.path().join("stat")).ok()?;
        is_zombie_of(std::process::id(), &stat).then_some(id)
    })
}

/// Reads `/proc/PID/stat`: `PID (NAME) STATE PARENT ...`. The name may contain blanks and parentheses.
fn is_zombie_of(parent: u32, stat: &[u8]) -> bool {
    let stat = String::from_utf8_lossy(stat);
    let mut fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
    fields.next() == Some("Z") && fields.next().and_then(|id| id.parse().ok()) == Some(parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zombie_is_recognised_by_state_and_parent() {
        assert!(is_zombie_of(1, b"72 (sleep) Z 1 72 1 0 -1"));
        assert!(is_zombie_of(1, b"72 (a) S 7 (b) Z 1 72 1"));
        assert!(!is_zombie_of(1, b"72 (sleep) S 1 72 1 0 -1"));
        assert!(!is_zombie_of(1, b"72 (sleep) Z 12 72 1 0 -1"));
        assert!(!is_zombie_of(1, b""));
    }
}
