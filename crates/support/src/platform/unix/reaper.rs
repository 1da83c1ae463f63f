//! Reaps orphaned processes where the agent is process 1, as in a container without an init program.
//!
//! When a process ends, its children become children of process 1. Each of them stays a zombie after its end
//! until process 1 waits for it. A restarted agent likewise has the children of the agent before it.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use rustix::process::{Pid, WaitOptions, waitpid};
use tokio::signal::unix::{SignalKind, signal};

/// Process ids of shell commands whose exit status has yet to be read.
static RESERVED: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

fn reserved() -> MutexGuard<'static, BTreeSet<u32>> {
    RESERVED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps the exit status of a shell command for the task that runs it. Drop this after reading it.
pub struct Reservation(Option<u32>);

impl Reservation {
    /// Reserves the exit status of a process. Call it before the task that spawned the process yields: the
    /// reaper runs on the same thread.
    pub fn of(process: Option<u32>) -> Self {
        if let Some(id) = process {
            reserved().insert(id);
        }
        Self(process)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(id) = self.0 {
            reserved().remove(&id);
        }
    }
}

/// Starts to reap orphans if this process is process 1.
pub fn start() -> io::Result<()> {
    if std::process::id() != 1 {
        return Ok(());
    }

    let mut child_ended = signal(SignalKind::child())?;
    tokio::spawn(async move {
        // Another program may have run as process 1 before, and left children.
        loop {
            reap_orphans();
            child_ended.recv().await;
        }
    });
    Ok(())
}

/// Reaps the children that this process has had since before its `exec`. Call it before it starts any.
pub fn reap_inherited() -> io::Result<()> {
    let is_running_child = |process: &Pid| matches!(waitpid(Some(*process), WaitOptions::NOHANG), Ok(None));
    let mut child_ended = signal(SignalKind::child())?;
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut running: Vec<Pid> = entries
        .filter_map(|entry| Pid::from_raw(process_id(&entry)?.cast_signed()))
        .filter(is_running_child)
        .collect();

    tokio::spawn(async move {
        while !running.is_empty() && child_ended.recv().await.is_some() {
            running.retain(is_running_child);
        }
    });
    Ok(())
}

fn reap_orphans() {
    // `waitid` without a process id does not serve here: it repeats a reserved zombie, and hides all others.
    let Ok(entries) = fs::read_dir("/proc") else { return };

    for entry in entries.flatten() {
        let Some(id) = process_id(&entry) else { continue };
        if reserved().contains(&id) {
            continue;
        }

        if let Some(process) = Pid::from_raw(id.cast_signed()) {
            // This affects only a child that has ended.
            let _ = waitpid(Some(process), WaitOptions::NOHANG);
        }
    }
}

/// The process that an entry of `/proc` describes.
fn process_id(entry: &fs::DirEntry) -> Option<u32> {
    entry.file_name().to_str()?.parse().ok()
}
