//! Linux, macOS and other Unix systems.

pub mod files;
#[cfg(target_os = "linux")]
pub mod init;
pub mod open_files;
pub mod process;
mod process_tree;
pub mod reaper;
pub mod restart;
pub mod socket;
pub mod systemd;
pub mod terminal;
pub mod user;

use std::io;

use futures_util::stream;
use futures_util::stream::Stream;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix;

use super::SignalKind;

fn listen(signal: Signal) -> io::Result<unix::Signal> {
    unix::signal(signal.as_raw().into())
}

/// The signals of one kind that arrive from now on.
pub(super) fn signals(kind: SignalKind) -> io::Result<impl Stream<Item = ()>> {
    let mut listener = listen(match kind {
        SignalKind::Interrupt => Signal::INT,
        SignalKind::Terminate => Signal::TERM,
        SignalKind::Hangup => Signal::HUP,
        SignalKind::DumpMetrics => Signal::USR1,
    })?;
    Ok(stream::poll_fn(move |context| listener.poll_recv(context)))
}

/// Ignores SIGUSR2 and SIGXFSZ, which would otherwise end the agent. SIGXFSZ reports that a file has reached
/// its size limit; the failed write reports that as well.
pub(super) fn ignore_unused_signals() -> io::Result<()> {
    // Tokio keeps a handler installed after its listener is dropped.
    [Signal::USR2, Signal::XFSZ].into_iter().try_for_each(|signal| listen(signal).map(drop))
}

/// Sends SIGHUP to a process.
pub fn hang_up(process: u32) -> io::Result<()> {
    let pid = i32::try_from(process).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(pid, Signal::HUP)?)
}
