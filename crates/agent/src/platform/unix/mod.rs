//! Linux, macOS and other Unix systems.

pub(crate) mod files;
pub(crate) mod open_files;
pub(crate) mod process;
pub(crate) mod reaper;
pub(crate) mod socket;
pub(crate) mod systemd;

use std::io;

use tokio::signal::unix::{self, signal};

use super::SignalKind;

/// A listener for one kind of signal.
#[derive(Debug)]
pub struct Signal(unix::Signal);

impl Signal {
    /// Starts to listen. From now on, the signal does not end the process.
    ///
    /// # Errors
    /// The system rejects the signal handler.
    pub fn listen(kind: SignalKind) -> io::Result<Self> {
        let kind = match kind {
            SignalKind::Interrupt => unix::SignalKind::interrupt(),
            SignalKind::Terminate => unix::SignalKind::terminate(),
            SignalKind::Hangup => unix::SignalKind::hangup(),
            SignalKind::DumpMetrics => unix::SignalKind::user_defined1(),
        };
        signal(kind).map(Self)
    }

    /// Waits for the next signal. Returns `None` if no more can arrive.
    pub async fn recv(&mut self) -> Option<()> {
        self.0.recv().await
    }

    /// Ignores SIGUSR2 and SIGXFSZ, which would otherwise end the agent. SIGXFSZ reports that a file has reached
    /// its size limit; the failed write reports that as well.
    pub(crate) fn ignore_unused() -> io::Result<()> {
        // Tokio keeps a handler installed after its listener is dropped.
        drop(signal(unix::SignalKind::user_defined2())?);
        signal(unix::SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw())).map(drop)
    }
}
