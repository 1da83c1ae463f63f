//! Runs nodes on tokio.

#[cfg_attr(all(target_family = "wasm", not(tokio_unstable)), path = "no_sockets.rs")]
mod sockets;
#[cfg(all(target_os = "wasi", tokio_unstable))]
mod wasi_listener;

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::Instant;

use tokio::runtime::Handle;

use super::Runtime;
use crate::net::{Boxed, Connecting, Datagrams, Listener};

/// A tokio runtime of any flavour, with I/O and time enabled. Nodes follow its clock, also if that is paused.
///
/// Needs the feature `tokio`, which is on by default.
///
/// ```
/// use std::sync::Arc;
///
/// use serfdom::Config;
/// use serfdom::runtime::Tokio;
///
/// let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
/// let mut config = Config::lan("web-1");
/// config.runtime = Some(Arc::new(Tokio::new(runtime.handle().clone())));
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct Tokio(Handle);

impl Tokio {
    /// Uses the runtime of this handle.
    pub fn new(handle: Handle) -> Self {
        Self(handle)
    }

    /// Returns the runtime in which this code runs, if there is one.
    pub fn current() -> Option<Self> {
        Handle::try_current().ok().map(Self)
    }
}

impl Runtime for Tokio {
    fn spawn(&self, task: Boxed<()>) {
        self.0.spawn(task);
    }

    fn unblock(&self, work: Box<dyn FnOnce() + Send>) {
        // WebAssembly has no threads.
        if cfg!(target_family = "wasm") { work() } else { drop(self.0.spawn_blocking(work)) }
    }

    fn now(&self) -> Instant {
        let _inside = self.0.enter();
        tokio::time::Instant::now().into_std()
    }

    fn sleep_until(&self, at: Instant) -> Boxed<()> {
        let _inside = self.0.enter();
        Box::pin(tokio::time::sleep_until(at.into()))
    }

    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn Datagrams>> {
        sockets::udp(&self.0, socket)
    }

    fn listen(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        sockets::listen(&self.0, listener)
    }

    fn connect(&self, to: SocketAddr) -> Connecting {
        sockets::connect(&self.0, to)
    }
}
