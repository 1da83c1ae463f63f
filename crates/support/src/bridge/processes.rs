//! Follows and ends all that a script starts.
//!
//! The bridge adopts each process whose parent has exited. So its descendants are exactly the script's processes, even
//! those that have left their group, their session or their environment behind.

use std::collections::BTreeSet;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, wait};
use tokio::time::{sleep, timeout};

use crate::platform::process::descendants;
use crate::shell::{CommandError, ERROR_GRACE, TERMINATION_GRACE};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of programs that the output names.
const NAMES_MAX: usize = 10;

pub(super) struct Processes {
    script: Pid,
    status: Option<ExitStatus>,
    /// Whether a process that has moved to a unit of its own may stay.
    spares_other_units: bool,
}

pub(super) struct Outcome {
    pub(super) result: Result<(), CommandError>,
    /// The names of the programs that had to be ended after the script's exit.
    pub(super) leftovers: BTreeSet<String>,
}

impl Processes {
    pub(super) fn start(mut command: Command) -> io::Result<Self> {
        set_child_subreaper(Some(getpid()))?;
        // In a group of its own, a script's `kill 0` misses the bridge.
        let script = Pid::from_child(&command.process_group(0).spawn()?);
        Ok(Self { script, status: None, spares_other_units: false })
    }

    /// Returns when the script has exited or has been stopped, and its other processes are gone too.
    pub(super) async fn supervise(&mut self, stop: impl Future<Output = ()>) -> Outcome {
        let status = tokio::select! {
            status = self.exit_status() => status,
            () = stop => {
                self.end().await;
                return Outcome { result: Err(CommandError::Stopped), leftovers: BTreeSet::new() };
            }
        };

        self.spares_other_units = true;
        // A `tee` needs a moment to end by itself.
        let _ = timeout(ERROR_GRACE, self.wait_for_all(None)).await;
        let leftovers = self.running().into_iter().filter_map(name_of).take(NAMES_MAX).collect();
        self.end().await;

        let result = if status.success() { Ok(()) } else { Err(CommandError::Exit(status)) };
        Outcome { result, leftovers }
    }

    async fn exit_status(&mut self) -> ExitStatus {
        loop {
            self.reap();
            if let Some(status) = self.status {
                return status;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn end(&mut self) {
        for process in self.running() {
            let _ = kill_process(process, Signal::TERM);
        }
        if timeout(TERMINATION_GRACE, self.wait_for_all(None)).await.is_err() {
            // This has no limit, because the next run must not start beside a process that hangs on a disk.
            self.wait_for_all(Some(Signal::KILL)).await;
        }
    }

    /// The signal is repeated, for the processes that are started meanwhile.
    async fn wait_for_all(&mut self, signal: Option<Signal>) {
        loop {
            let running = self.running();
            if running.is_empty() {
                return;
            }
            if let Some(signal) = signal {
                running.into_iter().for_each(|process| _ = kill_process(process, signal));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn running(&mut self) -> Vec<Pid> {
        self.reap();
        let mut running = descendants();
        running.retain(|process| !(self.spares_other_units && has_own_unit(*process)));
        if self.status.is_none() && !running.contains(&self.script) {
            running.push(self.script);
        }
        running
    }

    /// Adopted processes are reaped too, because a script may wait for one of them to disappear.
    fn reap(&mut self) {
        while let Ok(Some((process, status))) = wait(WaitOptions::NOHANG) {
            if process == self.script && self.status.is_none() {
                self.status = Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
    }
}

/// Podman puts a container into a unit of its own, and so does `systemd-run --scope`. The login session that `su` opens
/// doesn't count, because nobody has chosen it.
fn has_own_unit(process: Pid) -> bool {
    let groups = |process: Pid| fs::read_to_string(format!("/proc/{}/cgroup", process.as_raw_pid())).ok();
    groups(process).zip(groups(getpid())).is_some_and(|(its, own)| its != own && !its.contains("/session-"))
}

fn name_of(process: Pid) -> Option<String> {
    let name = fs::read(format!("/proc/{}/comm", process.as_raw_pid())).ok()?;
    Some(String::from_utf8_lossy(name.trim_ascii_end()).into_owned())
}
