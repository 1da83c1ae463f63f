//! The faults of an in-memory network, and streams that suffer its cuts and its delay.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::io::Read;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use crate::mutex::Mutex;
use crate::net::Boxed;
use crate::runtime::Runtime;
use crate::signal::{Changes, Signal};

/// Unread bytes in one direction of a connection. At this limit the writer waits.
pub(super) const WINDOW: usize = 256 << 10;

/// The links of a network that carry nothing.
#[derive(Debug, Default)]
pub(super) struct Cuts {
    /// Pairs from [`pair`].
    pub(super) pairs: BTreeSet<[SocketAddr; 2]>,
    pub(super) isolated: BTreeSet<SocketAddr>,
}

/// The ends of a link, in an order that does not depend on the direction.
pub(super) fn pair(a: SocketAddr, b: SocketAddr) -> [SocketAddr; 2] {
    [a.min(b), a.max(b)]
}

impl Cuts {
    /// Whether traffic between two addresses is blocked. A node always reaches itself.
    pub(super) fn separates(&self, a: SocketAddr, b: SocketAddr) -> bool {
        let is_isolated = self.isolated.contains(&a) || self.isolated.contains(&b);
        a != b && (is_isolated || self.pairs.contains(&pair(a, b)))
    }
}

/// What is wrong with a network.
#[derive(Debug, Default)]
pub(super) struct Faults {
    pub(super) cuts: Cuts,
    /// Notified when the cuts change.
    pub(super) signal: Signal,
    pub(super) delay: Duration,
    pub(super) loss: f64,
}

/// The path between two addresses.
#[derive(Clone)]
pub(super) struct Link {
    faults: Arc<Mutex<Faults>>,
    changes: Changes,
    ends: [SocketAddr; 2],
    runtime: Arc<dyn Runtime>,
}

impl Link {
    pub(super) fn new(
        faults: &Arc<Mutex<Faults>>,
        ends: [SocketAddr; 2],
        runtime: &Arc<dyn Runtime>,
    ) -> Self {
        Self {
            faults: faults.clone(),
            changes: faults.lock().signal.subscribe(),
            ends,
            runtime: runtime.clone(),
        }
    }

    /// Waits until the link is not cut.
    pub(super) fn poll_open(&mut self, cx: &Context<'_>) -> Poll<()> {
        while self.faults.lock().cuts.separates(self.ends[0], self.ends[1]) {
            ready!(self.changes.poll_next(cx));
        }
        Poll::Ready(())
    }

    /// The time of one trip. `None` without a delay.
    pub(super) fn trip(&self) -> Option<Boxed<()>> {
        let delay = self.faults.lock().delay;
        (!delay.is_zero()).then(|| self.runtime.sleep_until(self.runtime.now() + delay))
    }
}

/// One end of a connection. During a cut it receives nothing, and its writes only fill the buffer.
pub(super) struct LinkStream {
    stream: DuplexStream,
    reading: Link,
    writing: Link,
    /// What the peer has written. It can be read when `trip` has ended.
    in_flight: VecDeque<u8>,
    trip: Option<Boxed<()>>,
}

impl LinkStream {
    pub(super) fn new(stream: DuplexStream, link: &Link) -> Self {
        Self { stream, reading: link.clone(), writing: link.clone(), in_flight: VecDeque::new(), trip: None }
    }

    /// Starts the trip of all bytes that the peer has written so far.
    fn poll_departure(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut chunk = [0; 8 << 10];
        while self.in_flight.len() < WINDOW {
            let mut chunk = ReadBuf::new(&mut chunk);
            if Pin::new(&mut self.stream).poll_read(cx, &mut chunk)?.is_pending() && self.in_flight.is_empty()
            {
                return Poll::Pending;
            }
            if chunk.filled().is_empty() {
                break;
            }
            self.in_flight.extend(chunk.filled());
        }

        self.trip = self.reading.trip();
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.reading.poll_open(cx));
        if self.in_flight.is_empty() && self.trip.is_none() {
            ready!(self.poll_departure(cx))?;
        }
        if let Some(trip) = &mut self.trip {
            ready!(trip.as_mut().poll(cx));
            self.trip = None;
        }

        let count = self.in_flight.read(buffer.initialize_unfilled())?;
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LinkStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));

        // An error reports that the peer has closed the connection. That report does not cross a cut either.
        if result.is_err() {
            ready!(self.writing.poll_open(cx));
        }
        Poll::Ready(result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
