//! Gossip streams.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quinn::{RecvStream, SendStream, VarInt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::link::{Link, error};

/// First byte in each direction of a stream. It proves that the other end is there, as the handshake of TCP does.
const GREETING: u8 = 1;

pub(super) struct Stream {
    pub(super) link: Arc<Link>,
    _in_use: Arc<()>,
    send: SendStream,
    receive: RecvStream,
    is_finished: bool,
}

impl Stream {
    pub(super) fn new(link: &Arc<Link>, (send, receive): (SendStream, RecvStream)) -> Self {
        Self { link: link.clone(), _in_use: link.in_use.clone(), send, receive, is_finished: false }
    }

    /// Exchanges greetings with the peer.
    pub(super) async fn greeted(mut self) -> io::Result<Self> {
        self.write_all(&[GREETING]).await?;
        if self.read_u8().await? != GREETING {
            return Err(io::Error::other("the peer uses another protocol"));
        }
        Ok(self)
    }

    /// Replaces the error of a stream by the reason why its connection was lost.
    fn explain(&self, err: io::Error) -> io::Error {
        self.link.connection.close_reason().map_or(err, |reason| error(&reason))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.is_finished {
            let _ = self.send.reset(VarInt::from_u32(0));
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        AsyncRead::poll_read(Pin::new(&mut this.receive), cx, buf).map_err(|err| this.explain(err))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes).map_err(|err| self.explain(err))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_finished = true;
        Poll::Ready(self.send.finish().map_err(io::Error::from))
    }
}
