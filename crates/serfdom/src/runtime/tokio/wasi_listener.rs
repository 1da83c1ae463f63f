//! Accepts connections under WASI, where tokio's own `accept` fails with "invalid argument" and that of `std` works.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::task::{Context, Poll, ready};
use std::{io, net};

use tokio::net::TcpStream;

/// The socket poses as a stream, because tokio's listener cannot wait for a connection without accepting it.
pub(super) struct TcpListener(Option<TcpStream>);

impl TcpListener {
    pub(super) fn from_std(listener: net::TcpListener) -> io::Result<Self> {
        Ok(Self(Some(TcpStream::from_std(OwnedFd::from(listener).into())?)))
    }

    pub(super) fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        loop {
            ready!(self.0.as_ref().ok_or(io::ErrorKind::NotConnected)?.poll_read_ready(cx))?;
            match self.accept() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let socket = self.0.take().ok_or(io::ErrorKind::NotConnected)?.into_std()?;
        let listener = net::TcpListener::from(OwnedFd::from(socket));
        let accepted = listener.accept();
        *self = Self::from_std(listener)?;

        let (stream, from) = accepted?;
        stream.set_nonblocking(true)?;
        Ok((TcpStream::from_std(stream)?, from))
    }
}
