//! The shell, other programs, and the resources of this process.

use std::ffi::{OsStr, OsString};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use tokio::process::Command;

use super::open_files;
pub use super::process_tree::ProcessTree;
#[cfg(target_os = "linux")]
pub(crate) use super::process_tree::descendants;

/// The shell that runs scripts.
pub(crate) const SHELL: &str = "/bin/sh";
/// Passes a script to its shell. As an argument, it would make `pgrep -f NAME` and `pkill -f NAME` find that shell.
const SCRIPT_VARIABLE: &str = "SERFDOM_SCRIPT";

/// Set if the standard input has the parcel of the previous process.
pub(super) const RESTART_VARIABLE: &str = "SERFDOM_RESTART";

/// One end of a pipe.
pub(crate) type OwnedPipe = OwnedFd;

/// Creates the command that runs a script.
pub fn shell(script: &str) -> Command {
    let limit = open_files::INHERITED.get().map(|limit| format!("ulimit -S -n {limit} 2>/dev/null; "));
    with_script(SHELL, &limit.unwrap_or_default(), script)
}

/// Creates the command that appends its input to a log until that input ends, whatever happens to this process or to the
/// disk. At `size_max`, it renames the file to `PATH.1`.
pub(crate) fn log_copier(path: &Path, size_max: u64) -> Command {
    // `cat` fails at the size limit or on a full disk, and loses only what it has just read. A program that embeds
    // the agent has no subcommand that could do this.
    // The program may have left the agent's unit, whose processes systemd ends at a restart. If it had the right to do
    // so, the copier has it too, and moves to a scope of its own.
    const COPIER: &str = r#"umask 077; trap '' HUP INT XFSZ; file=$SERFDOM_LOG
[ -z "$INVOCATION_ID" ] || busctl --timeout=5 --allow-interactive-authorization=no call org.freedesktop.systemd1 \
    /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager StartTransientUnit 'ssa(sv)a(sa(sv))' \
    "serf-output-$$.scope" fail 1 PIDs au 1 $$ 0 < /dev/null
until (ulimit -f $(($1 / 512)); exec cat) >> "$file"; do
    [ $? != 127 ] || exit
    [ "$(wc -c < "$file")" -lt "$1" ] || mv -f "$file" "$file.1" || :
    true >> "$file" || file=/dev/null
done"#;
    let mut command = direct(SHELL);
    // As an argument, the path would let `pkill -f NAME` in the next deploy find the copier.
    command.args(["-c", COPIER, "sh", &size_max.to_string()]).env("SERFDOM_LOG", path).process_group(0);
    command
}

/// Creates the command for a program with its arguments. `sh -c SCRIPT` gets its script in the way of [`shell`].
pub fn with_arguments(program: &str, arguments: &[String]) -> Command {
    let is_shell = matches!(program.rsplit('/').next(), Some("sh" | "ash" | "bash" | "dash"));
    let (mut command, rest) = match arguments {
        [flag, script, rest @ ..] if is_shell && flag == "-c" && !script.starts_with(['-', '+']) => {
            (with_script(program, "", script), rest)
        }
        _ => (direct(program), arguments),
    };
    command.args(rest);
    command
}

fn with_script(shell: &str, preamble: &str, script: &str) -> Command {
    let run = format!(r#"{preamble}eval "unset {SCRIPT_VARIABLE}; ${SCRIPT_VARIABLE}""#);
    let mut command = direct(shell);
    command.args(["-c", &run]).env(SCRIPT_VARIABLE, script);
    command
}

/// Creates the command that runs a program without a shell.
pub fn direct(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    // The service manager has set these for this process only.
    command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("WATCHDOG_PID");
    command.env_remove("LISTEN_FDNAMES").env_remove(RESTART_VARIABLE);
    command
}

/// Converts the name or value of an environment variable.
pub fn environment_text(bytes: Vec<u8>) -> OsString {
    OsString::from_vec(bytes)
}

/// Makes a name from a peer safe as the value of a variable. This shell never runs a value that it expands.
pub fn shell_safe(name: &[u8]) -> Vec<u8> {
    name.to_vec()
}

/// Describes the signal that has ended a process, in the words of Go's `os` package.
pub(crate) fn signal_description(status: ExitStatus) -> Option<String> {
    let name = match status.signal()? {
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
        other => return Some(format!("signal: signal {other}")),
    };

    let core = if status.core_dumped() { " (core dumped)" } else { "" };
    Some(format!("signal: {name}{core}"))
}

/// Creates the command that starts this program again.
pub fn this_program() -> io::Result<std::process::Command> {
    // This link still leads to the running version after a package upgrade.
    let link = PathBuf::from("/proc/self/exe");
    let program = if link.exists() { link } else { std::env::current_exe()? };

    let mut command = std::process::Command::new(program);
    command.arg0("serf");
    Ok(command)
}

/// Ends this process when it exceeds this CPU time or memory.
pub fn limit_this_process(seconds: u64, bytes: u64) {
    for (resource, limit) in [(Resource::Cpu, seconds), (Resource::Data, bytes), (Resource::Core, 0)] {
        // It fails if the limit is lower already.
        let _ = setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) });
    }
}

/// The CPU time that this process has used.
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// The resident memory of this process. It is 0 on systems without `/proc`.
pub fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));

    let kib: u64 = field.unwrap_or_default().trim().parse().unwrap_or(0);
    kib << 10
}
