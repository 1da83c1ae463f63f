//! WebAssembly without tokio's sockets. Nodes can still use the in-memory network, or a transport of the program.

use std::future::ready;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

use tokio::runtime::Handle;

use crate::net::{Connecting, Datagrams, Listener};

pub(super) fn udp(_: &Handle, _: UdpSocket) -> io::Result<Box<dyn Datagrams>> {
    Err(unsupported())
}

pub(super) fn listen(_: &Handle, _: TcpListener) -> io::Result<Box<dyn Listener>> {
    Err(unsupported())
}

pub(super) fn connect(_: &Handle, _: SocketAddr) -> Connecting {
    Box::pin(ready(Err(unsupported())))
}

fn unsupported() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "sockets need the target wasm32-wasip2 and RUSTFLAGS='--cfg tokio_unstable'",
    )
}
