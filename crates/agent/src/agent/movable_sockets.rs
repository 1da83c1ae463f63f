//! Gossip sockets that can be replaced under a running node, when the address of their interface changes.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use serfdom::net::{Connecting, Datagrams, Listener};
use serfdom::transport::Sockets;
use serfdom::{Address, Name};

struct Current {
    datagrams: Box<dyn Datagrams>,
    listener: Box<dyn Listener>,
    /// The task that waits for a connection. The task that reads datagrams is the one that replaces the sockets.
    acceptor: Option<Waker>,
}

#[derive(Clone)]
struct Shared(Arc<Mutex<Current>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Current> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Replaces the sockets. It does not keep them open.
#[derive(derive_more::Debug)]
#[debug("MovableSockets")]
pub(super) struct MovableSockets(Weak<Mutex<Current>>);

impl MovableSockets {
    /// Returns the sockets for the node, too.
    pub(super) fn new(Sockets { local, datagrams, listener, dialer }: Sockets) -> (Self, Sockets) {
        let shared = Shared(Arc::new(Mutex::new(Current { datagrams, listener, acceptor: None })));
        let movable = Self(Arc::downgrade(&shared.0));
        (movable, Sockets { local, datagrams: Box::new(shared.clone()), listener: Box::new(shared), dialer })
    }

    pub(super) fn replace(&self, sockets: Sockets) {
        let Some(shared) = self.0.upgrade().map(Shared) else { return };

        let mut current = shared.lock();
        current.datagrams = sockets.datagrams;
        current.listener = sockets.listener;
        if let Some(acceptor) = current.acceptor.take() {
            acceptor.wake();
        }
    }
}

impl Datagrams for Shared {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.lock().datagrams.poll_readable(cx)
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, Address)> {
        self.lock().datagrams.try_receive(buffer)
    }

    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.lock().datagrams.poll_writable(cx)
    }

    fn try_send(&mut self, to: &Address, node: Option<&Name>, bytes: &[u8]) -> io::Result<()> {
        self.lock().datagrams.try_send(to, node, bytes)
    }
}

impl Listener for Shared {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Connecting, Address)>> {
        let mut current = self.lock();
        current.acceptor = Some(cx.waker().clone());
        current.listener.poll_accept(cx)
    }
}
