//! Runs commands of the operator with the shell: event handlers, checks, and the commands of templates and seeds.

use std::collections::VecDeque;
use std::future::pending;
use std::path::Path;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{io, thread};

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::platform::process::{
    OwnedPipe, ProcessTree, SHELL, direct, log_copier, shell, signal_description, with_arguments,
};
use crate::platform::reaper::Reservation;
use crate::text::{os_error, printable};

/// Maximum number of bytes of output in an error message.
const REPORTED_MAX: usize = 1024;
/// The longest time between SIGTERM and SIGKILL in [`run_logged`].
pub const TERMINATION_GRACE: Duration = Duration::from_secs(5);
/// How long output still counts as a script's own after its shell has ended. A `tee` may lag behind.
const OUTPUT_GRACE: Duration = Duration::from_millis(500);
/// The same after a failure, whose cause is usually in the last lines.
pub(crate) const ERROR_GRACE: Duration = Duration::from_secs(3);

/// The value of `SERFDOM_RPC_ADDR` for scripts. A program that embeds agents may have several, so it has none.
static RPC_ADDR: OnceLock<String> = OnceLock::new();

/// Passes the address of the process's agent to all later scripts. Only the first call has an effect.
///
/// `SERF_RPC_ADDR` stays as it is: with two agents on a machine, the scripts of one may rely on reaching the other.
pub fn export_rpc_addr(address: String) {
    let _ = RPC_ADDR.set(address);
}

/// Starts a script. Keep the reservation until the exit status has been read.
pub fn spawn(script: &str, setup: impl FnOnce(&mut Command)) -> io::Result<(Child, Output, Reservation)> {
    spawn_command(shell(script), setup)
}

fn spawn_command(
    mut command: Command,
    setup: impl FnOnce(&mut Command),
) -> io::Result<(Child, Output, Reservation)> {
    let (read_end, write_end) = io::pipe()?;
    let pipe = ChildStdout::from_std(OwnedPipe::from(read_end).into())?;

    set_environment(&mut command);
    command.stdout(write_end.try_clone()?).stderr(write_end);
    setup(&mut command);

    // `command` holds the agent's copies of the write end. Drop them, or the output never ends.
    let child = command.spawn()?;
    let reservation = Reservation::of(child.id());
    Ok((child, Output { pipe, tail: VecDeque::new(), total: 0 }, reservation))
}

fn set_environment(command: &mut Command) {
    // The output of a script can reach the log and other members.
    command.env_remove("SERF_ENCRYPT_KEY").env_remove("SERF_IDENTITY");
    if let Some(address) = RPC_ADDR.get() {
        command.env("SERFDOM_RPC_ADDR", address);
    }
}

/// Runs a script until its shell exits. `file` is the value of `SERF_FILE`. Processes that the script leaves in
/// the background continue. At the time limit, or if the future is dropped, all its processes are killed.
/// The error is one line for the operator: how the script ended, and the end of its output.
pub async fn run(script: &str, file: Option<&Path>, limit: Duration) -> Result<(), CommandError> {
    let mut command = shell(script);
    if let Some(file) = file {
        command.env("SERF_FILE", file);
    }
    run_command(command, SHELL, limit).await
}

/// Like [`run`], for a script that must never run twice at once, and that may hold locks. It also ends if this process is
/// killed. At the time limit, or when `stop` is ready, it gets SIGTERM and [`TERMINATION_GRACE`] to clean up.
///
/// `log` gets all its output. If a program that it leaves running has that output open, a detached process goes on
/// reading, because the program would die of a closed pipe when this process ends.
pub async fn run_logged(
    script: &str,
    variables: &[(&str, String)],
    log: &mut impl Log,
    limit: Duration,
    stop: impl Future<Output = ()>,
) -> Result<(), CommandError> {
    let tree = ProcessTree::default();
    let setup =
        |command: &mut Command| tree.prepare(command.envs(variables.iter().cloned()).stdin(Stdio::null()));
    let (leader, Output { mut pipe, .. }, _reservation) =
        spawn(script, setup).map_err(|source| CommandError::Start { name: SHELL.to_owned(), source })?;

    let (result, is_open) = {
        let mut copy = pin!(maybe_done(copy(&mut pipe, log)));
        let result = tokio::select! {
            result = supervise(KillOnDrop::new(tree, leader), limit, stop) => result,
            never = copy.as_mut().then(|()| pending()) => never,
        };
        let grace = if result.is_ok() { OUTPUT_GRACE } else { ERROR_GRACE };
        (result, timeout(grace, copy).await.is_err())
    };

    if is_open {
        let (path, size_max) = log.rest();
        let mut copier = log_copier(path, size_max);
        copier
            .stdin(TryInto::<Stdio>::try_into(pipe)?)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
    }
    result
}

