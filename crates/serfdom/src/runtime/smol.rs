//! Runs nodes on smol.

use std::future::ready;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use serfdom_proto::swim::{Address, Name};
use smol::net::TcpStream;
use smol::{Async, Timer};
use tokio_util::compat::FuturesAsyncReadCompatExt;

use super::Runtime;
use crate::net::{Boxed, Connecting, Connection, Datagrams, Listener, for_socket, would_block};

/// The global executor of [smol](https://docs.rs/smol). It has its own threads: `SMOL_THREADS` sets their
/// number, which defaults to 1.
///
/// Needs the feature `smol`.
///
/// ```no_run
/// use std::sync::Arc;
///
/// use serfdom::runtime::Smol;
/// use serfdom::{Config, Serf};
///
/// let config = Config { runtime: Some(Arc::new(Smol)), ..Config::lan("web-1") };
/// let (serf, events) = smol::block_on(Serf::start(config))?;
/// # Ok::<(), serfdom::StartError>(())
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Smol;

impl Runtime for Smol {
    fn spawn(&self, task: Boxed<()>) {
        smol::spawn(task).detach();
    }

    fn unblock(&self, work: Box<dyn FnOnce() + Send>) {
        smol::unblock(work).detach();
    }

    fn sleep_until(&self, at: Instant) -> Boxed<()> {
        Box::pin(async move { _ = Timer::at(at).await })
    }

    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn Datagrams>> {
        let local = socket.local_addr()?;
        Ok(Box::new(Udp { socket: Async::new_nonblocking(socket)?, local }))
    }

    fn listen(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Async::new_nonblocking(listener)?))
    }

    fn connect(&self, to: SocketAddr) -> Connecting {
        Box::pin(async move { Ok(connection(TcpStream::connect(to).await?)) })
    }
}

fn connection(stream: TcpStream) -> Connection {
    // Requests and replies are written whole, so Nagle's algorithm would only delay them.
    let _ = stream.set_nodelay(true);
    let ends = stream.local_addr().ok().zip(stream.peer_addr().ok());
    Connection { ends, ..Connection::new(stream.compat()) }
}

struct Udp {
    socket: Async<UdpSocket>,
    local: SocketAddr,
}

impl Datagrams for Udp {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_readable(cx)
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)> {
        self.socket.get_ref().recv_from(buffer).map(|(len, from)| (len, from.into()))
    }

    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_writable(cx)
    }

    fn try_send(&mut self, to: &Address, _node: Option<&Name>, bytes: &[u8]) -> io::Result<()> {
        self.socket.get_ref().send_to(bytes, for_socket(to, self.local)?).map(drop)
    }
}

impl Listener for Async<TcpListener> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        loop {
            match self.get_ref().accept() {
                Ok((stream, from)) => {
                    let connected = Async::new(stream).map(|stream| connection(stream.into()));
                    return Poll::Ready(Ok((Box::pin(ready(connected)), from.into())));
                }
                Err(error) if would_block(&error) => ready!(Self::poll_readable(self, cx))?,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}
