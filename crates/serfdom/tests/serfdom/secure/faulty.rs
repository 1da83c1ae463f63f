//! A runtime whose sockets fail after a number of bytes.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use serfdom::net::{Boxed, Connecting, Connection, Datagrams, Listener, Stream};
use serfdom::runtime::Runtime;
use serfdom::{Address, Name};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The number of bytes until the sockets fail.
#[derive(Debug, Clone)]
pub(crate) struct Budget(Arc<AtomicI64>);

impl Budget {
    pub(crate) fn new(bytes: i64) -> Self {
        Self(Arc::new(AtomicI64::new(bytes)))
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.0.load(SeqCst) <= 0
    }

    /// Makes all sockets fail from now on.
    #[cfg(feature = "quic")]
    pub(crate) fn cut(&self) {
        self.0.store(0, SeqCst);
    }

    /// Makes all sockets work again.
    pub(crate) fn lift(&self) {
        self.0.store(i64::MAX / 2, SeqCst);
    }

    fn spend(&self, len: usize) -> io::Result<()> {
        if self.0.fetch_sub(len as i64, SeqCst) <= 0 {
            return Err(io::Error::other("out of order"));
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Faulty(pub(crate) Arc<dyn Runtime>, pub(crate) Budget);

impl Runtime for Faulty {
    fn spawn(&self, task: Boxed<()>) {
        self.0.spawn(task);
    }

    fn unblock(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.unblock(work);
    }

    fn sleep_until(&self, at: Instant) -> Boxed<()> {
        self.0.sleep_until(at)
    }

    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn Datagrams>> {
        Ok(Box::new(Wrapped(self.0.udp(socket)?, self.1.clone())))
    }

    fn listen(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Wrapped(self.0.listen(listener)?, self.1.clone())))
    }

    fn connect(&self, to: SocketAddr) -> Connecting {
        wrap(self.0.connect(to), &self.1)
    }
}

struct Wrapped<T: ?Sized>(Box<T>, Budget);

fn wrap(connecting: Connecting, budget: &Budget) -> Connecting {
    let budget = budget.clone();
    Box::pin(async {
        let connection = connecting.await?;
        Ok(Connection { stream: Box::new(Wrapped(connection.stream, budget)), ..connection })
    })
}

impl Datagrams for Wrapped<dyn Datagrams> {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_readable(cx)
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)> {
        let (len, from) = self.0.try_receive(buffer)?;
        self.1.spend(len)?;
        Ok((len, from))
    }

    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_writable(cx)
    }

    fn try_send(&mut self, to: &Address, node: Option<&Name>, bytes: &[u8]) -> io::Result<()> {
        self.1.spend(bytes.len())?;
        self.0.try_send(to, node, bytes)
    }
}

impl Listener for Wrapped<dyn Listener> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        self.0.poll_accept(cx).map_ok(|(connecting, from)| (wrap(connecting, &self.1), from))
    }
}

impl AsyncRead for Wrapped<dyn Stream> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        Poll::Ready(self.1.spend(buffer.filled().len() - before))
    }
}

impl AsyncWrite for Wrapped<dyn Stream> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let len = ready!(Pin::new(&mut self.0).poll_write(cx, bytes))?;
        Poll::Ready(self.1.spend(len).map(|()| len))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
