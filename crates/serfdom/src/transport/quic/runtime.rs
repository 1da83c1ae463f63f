//! Runs `quinn` on the node's runtime.

use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::{Duration, Instant};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncTimer, AsyncUdpSocket, UdpPoller};
use serfdom_proto::swim::LogLimiter;

use crate::clock::Clock;
use crate::mutex::Mutex;
use crate::net::{Boxed, Datagrams, for_socket, is_delivery_error, would_block};
use crate::runtime::Runtime;

/// Pause after an error of the socket while receiving.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct QuinnRuntime(pub(super) Arc<dyn Runtime>);

impl quinn::Runtime for QuinnRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(Timer { runtime: self.0.clone(), sleep: self.0.sleep_until(at) })
    }

    fn now(&self) -> Instant {
        self.0.now()
    }

    fn spawn(&self, task: Boxed<()>) {
        self.0.spawn(task);
    }

    fn wrap_udp_socket(&self, _socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        // `quinn` gets a `Socket` and needs no other one.
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[derive(derive_more::Debug)]
#[debug("Timer")]
struct Timer {
    runtime: Arc<dyn Runtime>,
    sleep: Boxed<()>,
}

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        self.sleep = self.runtime.sleep_until(at);
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.sleep.as_mut().poll(cx)
    }
}

/// A UDP socket that can be closed while `quinn` still uses it.
#[derive(derive_more::Debug)]
#[debug("Socket({local})")]
pub(super) struct Socket {
    state: Mutex<State>,
    local: SocketAddr,
    runtime: Arc<dyn Runtime>,
    writers: Arc<Writers>,
    log: Mutex<LogLimiter>,
}

struct State {
    /// `None` after [`Socket::close`].
    udp: Option<Box<dyn Datagrams>>,
    /// Set after an error while receiving.
    pause: Option<Boxed<()>>,
}

impl Socket {
    pub(super) fn new(socket: UdpSocket, runtime: &Arc<dyn Runtime>) -> io::Result<Self> {
        let local = socket.local_addr()?;
        let state = Mutex::new(State { udp: Some(runtime.udp(socket)?), pause: None });
        Ok(Self { state, local, runtime: runtime.clone(), writers: Arc::default(), log: Mutex::default() })
    }

    /// Logs a warning about the network or a peer. The rate is limited. A task writes the line, because the
    /// program's logger may read the node, which the caller may have locked.
    pub(super) fn warn(&self, message: fmt::Arguments<'_>) {
        let admitted = self.log.lock().admit(Clock::new(&self.runtime).now(), 1);
        if let Some(suppressed) = admitted {
            let line = format!("{message}{suppressed}");
            self.runtime.spawn(Box::pin(async move { log::warn!(target: "memberlist", "{line}") }));
        }
    }

    /// Frees the port. Later packets are dropped.
    pub(super) fn close(&self) {
        let udp = self.state.lock().udp.take();
        // Its wakers may run foreign code when they are dropped, so the lock is released first.
        drop(udp);
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller(self))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Some(udp) = &mut self.state.lock().udp else { return Ok(()) };
        match udp.try_send(&transmit.destination.into(), None, transmit.contents) {
            Err(error) if would_block(&error) => Err(error),
            // Any other error would end the connection. QUIC treats the packet as lost instead.
            _ => Ok(()),
        }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let State { udp: Some(udp), pause } = &mut *self.state.lock() else { return Poll::Pending };
        loop {
            if let Some(sleep) = pause {
                ready!(sleep.as_mut().poll(cx));
                *pause = None;
            }
            let error = match udp.try_receive(&mut buffers[0]) {
                Ok((len, from)) => {
                    let addr = for_socket(&from, self.local)?;
                    meta[0] = RecvMeta { addr, len, stride: len, ecn: None, dst_ip: None };
                    return Poll::Ready(Ok(1));
                }
                Err(error) if would_block(&error) => match ready!(udp.poll_readable(cx)) {
                    Ok(()) => continue,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            if !is_delivery_error(&error) {
                // Returning the error would end the endpoint.
                let reason = crate::error_text::call("recvfrom", &error);
                self.warn(format_args!("Error reading QUIC packet: {reason}"));
                *pause = Some(self.runtime.sleep_until(self.runtime.now() + RETRY_PAUSE));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    /// Lets `quinn` search for larger packets. Most gossip datagrams do not fit into the smallest ones.
    fn may_fragment(&self) -> bool {
        false
    }
}

/// Waits for room on behalf of one connection. [`Datagrams`] stores only the last waker.
#[derive(Debug)]
struct Poller(Arc<Socket>);

impl UdpPoller for Poller {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let writers = &self.0.writers;
        writers.0.lock().push(cx.waker().clone());
        let all = Waker::from(writers.clone());
        let polled = match &mut self.0.state.lock().udp {
            Some(udp) => udp.poll_writable(&mut Context::from_waker(&all)),
            None => Poll::Ready(Ok(())),
        };
        if polled.is_ready() {
            writers.0.lock().retain(|waker| !waker.will_wake(cx.waker()));
        }
        // `Socket::try_send` handles errors.
        polled.map(|_| Ok(()))
    }
}

/// The connections that wait for room in the socket.
#[derive(Debug, Default)]
struct Writers(Mutex<Vec<Waker>>);

impl Wake for Writers {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *self.0.lock());
        wakers.into_iter().for_each(Waker::wake);
    }
}
