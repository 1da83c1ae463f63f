//! Tokio's sockets.

use std::future::{poll_fn, ready};
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};

use serfdom_proto::swim::{Address, Name};
#[cfg(not(target_os = "wasi"))]
use tokio::net::TcpListener;
use tokio::net::{TcpStream, UdpSocket};
use tokio::runtime::Handle;

#[cfg(target_os = "wasi")]
use super::wasi_listener::TcpListener;
use crate::net::{Connecting, Connection, Datagrams, Listener, for_socket};

pub(super) fn udp(runtime: &Handle, socket: std::net::UdpSocket) -> io::Result<Box<dyn Datagrams>> {
    let _inside = runtime.enter();
    let local = socket.local_addr()?;
    Ok(Box::new(Udp { socket: UdpSocket::from_std(socket)?, local }))
}

pub(super) fn listen(runtime: &Handle, listener: std::net::TcpListener) -> io::Result<Box<dyn Listener>> {
    let _inside = runtime.enter();
    Ok(Box::new(Tcp { listener: TcpListener::from_std(listener)?, runtime: runtime.clone() }))
}

pub(super) fn connect(runtime: &Handle, to: SocketAddr) -> Connecting {
    let runtime = runtime.clone();
    let mut connecting = Box::pin(TcpStream::connect(to));
    Box::pin(poll_fn(move |cx| {
        // See `poll_accept`.
        let _inside = runtime.enter();
        connecting.as_mut().poll(cx).map_ok(connection)
    }))
}

fn connection(stream: TcpStream) -> Connection {
    // Requests and replies are written whole, so Nagle's algorithm would only delay them.
    let _ = stream.set_nodelay(true);
    let ends = stream.local_addr().ok().zip(stream.peer_addr().ok());
    Connection { ends, ..Connection::new(stream) }
}

struct Udp {
    socket: UdpSocket,
    local: SocketAddr,
}

impl Datagrams for Udp {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_recv_ready(cx)
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)> {
        self.socket.try_recv_from(buffer).map(|(len, from)| (len, from.into()))
    }

    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_send_ready(cx)
    }

    fn try_send(&mut self, to: &Address, _node: Option<&Name>, bytes: &[u8]) -> io::Result<()> {
        self.socket.try_send_to(bytes, for_socket(to, self.local)?).map(drop)
    }
}

struct Tcp {
    listener: TcpListener,
    runtime: Handle,
}

impl Listener for Tcp {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        // The accepted socket registers with the current runtime. The caller may be in another one, or in none.
        let _inside = self.runtime.enter();
        let (stream, from) = ready!(self.listener.poll_accept(cx))?;
        Poll::Ready(Ok((Box::pin(ready(Ok(connection(stream)))), from.into())))
    }
}
