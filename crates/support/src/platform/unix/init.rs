//! Lets a command be process 1, as in a container without an init program.
//!
//! Process 1 inherits all orphans, and ignores each signal that it has no handler for. So it runs the command as its
//! only child, and just passes signals on and reaps. The command needs no code of its own for that, and its children's
//! exit codes stay with it.

use std::os::unix::process::parent_id;
use std::process::Command;
use std::{env, io, process};

use nix::libc::SI_KERNEL;
use nix::sys::signal::Signal::{
    SIGALRM, SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH,
};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};

/// A shell adds this to the number of the signal that has ended a program.
const SIGNAL_BASE: i32 = 128;

/// In process 1, runs this program again with the same arguments, and returns its exit code. Returns `None` if the
/// caller has to run the command itself. Call it before any thread starts.
pub fn supervise() -> Option<u8> {
    let signals: SigSet = [SIGALRM, SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH]
        .into_iter()
        .collect();

    if process::id() == 1
        && let Ok((child, received)) = start_child(&signals)
    {
        return Some(wait_for(child, &received));
    }

    // The child inherits the blocked signals, so that none is lost during its start.
    if process::id() == 1 || parent_id() == 1 {
        let _ = signals.thread_unblock();
    }
    None
}

fn start_child(signals: &SigSet) -> io::Result<(Pid, SignalFd)> {
    signals.thread_block()?;
    let received = SignalFd::with_flags(signals, SfdFlags::SFD_CLOEXEC)?;

    // Without /proc, only the first argument names the program.
    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_default();
    let program = env::current_exe().unwrap_or_else(|_| name.into());

    let child = Command::new(program).args(arguments).spawn()?;
    Ok((Pid::from_raw(child.id().cast_signed()), received))
}

fn wait_for(child: Pid, received: &SignalFd) -> u8 {
    loop {
        while let Ok(Some((ended, status))) = wait(WaitOptions::NOHANG) {
            if ended.as_raw_nonzero().get() == child.as_raw() {
                let code = status.exit_status().or_else(|| Some(SIGNAL_BASE + status.terminating_signal()?));
                return code.and_then(|code| code.try_into().ok()).unwrap_or(1);
            }
        }

        let Ok(Some(info)) = received.read_signal() else { continue };
        match Signal::try_from(info.ssi_signo.cast_signed()) {
            // A terminal sends these to the child too, and a second Ctrl-C makes some programs skip their cleanup.
            Ok(SIGINT | SIGQUIT | SIGWINCH) if info.ssi_code == SI_KERNEL => {}
            Ok(SIGCHLD) | Err(_) => {}
            Ok(signal) => _ = kill(child, signal),
        }
    }
}