/// Takes the output of [`run_logged`].
pub trait Log {
    fn write(&mut self, bytes: &[u8]) -> impl Future<Output = ()> + Send;

    /// The file for whatever is printed after the script has ended, and the size at which it is renamed.
    fn rest(&self) -> (&Path, u64);
}

async fn copy(pipe: &mut ChildStdout, log: &mut impl Log) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        log.write(&buffer[..length]).await;
    }
}

async fn supervise(
    mut group: KillOnDrop,
    limit: Duration,
    stop: impl Future<Output = ()>,
) -> Result<(), CommandError> {
    let _watcher = group.tree.start_watcher()?;
    let error = tokio::select! {
        status = group.leader.wait() => {
            let status = status?;
            return if status.success() { Ok(()) } else { Err(CommandError::Exit(status)) };
        }
        () = sleep(limit) => CommandError::Timeout(limit),
        () = stop => CommandError::Stopped,
    };
    let _ = spawn_blocking(move || group.terminate()).await;
    Err(error)
}

/// Like [`run`], for a program and its arguments. No shell interprets them.
pub async fn run_program(args: &[String], limit: Duration) -> Result<(), CommandError> {
    let name = args.first().map_or("", String::as_str);
    run_command(with_arguments(name, args.get(1..).unwrap_or_default()), &printable(name), limit).await
}

/// Runs a script, and returns its standard output of at most `size_max` bytes. At a limit, or if the future is dropped,
/// all its processes are killed. The error is one line for the operator, with the end of the standard error.
pub async fn output(script: &str, limit: Duration, size_max: usize) -> Result<Vec<u8>, CommandError> {
    let tree = ProcessTree::default();
    let setup = |command: &mut Command| tree.prepare(command.stdin(Stdio::null()).stdout(Stdio::piped()));
    let (name, spawned) = match spawn(script, setup) {
        // The container image has no shell.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let mut words = script.split_whitespace();
            let mut command = direct(words.next().unwrap_or_default());
            command.args(words);
            (format!("{} without {SHELL}", program(script)), spawn_command(command, setup))
        }
        spawned => (SHELL.to_owned(), spawned),
    };
    let (mut leader, mut errors, _reservation) =
        spawned.map_err(|source| CommandError::Start { name, source })?;
    let stdout = leader.stdout.take();
    let mut group = KillOnDrop::new(tree, leader);

    // The exit status is read last. Until then, the tree includes a background process that keeps the output open.
    let finish = async {
        let mut bytes = Vec::new();
        if let Some(stdout) = stdout {
            stdout.take(size_max as u64 + 1).read_to_end(&mut bytes).await?;
        }
        if bytes.len() > size_max {
            return Err(CommandError::TooMuchOutput(size_max));
        }
        let status = group.leader.wait().await?;
        if status.success() { Ok(bytes) } else { Err(CommandError::Exit(status)) }
    };
    let result = tokio::select! {
        result = finish => result,
        () = sleep(limit) => Err(CommandError::Timeout(limit)),
        never = errors.read(REPORTED_MAX).then(|()| pending()) => never,
    };
    group.kill_in_background();

    match result {
        Ok(bytes) => Ok(bytes),
        Err(cause) => Err(with_output(cause, &end_of(errors).await)),
    }
}

/// How a command has failed. The text is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("cannot start {name}: {}", os_error(.source))]
    Start { name: String, source: io::Error },
    #[error("{}", os_error(.0))]
    Io(#[from] io::Error),
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error("was stopped")]
    Stopped,
    #[error("killed after more than {0} bytes of output")]
    TooMuchOutput(usize),
    #[error("{}", exit_description(*.0))]
    Exit(ExitStatus),
    /// What the [deploy bridge](crate::bridge) reports, or why it has not.
    #[error("{0}")]
    Bridge(String),
    /// One of the others, with the end of what the command has printed.
    #[error("{cause}: {output}")]
    WithOutput { cause: Box<Self>, output: String },
}

impl CommandError {
    /// The exit code, if the command has one.
    pub fn code(&self) -> Option<i32> {
        match self {
            Self::Exit(status) => status.code(),
            Self::WithOutput { cause, .. } => cause.code(),
            _ => None,
        }
    }
}

async fn run_command(command: Command, name: &str, limit: Duration) -> Result<(), CommandError> {
    let tree = ProcessTree::default();
    let setup = |command: &mut Command| tree.prepare(command.stdin(Stdio::null()));
    let (leader, mut output, _reservation) = spawn_command(command, setup)
        .map_err(|source| CommandError::Start { name: name.to_owned(), source })?;
    let mut group = KillOnDrop::new(tree, leader);

    let status = tokio::select! {
        status = group.leader.wait() => status?,
        () = sleep(limit) => {
            group.kill_in_background();
            return Err(CommandError::Timeout(limit));
        }
        never = output.read(REPORTED_MAX).then(|()| pending()) => never,
    };
    if status.success() {
        output.discard_the_rest();
        return Ok(());
    }

    Err(with_output(CommandError::Exit(status), &end_of(output).await))
}

