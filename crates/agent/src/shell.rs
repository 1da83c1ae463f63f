//! Runs commands of the operator with the shell: event handlers, checks, and the commands of templates.

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use crate::platform::process::{OwnedPipe, ProcessTree, SHELL, shell, signal_description};
use crate::platform::reaper::Reservation;
use crate::text::{os_error, printable};

/// Maximum number of bytes of output in an error message.
const REPORTED_MAX: usize = 1024;
/// How long output is read after the shell has failed. A background process may keep the output open.
const OUTPUT_GRACE: Duration = Duration::from_millis(100);

/// Starts a script. Returns its process, and one pipe with standard output and standard error in their order.
pub(crate) fn spawn(script: &str, configure: impl FnOnce(&mut Command)) -> io::Result<(Child, ChildStdout)> {
    let (output, printed) = io::pipe()?;
    let output = ChildStdout::from_std(OwnedPipe::from(output).into())?;
    let mut command = shell(script);
    // The output of a script can reach the log and other members.
    command.env_remove("SERF_ENCRYPT_KEY");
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
        ProcessTree::prepare(command.envs(file.map(|file| ("SERF_FILE", file))).stdin(Stdio::null()));
    });
    let (child, mut output) =
        started.map_err(|error| format!("cannot start {SHELL}: {}", os_error(&error)))?;
    let _reservation = Reservation::of(child.id());
    let (mut group, mut tail) =
        (KillOnDrop { tree: ProcessTree::of(&child), leader: child }, OutputTail::default());
    let status = tokio::select! {
        status = group.leader.wait() => status.map_err(|error| os_error(&error).to_string())?,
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

/// The processes of a script. Dropping this kills them, unless the leader's exit status has been read.
struct KillOnDrop {
    tree: ProcessTree,
    leader: Child,
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if self.leader.id().is_some() {
            self.tree.kill();
        }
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
    pub(crate) async fn read(&mut self, output: &mut ChildStdout, kept: usize) {
        let mut buffer = vec![0; 4096];
        while let Ok(len @ 1..) = output.read(&mut buffer).await {
            self.total += len as u64;
            self.bytes.extend(&buffer[..len]);
            self.bytes.drain(..self.bytes.len().saturating_sub(kept));
        }
    }
}

/// Describes how a failed script ended, in the words of Go's `os` package.
pub(crate) fn exit_description(status: ExitStatus) -> String {
    signal_description(status).unwrap_or_else(|| format!("exit status {}", status.code().unwrap_or_default()))
}
