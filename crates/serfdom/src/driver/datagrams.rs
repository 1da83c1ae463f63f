//! Moves datagrams between the gossip socket and the machine.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use serfdom_proto::swim::{Backoff, Input, Instant, Machine, Transmit};

use crate::clock::Clock;
use crate::driver::diagnostics::Diagnostics;
use crate::net::{Datagrams, SOCKET_PAUSES, is_delivery_error, would_block};

/// Size of the receive buffer. The largest possible datagram fits.
const DATAGRAM_MAX: usize = 64 << 10;
/// Limit for the datagrams that wait for the kernel. Beyond it the oldest is dropped, because gossip repeats
/// messages.
const UNSENT_MAX: usize = 1024;

/// The gossip socket, with its buffers.
pub(super) struct DatagramSocket {
    socket: Box<dyn Datagrams>,
    receive_buffer: Box<[u8]>,
    /// Datagrams that wait until the kernel accepts more.
    unsent: VecDeque<Transmit>,
    paused_until: Option<Instant>,
    backoff: Backoff,
    clock: Clock,
}

/// Why [`DatagramSocket::receive`] has returned.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// No datagram can be read at the moment.
    All,
    /// The limit was reached, so more datagrams may be waiting.
    Limit,
}

impl DatagramSocket {
    pub(super) fn new(socket: Box<dyn Datagrams>, clock: Clock) -> Self {
        Self {
            socket,
            receive_buffer: vec![0; DATAGRAM_MAX].into(),
            unsent: VecDeque::new(),
            paused_until: None,
            backoff: SOCKET_PAUSES,
            clock,
        }
    }

    /// After a failed receive, the socket is not read until this time.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// Waits until a datagram may be received or a waiting one may be sent. Errors of the socket are handled
    /// when it is used.
    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_writable = !self.unsent.is_empty() && self.socket.poll_writable(cx).is_ready();
        let is_readable = self.paused_until.is_none() && self.socket.poll_readable(cx).is_ready();
        if is_writable || is_readable { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Feeds at most `limit` waiting datagrams to the machine.
    pub(super) fn receive(
        &mut self,
        limit: usize,
        machine: &mut impl Machine,
        diagnostics: &mut Diagnostics,
    ) -> Received {
        if self.paused_until.is_some_and(|until| self.clock.now() < until) {
            return Received::All;
        }
        self.paused_until = None;

        for _ in 0..limit {
            match self.socket.try_receive(&mut self.receive_buffer) {
                Ok((len, from)) => {
                    self.backoff.reset();
                    let bytes = &mut self.receive_buffer[..len];
                    let input = match self.socket.certificate() {
                        Some(certificate) => Input::CertifiedDatagram { from, certificate, bytes },
                        None => Input::Datagram { from, bytes },
                    };
                    machine.handle(self.clock.now(), input);
                }
                Err(error) if would_block(&error) => return Received::All,
                Err(error) if is_delivery_error(&error) => {}
                Err(error) => {
                    diagnostics.record_receive_error(self.clock.now(), &error);
                    self.paused_until = Some(self.clock.now() + self.backoff.next_pause());
                    return Received::All;
                }
            }
        }
        Received::Limit
    }

    /// Sends a datagram, or queues it behind those that wait for the kernel.
    pub(super) fn send(
        &mut self,
        transmit: Transmit,
        machine: &mut impl Machine,
        diagnostics: &mut Diagnostics,
    ) {
        let is_blocked = !self.unsent.is_empty();
        self.unsent.push_back(transmit);

        if !is_blocked {
            self.flush(machine, diagnostics);
        } else if self.unsent.len() > UNSENT_MAX {
            self.unsent.pop_front();
            diagnostics.count_dropped_datagram();
        }
    }

    /// Hands waiting datagrams to the kernel, in their order, until it accepts no more. The machine gets
    /// their buffers back.
    pub(super) fn flush(&mut self, machine: &mut impl Machine, diagnostics: &mut Diagnostics) {
        while let Some(transmit) = self.unsent.pop_front() {
            match self.socket.try_send(&transmit.to, transmit.node.as_ref(), &transmit.bytes) {
                Ok(()) => {}
                Err(error) if would_block(&error) => {
                    self.unsent.push_front(transmit);
                    return;
                }
                // The machine's probes detect unreachable members.
                Err(error) => diagnostics.record_send_error(self.clock.now(), &transmit.to, &error),
            }
            machine.recycle(transmit.bytes);
        }
    }

    pub(super) async fn close(self) {
        self.socket.close().await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, ErrorKind};

    use serfdom_proto::swim::{Address, Name, Output, Reason};

    use super::*;

    /// Fails each receive and each send with one kind of error.
    struct Failing(ErrorKind);

    impl Datagrams for Failing {
        fn poll_readable(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn try_receive(&mut self, _: &mut [u8]) -> io::Result<(usize, Address)> {
            Err(self.0.into())
        }

        fn try_send(&mut self, _: &Address, _: Option<&Name>, _: &[u8]) -> io::Result<()> {
            Err(self.0.into())
        }
    }

    fn failing(kind: ErrorKind) -> DatagramSocket {
        let clock = Clock::new(&crate::runtime::current().unwrap());
        DatagramSocket::new(Box::new(Failing(kind)), clock)
    }

    struct Idle;

    impl Machine for Idle {
        type Command = ();
        type Event = ();

        fn handle(&mut self, _: Instant, _: Input<'_, ()>) {}

        fn poll(&mut self) -> Output<()> {
            Output::Timeout(None, Reason::Idle)
        }
    }

    #[tokio::test]
    async fn full_queue_drops_its_oldest_datagrams() {
        let mut socket = failing(ErrorKind::WouldBlock);
        let mut diagnostics = Diagnostics::default();

        for port in 0..UNSENT_MAX as u16 + 3 {
            let transmit = Transmit { to: Address::new(&[127, 0, 0, 1], port), node: None, bytes: vec![1] };
            socket.send(transmit, &mut Idle, &mut diagnostics);
        }

        assert_eq!(diagnostics.stats().datagrams_dropped, 3);
        assert_eq!(socket.unsent[0].to.port, 3);
    }

    #[tokio::test]
    async fn failed_receive_pauses_the_socket() {
        let mut socket = failing(ErrorKind::OutOfMemory);
        let mut diagnostics = Diagnostics::default();

        assert_eq!(socket.receive(8, &mut Idle, &mut diagnostics), Received::All);
        assert_eq!(diagnostics.stats().receive_errors, 1);
        assert!(socket.paused_until().is_some());
    }

    #[tokio::test]
    async fn report_of_an_undelivered_datagram_is_no_failure() {
        let mut socket = failing(ErrorKind::ConnectionRefused);
        let mut diagnostics = Diagnostics::default();

        assert_eq!(socket.receive(8, &mut Idle, &mut diagnostics), Received::Limit);
        assert_eq!(diagnostics.stats().receive_errors, 0);
        assert_eq!(socket.paused_until(), None);
    }
}
