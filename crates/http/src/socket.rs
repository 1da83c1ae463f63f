//! The socket of a connection, shared by hyper and the handlers.
//!
//! A client may close its sending side after a request and still wait for the response (RFC 9112, section
//! 9.6). The end of its input therefore does not show that it has disconnected. Only the reset after a
//! further write does.

use std::future::pending;
use std::io;
use std::io::IoSlice;
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

#[derive(Clone)]
pub(crate) struct Socket {
    stream: Arc<TcpStream>,
    has_tls: bool,
}

impl Socket {
    pub(crate) fn new(stream: TcpStream, has_tls: bool) -> Self {
        // Responses and events are written whole, so Nagle's algorithm would only delay them.
        let _ = stream.set_nodelay(true);
        Self { stream: Arc::new(stream), has_tls }
    }

    /// Waits for the next byte, and leaves it unread. `None` if the input has ended.
    pub(crate) async fn peek(&self) -> Option<u8> {
        let mut byte = [0];
        match self.stream.peek(&mut byte).await {
            Ok(1..) => Some(byte[0]),
            _ => None,
        }
    }

    /// Completes when the client has closed its sending side, or both sides. Never completes if a further
    /// request arrives first.
    ///
    /// With TLS, any input counts as the end: a client closes with an encrypted alert, which looks like a request.
    pub(crate) async fn input_ended(&self) {
        if self.peek().await.is_some() && !self.has_tls {
            pending().await
        }
    }

    /// Completes when the connection is reset.
    pub(crate) async fn reset(&self) {
        let _ = self.stream.ready(Interest::ERROR).await;
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.stream.poll_read_ready(cx))?;

            // A short read has emptied the socket. Telling the runtime so saves a system call for each request.
            let mut is_short = false;
            let result = self.stream.try_io(Interest::READABLE, || {
                let read = self.stream.try_read_buf(buffer)?;
                is_short = cfg!(target_os = "linux") && read > 0 && buffer.remaining() > 0;
                if is_short { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            match result {
                _ if is_short => return Poll::Ready(Ok(())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.stream.poll_write_ready(cx))?;
            match self.stream.try_write_vectored(slices) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(SockRef::from(&*self.stream).shutdown(Shutdown::Write))
    }
}
