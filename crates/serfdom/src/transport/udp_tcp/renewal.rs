//! A UDP socket that is replaced when its send buffer is full.
//!
//! Linux keeps the datagrams for a neighbour that does not answer ARP for some seconds, and charges them to their
//! socket. One such neighbour can fill the buffer, and the socket then sends nothing to any peer, not even acks. A
//! larger buffer is no remedy: the usual `net.core.wmem_max` has room for two neighbours. A new socket on the same
//! port has an empty buffer.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use serfdom_proto::swim::{Address, Name};
use socket2::{Domain, SockRef, Socket, Type};

use super::sockets::{RECEIVE_BUFFER, negotiate_size};
use crate::net::{Datagrams, for_socket, would_block};
use crate::runtime::Runtime;

/// Minimum time between two replacements, so that a saturated link still slows the node down. It is far below the
/// time that peers wait for an ack.
const INTERVAL_MIN: Duration = Duration::from_millis(20);

pub(super) struct RenewedUdp {
    runtime: Arc<dyn Runtime>,
    local: SocketAddr,
    /// The current socket, as the runtime has registered it.
    registered: Box<dyn Datagrams>,
    /// The same socket without the runtime, which may report a full buffer without a system call.
    socket: UdpSocket,
    /// The replaced socket, until all its received datagrams are read.
    previous: Option<UdpSocket>,
    renew_after: Instant,
    on_renewal: OnRenewal,
}

type OnRenewal = Box<dyn Fn(&UdpSocket) + Send>;

impl RenewedUdp {
    /// Takes over a bound socket, which is in non-blocking mode.
    pub(super) fn boxed(
        socket: UdpSocket,
        runtime: &Arc<dyn Runtime>,
        on_renewal: OnRenewal,
    ) -> io::Result<Box<dyn Datagrams>> {
        Ok(Box::new(Self { on_renewal, ..Self::new(socket, runtime)? }))
    }

    fn new(socket: UdpSocket, runtime: &Arc<dyn Runtime>) -> io::Result<Self> {
        Ok(Self {
            runtime: runtime.clone(),
            local: socket.local_addr()?,
            registered: runtime.udp(socket.try_clone()?)?,
            socket,
            previous: None,
            renew_after: Instant::now(),
            on_renewal: Box::new(|_| {}),
        })
    }

    /// Replaces the socket. After an error the old one stays in use.
    fn renew(&mut self) -> io::Result<()> {
        self.renew_after = Instant::now() + INTERVAL_MIN;
        let socket = bind_beside(&self.socket, self.local)?;
        self.registered = self.runtime.udp(socket.try_clone()?)?;
        (self.on_renewal)(&socket);
        self.previous = Some(std::mem::replace(&mut self.socket, socket));
        Ok(())
    }

    fn may_renew(&self) -> bool {
        self.previous.is_none() && self.renew_after <= Instant::now()
    }
}

/// Binds a second socket to the address of `old`. Only during this call can other sockets of this user do the same.
fn bind_beside(old: &UdpSocket, local: SocketAddr) -> io::Result<UdpSocket> {
    let old = SockRef::from(old);
    let new = Socket::new(Domain::for_address(local), Type::DGRAM, None)?;
    new.set_nonblocking(true)?;
    if local.is_ipv6() {
        new.set_only_v6(old.only_v6()?)?;
    }
    negotiate_size(RECEIVE_BUFFER, |size| new.set_recv_buffer_size(size))?;

    new.set_reuse_port(true)?;
    old.set_reuse_port(true)?;
    let bound = new.bind(&local.into());
    old.set_reuse_port(false)?;
    new.set_reuse_port(false)?;
    bound.map(|()| new.into())
}

impl Datagrams for RenewedUdp {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.previous.is_some() { Poll::Ready(Ok(())) } else { self.registered.poll_readable(cx) }
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)> {
        if let Some(previous) = &self.previous
            && let Ok((len, from)) = previous.recv_from(buffer)
        {
            return Ok((len, from.into()));
        }
        self.previous = None;
        self.registered.try_receive(buffer)
    }

    /// Does not wake for the end of [`INTERVAL_MIN`]: the driver also tries to send after each input and deadline.
    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.registered.poll_writable(cx)
    }

    fn try_send(&mut self, to: &Address, node: Option<&Name>, bytes: &[u8]) -> io::Result<()> {
        match self.registered.try_send(to, node, bytes) {
            Err(error) if would_block(&error) => {}
            sent => return sent,
        }

        let to = for_socket(to, self.local)?;
        let mut sent = self.socket.send_to(bytes, to);
        if sent.as_ref().is_err_and(would_block) && self.may_renew() && self.renew().is_ok() {
            sent = self.socket.send_to(bytes, to);
        }
        sent.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use crate::testing::within;
    use crate::transport::udp_tcp::bind_udp;

    async fn receive(udp: &mut RenewedUdp) -> u8 {
        let mut buffer = [0];
        loop {
            within(poll_fn(|cx| udp.poll_readable(cx))).await.unwrap();
            if udp.try_receive(&mut buffer).is_ok() {
                return buffer[0];
            }
        }
    }

    #[tokio::test]
    async fn renewed_socket_keeps_its_port_and_its_received_datagrams() {
        for bind in ["127.0.0.1:0", "0.0.0.0:0"] {
            let socket = bind_udp(bind.parse().unwrap()).unwrap();
            let mut udp = RenewedUdp::new(socket, &crate::runtime::current().unwrap()).unwrap();
            let address = SocketAddr::from(([127, 0, 0, 1], udp.local.port()));
            let peer = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();

            for round in 0..3 {
                peer.send_to(&[1], address).await.unwrap();
                udp.renew().unwrap();
                peer.send_to(&[2], address).await.unwrap();
                assert_eq!(receive(&mut udp).await + receive(&mut udp).await, 3, "{bind}, round {round}");
                assert!(udp.try_receive(&mut [0]).is_err() && udp.previous.is_none());

                udp.try_send(&peer.local_addr().unwrap().into(), None, b"x").unwrap();
                assert_eq!(within(peer.recv_from(&mut [0])).await.unwrap(), (1, address));
            }

            let other = Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
            other.set_reuse_port(true).unwrap();
            assert_eq!(other.bind(&address.into()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        }
    }
}
