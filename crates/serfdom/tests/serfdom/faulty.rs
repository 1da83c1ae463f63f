//! A transport that fails regularly in every operation. The node must count and report each failure, and
//! continue.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use serfdom::net::{Connecting, Connection, Datagrams, Dialer, Listener, Stream};
use serfdom::runtime::Runtime;
use serfdom::transport::{BindError, Memory, Sockets, Transport};
use serfdom::{Address, Config, Event, Name, Serf, Status};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::cluster::{addr, becomes, config};
use crate::{on_both, within};

/// An in-memory network in which every n-th call fails.
#[derive(Debug, Clone)]
struct Faulty {
    network: Memory,
    faults: Faults,
}

/// Counts the calls of one kind. A clone starts at zero.
#[derive(Debug)]
struct Faults {
    every: u64,
    calls: AtomicU64,
}

impl Clone for Faults {
    fn clone(&self) -> Self {
        Self { every: self.every, calls: AtomicU64::new(0) }
    }
}

impl Faults {
    fn next(&self) -> io::Result<()> {
        match (self.calls.fetch_add(1, Relaxed) + 1) % self.every {
            0 => Err(io::Error::other("the network is on fire")),
            _ => Ok(()),
        }
    }
}

/// A wrapped socket, listener or connection.
struct Part<T: ?Sized> {
    coming: Faults,
    going: Faults,
    part: Box<T>,
}

impl<T: ?Sized> Part<T> {
    fn new(faults: &Faults, part: Box<T>) -> Self {
        Self { coming: faults.clone(), going: faults.clone(), part }
    }
}

impl Faulty {
    fn every(every: u64) -> Self {
        Self { network: Memory::new(), faults: Faults { every, calls: AtomicU64::new(0) } }
    }
}

impl Transport for Faulty {
    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        let Sockets { local, datagrams, listener, dialer } = self.network.bind(addr, runtime)?;
        let faults = self.faults.clone();
        Ok(Sockets {
            local,
            datagrams: Box::new(Part::new(&faults, datagrams)),
            listener: Box::new(Part::new(&faults, listener)),
            dialer: Arc::new(MemoryDialer { faults, dialer }),
        })
    }
}

impl Datagrams for Part<dyn Datagrams> {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.part.poll_readable(cx)
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)> {
        let received = self.part.try_receive(buffer)?;
        self.coming.next().map(|()| received)
    }

    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.part.poll_writable(cx)
    }

    fn try_send(&mut self, to: &Address, node: Option<&Name>, bytes: &[u8]) -> io::Result<()> {
        self.going.next()?;
        self.part.try_send(to, node, bytes)
    }
}

impl Listener for Part<dyn Listener> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        let accepted = ready!(self.part.poll_accept(cx));
        let faults = &self.coming;
        Poll::Ready(faults.next().and(accepted).map(|(connecting, from)| (wrap(connecting, faults), from)))
    }
}

fn wrap(connecting: Connecting, faults: &Faults) -> Connecting {
    let faults = faults.clone();
    Box::pin(async move {
        let connection = connecting.await?;
        Ok(Connection { stream: Box::new(Part::new(&faults, connection.stream)), ..connection })
    })
}

struct MemoryDialer {
    faults: Faults,
    dialer: Arc<dyn Dialer>,
}

impl Dialer for MemoryDialer {
    fn dial(&self, to: Address, node: Option<Name>) -> Connecting {
        match self.faults.next() {
            Ok(()) => wrap(self.dialer.dial(to, node), &self.faults),
            Err(fault) => Box::pin(std::future::ready(Err(fault))),
        }
    }
}

impl AsyncRead for Part<dyn Stream> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Read at most 64 bytes at a time, so that a transfer can fail halfway.
        let mut bytes = [0; 64];
        let mut some = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut self.part).poll_read(cx, &mut some))?;
        buffer.put_slice(some.filled());
        Poll::Ready(self.coming.next())
    }
}

impl AsyncWrite for Part<dyn Stream> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.going.next()?;
        Pin::new(&mut self.part).poll_write(cx, &bytes[..bytes.len().min(64)])
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.part).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.going.next()?;
        Pin::new(&mut self.part).poll_shutdown(cx)
    }
}

fn faulty(every: u64) -> impl Fn(&str) -> Config {
    let network = Arc::new(Faulty::every(every));
    move |name| Config { transport: network.clone(), ..config(name, "127.0.0.1:0") }
}

/// A full state needs more reads than a connection survives in this test.
#[test]
fn broken_connection_fails_join_with_its_error() {
    on_both(async || {
        let config = faulty(3);
        let (a, _) = Serf::start(config("a")).await.unwrap();
        let (b, _) = Serf::start(config("b")).await.unwrap();
        for _ in 0..3 {
            let error = within(b.join([addr(&a)])).await.unwrap_err();
            assert!(serfdom::text::with_causes(&error).contains("the network is on fire"), "{error}");
        }
        assert_eq!(a.members().len(), 1);
    });
}

#[test]
fn datagram_errors_are_counted_and_node_continues() {
    on_both(async || {
        let config = faulty(40);
        let (a, mut events) = Serf::start(config("a")).await.unwrap();
        let (b, _) = Serf::start(config("b")).await.unwrap();
        within(b.join([addr(&a)])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        // Repeat until both nodes have seen errors and an event has arrived anyway.
        within(async {
            let mut told = 0;
            loop {
                b.user_event("again", b"", false).await.unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
                while let Some(event) = events.try_recv() {
                    told += usize::from(matches!(event, Event::User(_)));
                }
                let sending = b.stats().driver;
                let receiving = a.stats().driver;
                if told > 0 && sending.send_errors > 0 && receiving.receive_errors > 0 {
                    break;
                }
            }
        })
        .await;
    });
}
