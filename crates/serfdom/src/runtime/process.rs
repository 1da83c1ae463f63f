//! The runtime of a node on an in-memory network. It stands for the node's process, which a test can kill.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::Instant;

use serfdom_proto::swim::Rng;

use super::Runtime;
use super::sealed::Sealed;
use crate::mutex::Mutex;
use crate::net::{Boxed, Connecting, Datagrams, Listener};
use crate::signal::Changes;

#[derive(Debug)]
pub struct Process {
    pub(crate) host: Arc<dyn Runtime>,
    /// Has a change from the kill on.
    pub(crate) kill: Changes,
    pub(crate) seeded: Option<Seeded>,
}

/// What replaces the system's random numbers and date.
#[derive(Debug)]
pub(crate) struct Seeded {
    pub(crate) rng: Mutex<Rng>,
    /// When the first node of the network started.
    pub(crate) origin: Instant,
}

impl Process {
    pub(crate) fn seeded(&self) -> Option<&Seeded> {
        self.seeded.as_ref()
    }
}

impl Runtime for Process {
    fn spawn(&self, task: Boxed<()>) {
        let mut kill = self.kill.clone();
        self.host.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                Some(()) = kill.next() => {}
                () = task => {}
            }
        }));
    }

    fn unblock(&self, work: Box<dyn FnOnce() + Send>) {
        self.host.unblock(work);
    }

    fn now(&self) -> Instant {
        self.host.now()
    }

    fn sleep_until(&self, at: Instant) -> Boxed<()> {
        self.host.sleep_until(at)
    }

    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn Datagrams>> {
        self.host.udp(socket)
    }

    fn listen(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        self.host.listen(listener)
    }

    fn connect(&self, to: SocketAddr) -> Connecting {
        self.host.connect(to)
    }

    fn process(&self, _: Sealed) -> Option<&Self> {
        Some(self)
    }
}
