//! The network interface of a host: its address, its firewall and its send queue.

use std::time::Duration;

use serfdom_proto::swim::{Address, Instant};

use crate::network::Link;

/// Longest time that a datagram waits in the send queue of an interface. Beyond it, datagrams are dropped.
pub(super) const INTERFACE_QUEUE: Duration = Duration::from_secs(1);

/// What the firewall of a host rejects. It drops such datagrams, and refuses such connections at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Firewall {
    /// The firewall rejects nothing.
    #[default]
    Open,
    /// It rejects everything that is sent to the node's port. The node can still open streams, and receives
    /// their replies.
    RejectsIncoming,
    /// It also rejects everything that the node sends.
    RejectsAll,
}

#[derive(Debug)]
pub(super) struct Interface {
    pub(super) addr: Address,
    pub(super) firewall: Firewall,
    sending_until: Instant,
}

impl Interface {
    pub(super) fn new(addr: Address) -> Self {
        Self { addr, firewall: Firewall::Open, sending_until: Instant::ZERO }
    }

    /// When all data sent so far has left the interface.
    pub(super) fn sending_until(&self) -> Instant {
        self.sending_until
    }

    /// Queues this number of bytes. Returns when they have left the interface.
    pub(super) fn transmit(&mut self, now: Instant, link: &Link, size: usize) -> Instant {
        let Some(bandwidth) = link.bandwidth else { return now };

        let begins = self.sending_until.max(now);
        if begins.since(now) > INTERFACE_QUEUE {
            // The queue is full. A dropped datagram takes no time. Streams wait for their turn.
            return begins + Duration::from_millis(1);
        }

        let seconds = size as f64 / bandwidth.max(1) as f64;
        self.sending_until = begins + Duration::from_secs_f64(seconds);
        self.sending_until
    }
}
