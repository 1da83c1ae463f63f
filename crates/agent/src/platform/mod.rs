//! Everything that differs between Unix and Windows. Both implementations export the same names, so the rest of
//! the agent needs hardly any conditional code. `docs/platforms.md` lists the differences for operators.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
use self::unix as system;
#[cfg(windows)]
use self::windows as system;

pub use self::system::Signal;
pub(crate) use self::system::{files, open_files, process, reaper, socket, systemd};

/// What a signal asks of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalKind {
    /// SIGINT. On Windows: Ctrl-C.
    Interrupt,
    /// SIGTERM. On Windows: the console closes, or the system shuts down.
    Terminate,
    /// SIGHUP. Windows has no such signal.
    Hangup,
    /// SIGUSR1. On Windows: Ctrl-Break.
    DumpMetrics,
}

/// Whether a failed receive concerns only one datagram, so that the next can be read at once. Windows reports
/// datagrams that are too long in this way, and sent ones that were refused.
pub(crate) fn concerns_one_datagram(error: &std::io::Error) -> bool {
    const WSAEMSGSIZE: i32 = 10040;
    error.kind() == std::io::ErrorKind::ConnectionReset || error.raw_os_error() == Some(WSAEMSGSIZE)
}
