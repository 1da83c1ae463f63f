//! Everything that differs between Unix and Windows. Both implementations export the same names, so the rest
//! of the agent needs hardly any conditional code. `docs/reference/platforms.md` lists the differences for operators.

pub mod clients;
pub mod interfaces;
pub mod listeners;
#[cfg(target_os = "linux")]
mod netlink;
#[cfg_attr(unix, path = "unix/mod.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::io;

use futures_util::stream;
use futures_util::stream::{BoxStream, SelectAll, StreamExt};
use socket2::Socket;
use zeroize::Zeroizing;

#[cfg(target_os = "linux")]
pub use self::system::init;
pub use self::system::{
    files, hang_up, open_files, process, reaper, restart, socket, systemd, terminal, user,
};

/// Why a Unix socket cannot be bound.
#[derive(Debug)]
pub struct SocketError {
    pub source: io::Error,
    /// What the operator can do, besides choosing another path.
    pub remedy: Option<&'static str>,
}

/// What a process passes to the process that replaces it.
pub struct Parcel {
    pub bytes: Zeroizing<Vec<u8>>,
    pub sockets: Vec<Socket>,
}

/// What a signal asks of the program. It is displayed with Go's name for the signal.
#[derive(Clone, Copy, Debug, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum SignalKind {
    /// SIGINT. On Windows: Ctrl-C.
    Interrupt,
    /// SIGTERM. On Windows: the console closes, or the system shuts down.
    #[display("terminated")]
    Terminate,
    /// SIGHUP. Windows has no such signal.
    Hangup,
    /// SIGUSR1. On Windows: Ctrl-Break.
    DumpMetrics,
}

/// A listener for signals. A signal that has had a listener does not end the process.
///
/// The default value listens for no signal.
#[derive(derive_more::Debug, Default)]
pub struct Signal(#[debug(skip)] SelectAll<BoxStream<'static, SignalKind>>);

/// Listens for one kind of signal.
///
/// # Errors
///
/// Fails if the system rejects the handler.
///
/// # Panics
///
/// On Unix, panics outside a tokio runtime that has I/O enabled.
pub fn listen_for(kind: SignalKind) -> io::Result<Signal> {
    Signal::default().and(kind)
}

impl Signal {
    /// Listens for one kind of signal.
    ///
    /// # Errors
    ///
    /// Fails if the system rejects the handler.
    ///
    /// # Panics
    ///
    /// On Unix, panics outside a tokio runtime that has I/O enabled.
    #[deprecated(since = "0.2.0", note = "use `tokio::signal`")]
    pub fn listen(kind: SignalKind) -> io::Result<Self> {
        listen_for(kind)
    }

    /// Listens for the signals that end or reload an agent.
    #[doc(hidden)]
    pub fn listen_for_agent() -> io::Result<Self> {
        #[cfg(unix)]
        system::ignore_unused_signals()?;
        listen_for(SignalKind::Interrupt)?.and(SignalKind::Terminate)?.and(SignalKind::Hangup)
    }

    fn and(mut self, kind: SignalKind) -> io::Result<Self> {
        self.0.push(system::signals(kind)?.map(move |()| kind).boxed());
        Ok(self)
    }

    /// Makes [`Self::recv`] return a signal again.
    #[doc(hidden)]
    pub fn put_back(&mut self, kind: SignalKind) {
        self.0.push(stream::iter([kind]).boxed());
    }

    /// Waits for the next signal. Returns `None` if no more can arrive.
    pub async fn recv(&mut self) -> Option<SignalKind> {
        self.0.next().await
    }
}

/// Whether a failed receive concerns only one datagram, so that the next can be read at once. Windows reports
/// datagrams that are too long in this way, and sent ones that were refused.
pub fn concerns_one_datagram(error: &io::Error) -> bool {
    const WSAEMSGSIZE: i32 = 10040;
    error.kind() == io::ErrorKind::ConnectionReset || error.raw_os_error() == Some(WSAEMSGSIZE)
}

/// The connections that can wait for a listener to accept them: as many as the system allows. It drops further ones, and
/// their clients only try again after a second.
pub const BACKLOG: i32 = i32::MAX;
