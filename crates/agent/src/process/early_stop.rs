//! Lets a stop signal end process 1 during its start.
//!
//! Any other process ends at such a signal until it listens for it, but process 1 has no default actions. The start can
//! block the runtime's thread on a file or a name lookup, so another thread listens meanwhile.

use std::{io, process, thread};

use serfdom_support::platform::{SignalKind, listen_for};
use tokio::runtime;
use tokio::sync::oneshot;

/// The exit codes that a shell reports for a program that SIGINT or SIGTERM has ended.
const INTERRUPTED: i32 = 130;
const TERMINATED: i32 = 143;

/// While it exists, SIGINT and SIGTERM end the process at once. Drop it after the agent has its own listeners.
pub(super) struct EarlyStop {
    _cancel: oneshot::Sender<()>,
}

impl EarlyStop {
    /// Returns `None` unless this is process 1.
    pub(super) fn start() -> io::Result<Option<Self>> {
        if process::id() != 1 {
            return Ok(None);
        }

        let runtime = runtime::Builder::new_current_thread().enable_io().build()?;
        let (mut interrupt, mut terminate) = {
            let _context = runtime.enter();
            (listen_for(SignalKind::Interrupt)?, listen_for(SignalKind::Terminate)?)
        };

        let (cancel, cancelled) = oneshot::channel();
        let wait = async move {
            tokio::select! {
                biased;
                _ = interrupt.recv() => process::exit(INTERRUPTED),
                _ = terminate.recv() => process::exit(TERMINATED),
                _ = cancelled => {}
            }
        };
        thread::Builder::new().spawn(move || runtime.block_on(wait))?;
        Ok(Some(Self { _cancel: cancel }))
    }
}
