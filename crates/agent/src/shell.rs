//! Runs commands of the operator with the shell: event handlers, checks, and the commands of templates.

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::reaper::Reservation;
use crate::text::{os_error, printable};
use crate::{open_files, systemd};

/// The shell that runs scripts.
const SHELL: [&str; 2] = ["/bin/sh", "-c"];
/// Sets the soft limit of open files to `$1`, and then runs the script in `$2` with the shell in `$0`.
const WITH_FILE_LIMIT: &str = r#"ulimit -S -n "$1" 2>/dev/null; exec "$0" -c "$2""#;
/// Maximum number of bytes of output in an error message.
const REPORTED_MAX: usize = 1024;
/// How long output is read after the shell has failed. A background process may keep the output open.
const OUTPUT_GRACE: Duration = Duration::from_millis(100);

/// Starts a script. Returns its process, and one pipe with standard output and standard error in their order.
pub(crate) fn spawn(
    script: &str,
    configure: impl FnOnce(&mut Command),
) -> io::Result<(Child, pipe::Receiver)> {
    let (output, printed) = io::pipe()?;
    let output = pipe::Receiver::from_owned_fd(output.into())?;
    let [shell, flag] = SHELL;
    let mut command = Command::new(shell);
    match open_files::inherited_limit() {
        None => command.args([flag, script]),
        Some(limit) => command.args([flag, WITH_FILE_LIMIT, shell, &limit.to_string(), script]),
    };
    for variable in systemd::VARIABLES {
        command.env_remove(variable);
    }
    configure(command.stdout(printed.try_clone()?).stderr(printed));
    // `command` holds the agent's copies of the write end. Drop them, or the output never ends.
    Ok((command.spawn()?, output))
}

/// Runs a script until its shell exits. `file` is the value of `SERF_FILE`. Processes that the script leaves in
/// the background continue. At the time limit, or if the future is dropped, all its processes are killed.
///
/// # Errors
/// One line for the operator: how the script ended, and the end of its output.
pub(crate) async fn run(script: &str, file: Option<&Path>, limit: Duration) -> Result<(), String> {
    let started = spawn(script, |command| {
        command.envs(file.map(|file| ("SERF_FILE", file))).stdin(Stdio::null()).process_group(0);
    });
    let (child, mut output) =
        started.map_err(|error| format!("cannot start {}: {}", SHELL[0], os_error(&error)))?;
    let _reservation = Reservation::of(child.id());
    let (mut group, mut tail) = (KillOnDrop(child), OutputTail::default());
    let status = tokio::select! {
        status = group.0.wait() => status.map_err(|error| os_error(&error).to_string())?,
        () = sleep(limit) => return Err(format!("timed out after {limit:?}")),
        (_, never) = async { tokio::join!(tail.read(&mut output, REPORTED_MAX), pending()) } => never,
    };
    if status.success() {
        // A daemon that the script has started would receive SIGPIPE from a closed pipe.
        tokio::spawn(async move { tail.read(&mut output, 0).await });
        return Ok(());
    }
    let _ = timeout(OUTPUT_GRACE, tail.read(&mut output, REPORTED_MAX)).await;
    let text = String::from_utf8_lossy(tail.bytes.make_contiguous());
    Err(match printable(&text.split_whitespace().collect::<Vec<_>>().join(" ")) {
        text if text.is_empty() => exit_description(status),
        text => format!("{}: {text}", exit_description(status)),
    })
}

/// The leader of a process group. Dropping it kills the group, unless the leader's exit status has been read.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        signal_group(self.0.id(), Signal::KILL);
    }
}

/// The end of the output of a script.
#[derive(Default)]
pub(crate) struct OutputTail {
    pub(crate) bytes: VecDeque<u8>,
    /// The size of the whole output.
    pub(crate) total: u64,
}

impl OutputTail {
    /// Reads until all processes have closed the output. Keeps the last `kept` bytes.
    pub(crate) async fn read(&mut self, output: &mut pipe::Receiver, kept: usize) {
        let mut buffer = vec![0; 4096];
        while let Ok(len @ 1..) = output.read(&mut buffer).await {
            self.total += len as u64;
            self.bytes.extend(&buffer[..len]);
            self.bytes.drain(..self.bytes.len().saturating_sub(kept));
        }
    }
}

/// Sends a signal to the process group that has this leader.
pub(crate) fn signal_group(leader: Option<u32>, signal: Signal) {
    let group = leader.and_then(|id| Pid::from_raw(id.try_into().ok()?));
    // The process group may have just ended.
    let _ = group.map(|group| kill_process_group(group, signal));
}

/// Describes how a failed script ended, in the words of Go's `os` package.
pub(crate) fn exit_description(status: ExitStatus) -> String {
    let Some(signal) = status.signal() else {
        return format!("exit status {}", status.code().unwrap_or_default());
    };
    let name = match signal {
        1 => "hangup",
        2 => "interrupt",
        3 => "quit",
        4 => "illegal instruction",
        6 => "aborted",
        8 => "floating point exception",
        9 => "killed",
        11 => "segmentation fault",
        13 => "broken pipe",
        14 => "alarm clock",
        15 => "terminated",
        other => return format!("signal: signal {other}"),
    };
    let core = if status.core_dumped() { " (core dumped)" } else { "" };
    format!("signal: {name}{core}")
}