async fn end_of(mut output: Output) -> String {
    // A background process may keep the output open.
    let _ = timeout(Duration::from_millis(100), output.read(REPORTED_MAX)).await;
    output.text()
}

/// Appends the end of a script's output to the description of its failure, on one line.
fn with_output(cause: CommandError, output: &str) -> CommandError {
    let words: Vec<&str> = output.split_whitespace().collect();
    if words.is_empty() {
        cause
    } else {
        CommandError::WithOutput { cause: Box::new(cause), output: printable(&words.join(" ")) }
    }
}

/// The processes of a script. Dropping this kills them, unless the leader's exit status has been read.
struct KillOnDrop {
    tree: ProcessTree,
    leader: Child,
}

impl KillOnDrop {
    fn new(mut tree: ProcessTree, leader: Child) -> Self {
        tree.attach(&leader);
        Self { tree, leader }
    }

    /// Asks all processes to end, and kills those that don't. It blocks meanwhile.
    fn terminate(mut self) {
        self.tree.terminate();

        // The shell usually ends first, while its children still clean up.
        let deadline = Instant::now() + TERMINATION_GRACE;
        while matches!(self.leader.try_wait(), Ok(None)) || self.tree.is_running() {
            if Instant::now() >= deadline {
                return self.tree.kill();
            }
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// The search for the processes takes milliseconds, or longer if one of them hangs. The node must not wait for it.
    fn kill_in_background(self) {
        drop(spawn_blocking(move || drop(self)));
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if self.leader.id().is_some() {
            self.tree.kill();
        }
    }
}

/// Standard output and standard error of a script, in their order.
pub struct Output {
    pipe: ChildStdout,
    pub tail: VecDeque<u8>,
    /// The size of the whole output.
    pub total: u64,
}

impl Output {
    /// Reads until all processes have closed the output. Keeps the last `kept` bytes in `tail`.
    pub async fn read(&mut self, kept: usize) {
        let mut buffer = vec![0; 4096];
        while let Ok(len @ 1..) = self.pipe.read(&mut buffer).await {
            self.total += len as u64;
            self.tail.extend(&buffer[..len]);
            self.tail.drain(..self.tail.len().saturating_sub(kept));
        }
    }

    fn text(&mut self) -> String {
        String::from_utf8_lossy(self.tail.make_contiguous()).into_owned()
    }

    /// Keeps reading in a task. A daemon that the script has started would receive SIGPIPE from a closed pipe.
    pub fn discard_the_rest(mut self) {
        tokio::spawn(async move { self.read(0).await });
    }
}

/// Describes how a failed script ended, in the words of Go's `os` package.
pub fn exit_description(status: ExitStatus) -> String {
    signal_description(status).unwrap_or_else(|| format!("exit status {}", status.code().unwrap_or_default()))
}

/// Returns the program that a command line runs, without assignments and arguments, which may be secret.
/// Returns `sh` for a command line that is more complex.
pub fn program(script: &str) -> &str {
    let word = script.split_ascii_whitespace().find(|word| !is_assignment(word)).unwrap_or_default();
    let name = word.split([';', '&', '|', '<', '>']).next().unwrap_or_default();
    if is_plain_word(name) { name } else { "sh" }
}

fn is_assignment(word: &str) -> bool {
    let Some((name, value)) = word.split_once('=') else { return false };
    is_plain_word(name) && value.chars().all(|character| is_plain(character) || ":,@%=".contains(character))
}

fn is_plain_word(word: &str) -> bool {
    !word.is_empty() && word.chars().all(is_plain)
}

/// Whether the character has no special meaning for the shell.
fn is_plain(character: char) -> bool {
    character.is_alphanumeric() || "_./+-".contains(character)
}

#[cfg(test)]
mod tests {
    use super::program;

    #[test]
    fn program_of_command_line_shows_no_argument() {
        for (script, shown) in [
            ("/opt/deploy.sh --token=secret", "/opt/deploy.sh"),
            ("TOKEN=secret URL=http://x:secret@y/ curl -s", "curl"),
            ("true; echo secret", "true"),
            ("cat>secret", "cat"),
            ("TOKEN='a secret' ./run", "sh"),
            ("TOKEN=secret;./run", "sh"),
            ("TOKEN=secret", "sh"),
            ("\"/opt/my secret\" x", "sh"),
            ("run$SECRET", "sh"),
            ("(secret)", "sh"),
            ("", "sh"),
        ] {
            assert_eq!(program(script), shown, "{script}");
        }
    }
}
