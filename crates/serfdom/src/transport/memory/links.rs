//! The cuts of an in-memory network, and streams that hang while their link is cut.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::watch;

use crate::net::Boxed;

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

/// The path between two addresses.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) cuts: watch::Receiver<Cuts>,
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
}

impl Link {
    /// Waits until the link is not cut, or the network is gone.
    pub(super) async fn open(mut self) {
        drop(self.cuts.wait_for(|cuts| !cuts.separates(self.from, self.to)).await);
    }

    fn is_cut(&self) -> bool {
        self.cuts.borrow().separates(self.from, self.to)
    }
}

/// Lets one direction of a stream wait for its link.
struct LinkWait {
    link: Link,
    opening: Option<Boxed<()>>,
}

impl LinkWait {
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.link.is_cut() {
            let opening = self.opening.get_or_insert_with(|| Box::pin(self.link.clone().open()));
            ready!(opening.as_mut().poll(cx));
        }
        self.opening = None;
        Poll::Ready(())
    }
}

/// One end of a connection. During a cut it receives nothing, and its writes only fill the buffer.
pub(super) struct LinkStream {
    stream: DuplexStream,
    reading: LinkWait,
    writing: LinkWait,
}

impl LinkStream {
    pub(super) fn new(stream: DuplexStream, link: &Link) -> Self {
        let wait = || LinkWait { link: link.clone(), opening: None };
        Self { stream, reading: wait(), writing: wait() }
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.reading.poll_open(cx));
        Pin::new(&mut self.stream).poll_read(cx, buffer)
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
