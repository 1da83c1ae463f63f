//! Runtimes: tasks, timers and sockets for a node.
//!
//! A node runs on any implementation of [`Runtime`], set in [`Config::runtime`](crate::Config::runtime).
//! Without one, it uses the tokio runtime in which it is started. Futures returned by the node's handles can
//! be awaited in any runtime. The example `blocking` waits for them in a program that is not asynchronous.

pub(crate) mod process;
#[cfg(feature = "smol")]
mod smol;
#[cfg(feature = "tokio")]
mod tokio;

use std::future::poll_fn;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use std::{fmt, io};

use ::tokio::sync::oneshot;

use self::process::Process;
use self::sealed::Sealed;
#[cfg(feature = "smol")]
pub use self::smol::Smol;
#[cfg(feature = "tokio")]
pub use self::tokio::Tokio;
use crate::net::{Boxed, Connecting, Datagrams, Listener};

/// Runs tasks, and provides timers and sockets. The implementations `Tokio` and `Smol` have examples.
pub trait Runtime: fmt::Debug + Send + Sync + 'static {
    /// Runs a task to completion in the background.
    fn spawn(&self, task: Boxed<()>);

    /// Runs work that may block, without blocking the tasks.
    fn unblock(&self, work: Box<dyn FnOnce() + Send>);

    /// The current time on the clock of [`Runtime::sleep_until`]. It never goes back. Defaults to the system's
    /// clock. A runtime with virtual time returns that, and a runtime that wraps another one forwards the call.
    fn now(&self) -> Instant {
        Instant::now()
    }

    /// Returns a future that is ready at the given time.
    fn sleep_until(&self, at: Instant) -> Boxed<()>;

    /// Takes over a bound UDP socket, which is in non-blocking mode. Addresses to send to need a conversion
    /// with [`for_socket`](crate::net::for_socket).
    ///
    /// # Errors
    /// The socket cannot be registered with the runtime.
    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn Datagrams>>;

    /// Takes over a listening TCP socket, which is in non-blocking mode.
    ///
    /// # Errors
    /// The socket cannot be registered with the runtime.
    fn listen(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>>;

    /// Connects to a TCP port.
    fn connect(&self, to: SocketAddr) -> Connecting;

    /// The process of an in-memory network that this runtime stands for.
    #[doc(hidden)]
    fn process(&self, _: Sealed) -> Option<&Process> {
        None
    }
}

/// No runtime was configured, and the node was not started in a tokio runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no runtime: start the node within a tokio runtime, or set `runtime` in its configuration")]
pub struct NoRuntime;

/// Returns the tokio runtime in which this code runs. Other runtimes cannot be detected.
///
/// # Errors
/// The caller is not in a tokio runtime, or the feature `tokio` is off.
pub fn current() -> Result<Arc<dyn Runtime>, NoRuntime> {
    #[cfg(feature = "tokio")]
    if let Some(tokio) = Tokio::current() {
        return Ok(Arc::new(tokio));
    }
    Err(NoRuntime)
}

/// Waits for a future for at most `limit`. After that it drops the future and returns `None`.
pub(crate) async fn timeout<F: Future>(runtime: &dyn Runtime, limit: Duration, task: F) -> Option<F::Output> {
    timeout_at(runtime, runtime.now() + limit, task).await
}

/// Like [`timeout`], until a time of the runtime's clock.
pub(crate) async fn timeout_at<F: Future>(runtime: &dyn Runtime, end: Instant, task: F) -> Option<F::Output> {
    ::tokio::select! {
        biased;
        output = task => Some(output),
        // The block creates the timer only if the task has to wait.
        () = async { runtime.sleep_until(end).await } => None,
    }
}

pub(crate) async fn sleep(runtime: &dyn Runtime, pause: Duration) {
    runtime.sleep_until(runtime.now() + pause).await;
}

/// Runs work that may block, and returns its result. Returns `None` if the work panicked or the runtime has
/// shut down. The work continues if the caller drops the future.
pub(crate) async fn unblock<T: Send + 'static>(
    runtime: &dyn Runtime,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (done, result) = oneshot::channel();
    runtime.unblock(Box::new(move || drop(done.send(work()))));
    result.await.ok()
}

pub(crate) mod sealed {
    /// Other crates cannot name this type, so they can neither call nor override a method that takes it.
    #[derive(Debug)]
    pub struct Sealed;
}

/// Fills a buffer with the system's random bytes, or on a seeded in-memory network with those of its seed.
pub(crate) fn random(runtime: &dyn Runtime, bytes: &mut [u8]) -> io::Result<()> {
    match runtime.process(Sealed).and_then(Process::seeded) {
        Some(seeded) => {
            let mut rng = seeded.rng.lock();
            bytes.fill_with(|| rng.next_u32() as u8);
            Ok(())
        }
        #[cfg(not(target_os = "unknown"))]
        None => Ok(getrandom::fill(bytes)?),
        #[cfg(target_os = "unknown")]
        None => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Lets the other tasks of the executor run once.
pub(crate) async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Like [`yield_now`], but tokio also looks at its sockets. While tasks can run, it does that only every 61 polls.
pub(crate) async fn yield_to_sockets() {
    #[cfg(feature = "tokio")]
    ::tokio::task::yield_now().await;
    #[cfg(not(feature = "tokio"))]
    yield_now().await;
}
