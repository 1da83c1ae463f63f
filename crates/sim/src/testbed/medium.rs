//! What all hosts share: the time, the schedule, the links and the addresses. It carries single packets.

use std::mem;
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use serfdom_proto::swim::{Address, Instant, Rng};

use crate::network::{Link, Network, NodeIndex, Traffic};
use crate::queue::Queue;
use crate::testbed::interface::{Firewall, INTERFACE_QUEUE, Interface};
use crate::testbed::message::{Message, Scheduled};

/// Size of the IPv4 and UDP headers of a datagram in bytes.
const HEADERS: usize = 28;
/// The longest additional delay of a reordered datagram, as a multiple of its latency.
const REORDERING_DELAY: f64 = 4.0;

/// The network below datagrams and streams, with the clock that orders everything on it.
#[derive(Debug)]
pub(super) struct Medium {
    pub(super) network: Network,
    pub(super) traffic: Traffic,
    now: Instant,
    schedule: Queue<Scheduled>,
    rng: Rng,
    interfaces: Vec<Interface>,
    /// The host that receives the packets for each address.
    routes: HashMap<Address, NodeIndex, FixedState>,
}

impl Medium {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            network: Network::default(),
            traffic: Traffic::default(),
            now: Instant::from_nanos(1),
            schedule: Queue::EMPTY,
            rng,
            interfaces: Vec::new(),
            routes: HashMap::default(),
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.now
    }

    pub(super) fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Advances the time. An earlier time has no effect.
    pub(super) fn advance_to(&mut self, time: Instant) {
        self.now = self.now.max(time);
    }

    pub(super) fn plan(&mut self, time: Instant, entry: Scheduled) {
        self.schedule.plan(time, entry);
    }

    /// Removes the earliest entry that is planned up to this time.
    pub(super) fn pop(&mut self, until: Instant) -> Option<(Instant, Scheduled)> {
        self.schedule.pop(until)
    }

    /// The time of the earliest entry, except for wake-ups: they stay planned when their reason is gone.
    pub(super) fn next_entry(&self) -> Option<Instant> {
        let mut entries = self.schedule.iter();
        let (time, _) = entries.find(|(_, entry)| !matches!(entry, Scheduled::Wake(_)))?;
        Some(time)
    }

    /// Adds the interface of a new host. It has no route yet.
    pub(super) fn add_interface(&mut self, addr: Address) {
        self.interfaces.push(Interface::new(addr));
    }

    pub(super) fn addr(&self, at: NodeIndex) -> &Address {
        &self.interfaces[at].addr
    }

    /// Changes the address of a host, and removes its route. Another host may have taken the old address.
    pub(super) fn set_addr(&mut self, at: NodeIndex, addr: Address) {
        let old = mem::replace(&mut self.interfaces[at].addr, addr);
        if self.route(&old) == Some(at) {
            self.routes.remove(&old);
        }
    }

    /// Routes the address of a host to it, even if another host has the same address.
    pub(super) fn add_route(&mut self, at: NodeIndex) {
        self.routes.insert(self.addr(at).clone(), at);
    }

    /// The host that receives the packets for this address.
    pub(super) fn route(&self, addr: &Address) -> Option<NodeIndex> {
        self.routes.get(addr).copied()
    }

    pub(super) fn set_firewall(&mut self, at: NodeIndex, firewall: Firewall) {
        self.interfaces[at].firewall = firewall;
    }

    /// Whether a firewall rejects new traffic from one host to another.
    fn is_rejected(&self, from: NodeIndex, to: NodeIndex) -> bool {
        let rejects_outgoing = self.interfaces[from].firewall == Firewall::RejectsAll;
        let rejects_incoming = self.interfaces[to].firewall != Firewall::Open;
        rejects_outgoing || rejects_incoming
    }

    /// Whether a firewall refuses connections from one host to another.
    pub(super) fn refuses_streams(&self, from: NodeIndex, to: NodeIndex) -> bool {
        let has_fault = self.network.faults.get(&to).is_some_and(|fault| fault.refuses_streams);
        has_fault || self.is_rejected(from, to)
    }

    /// Sends a datagram, which the network may lose, duplicate or delay. Returns the buffer of a lost one.
    pub(super) fn send_datagram(&mut self, from: NodeIndex, to: &Address, bytes: Vec<u8>) -> Option<Vec<u8>> {
        let size = bytes.len() + HEADERS;
        self.traffic.datagrams += 1;
        self.traffic.bytes += size as u64;

        let Some(to) = self.route(to) else {
            self.traffic.lost += 1;
            return Some(bytes);
        };

        let link = self.network.link(from, to);
        let exceeds_mtu = link.mtu.is_some_and(|mtu| bytes.len() > mtu);
        if exceeds_mtu || self.is_rejected(from, to) {
            self.traffic.lost += 1;
            return Some(bytes);
        }

        let sent = self.interfaces[from].transmit(self.now, &link, size);
        if sent.since(self.now) > INTERFACE_QUEUE {
            self.traffic.dropped += 1;
            return Some(bytes);
        }

        if self.draw_chance(link.duplication)
            && let Some(delay) = self.draw_datagram_delay(&link)
        {
            let duplicate = Message::Datagram { from, to, bytes: bytes.clone() };
            self.plan(sent + delay, Scheduled::Arrival(duplicate));
        }

        let Some(delay) = self.draw_datagram_delay(&link) else { return Some(bytes) };
        self.plan(sent + delay, Scheduled::Arrival(Message::Datagram { from, to, bytes }));
        None
    }

    /// Draws the time that one copy of a datagram takes. Counts the copy and returns `None` if it is lost.
    fn draw_datagram_delay(&mut self, link: &Link) -> Option<Duration> {
        if self.draw_chance(link.loss) {
            self.traffic.lost += 1;
            return None;
        }

        let mut delay = link.time(&mut self.rng);
        if self.draw_chance(link.reordering) {
            delay += delay.mul_f64(REORDERING_DELAY * self.rng.unit());
        }
        Some(delay)
    }

    /// Draws how many of these packets the link loses.
    pub(super) fn draw_losses(&mut self, link: &Link, packets: usize) -> usize {
        let mut lost = 0;
        for _ in 0..packets {
            if self.draw_chance(link.loss) {
                lost += 1;
            }
        }
        lost
    }

    /// Sends packets of a stream that have this size together. Returns when they arrive.
    pub(super) fn send_stream_packets(&mut self, from: NodeIndex, link: &Link, size: usize) -> Instant {
        self.traffic.bytes += size as u64;
        self.traffic.stream_bytes += size as u64;

        let sent = self.interfaces[from].transmit(self.now, link, size);
        sent + link.time(&mut self.rng)
    }

    /// When all data that a host has sent so far has left its interface. It is not in the past.
    pub(super) fn flush_time(&self, at: NodeIndex) -> Instant {
        self.now.max(self.interfaces[at].sending_until())
    }

    /// Returns true with this probability. A certain result uses no random number.
    fn draw_chance(&mut self, probability: f64) -> bool {
        probability > 0.0 && (probability >= 1.0 || self.rng.unit() < probability)
    }
}
