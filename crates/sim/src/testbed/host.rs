//! The environment of one node: its clock, socket buffers and disk, and whether its process runs.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serfdom_proto::serf::snapshot::{Replay, Snapshot, Write};
use serfdom_proto::serf::{Event, Node};
use serfdom_proto::swim::{Instant, Machine, Output, Rng, StreamId};

use crate::network::Link;
use crate::sim::Message;
use crate::testbed::streams::EndId;

/// Size of a node's receive buffer and of its send buffer for datagrams, in bytes, as the driver in `serfdom` requests.
const BUFFER_BYTES: usize = 2 << 20;
/// Bytes that a datagram takes in these buffers in addition to its payload.
const DATAGRAM_COST: usize = 256;
/// Longest time that a datagram waits in the send queue of a network interface. Beyond it, datagrams are dropped.
pub(crate) const INTERFACE_QUEUE: Duration = Duration::from_secs(1);
/// Interval at which the operating system writes unsynced data to disk.
const WRITE_OUT: Duration = Duration::from_secs(30);
const MILLION: i128 = 1_000_000;

/// How a stalled node behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stall {
    /// The process is suspended. Afterwards it reads its messages before its deadlines, like the driver in `serfdom`.
    Frozen,
    /// Deadlines run, but received and sent messages wait, as if the threads that send and receive were hanging.
    Deaf,
    /// The node runs until it sends, and blocks there. Received and sent messages wait. Afterwards the node sends, and
    /// handles its deadlines before it reads: when it reads an ack, the probe has already timed out.
    Blocked,
}

/// What the firewall of a host rejects. It drops such datagrams, and refuses such connections at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Firewall {
    /// Nothing.
    #[default]
    Open,
    /// Everything that is sent to the node's port. The node can still open streams, and receives their replies.
    RejectsIncoming,
    /// Everything that the node sends, too.
    RejectsAll,
}

/// A node and its environment.
#[derive(Debug, Default)]
pub(crate) struct Host {
    /// `None` while the process is down.
    pub(crate) node: Option<Box<Node>>,
    /// Number of times that the process was started.
    pub(crate) start_count: u32,
    /// A host with power refuses connections while the process is down. One without does not respond.
    pub(crate) powered_off: bool,
    pub(crate) firewall: Firewall,
    pub(crate) clock: Clock,
    /// The node's next deadline, by its own clock.
    pub(crate) due: Option<Instant>,
    /// Simulated time of the node's next wake-up.
    pub(crate) planned: Option<Instant>,
    /// The last time at which a deadline was handled, and how many were handled at that time.
    pub(crate) expired: (Instant, u32),
    pub(crate) stall: Option<Stall>,
    /// Number of stalls so far. With it, the end of a stall does not end a later one.
    pub(crate) stalls: u32,
    /// Time that the node needs for each received message.
    pub(crate) handling: Duration,
    /// When the node has finished the last received message.
    pub(crate) busy: Instant,
    pub(crate) inbox: Buffer<Message>,
    /// Messages that a deaf or blocked node has sent.
    pub(crate) outbox: Buffer<Output<Event>>,
    /// When all data sent so far has left the network interface.
    pub(crate) sending_until: Instant,
    /// The node's end of each open stream.
    pub(crate) streams: BTreeMap<StreamId, EndId>,
    accepted: u64,
    /// The snapshot file, if the configuration has one. It survives the process.
    pub(crate) disk: Disk,
}

impl Host {
    /// Whether the node handles its deadlines. A frozen node does not, nor does a node that blocks on a send.
    pub(crate) fn runs(&self) -> bool {
        let blocks = self.stall == Some(Stall::Blocked) && !self.outbox.is_empty();
        self.node.is_some() && self.stall != Some(Stall::Frozen) && !blocks
    }

    /// The ID of the next stream that a peer opens to this node.
    pub(crate) fn next_accepted(&mut self) -> StreamId {
        self.accepted += 1;
        StreamId(2 * self.accepted - 1)
    }

    /// Queues these bytes at the network interface. Returns when they have left it.
    pub(crate) fn transmit(&mut self, now: Instant, link: &Link, bytes: usize) -> Instant {
        let Some(bandwidth) = link.bandwidth else { return now };
        let begins = self.sending_until.max(now);
        if begins.since(now) > INTERFACE_QUEUE {
            // The queue is full. A dropped datagram takes no time. Streams wait for their turn.
            return begins + Duration::from_millis(1);
        }
        self.sending_until = begins + Duration::from_secs_f64(bytes as f64 / bandwidth.max(1) as f64);
        self.sending_until
    }

    /// Returns the memory of a datagram to the node.
    pub(crate) fn recycle(&mut self, bytes: Vec<u8>) {
        if let Some(node) = &mut self.node {
            node.recycle(bytes);
        }
    }
}

/// Waiting messages, each with the bytes that it takes. Only datagrams count towards [`BUFFER_BYTES`].
#[derive(Debug, derive_more::Deref)]
pub(crate) struct Buffer<T> {
    #[deref]
    messages: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<T> Default for Buffer<T> {
    fn default() -> Self {
        Self { messages: VecDeque::new(), bytes: 0 }
    }
}

impl<T> Buffer<T> {
    /// Returns false if the message is a datagram that does not fit.
    pub(crate) fn push(&mut self, message: T, datagram_len: Option<usize>) -> bool {
        let cost = datagram_len.map_or(0, |len| len + DATAGRAM_COST);
        let fits = self.bytes + cost <= BUFFER_BYTES;
        if fits {
            self.bytes += cost;
            self.messages.push_back((message, cost));
        }
        fits
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let (message, cost) = self.messages.pop_front()?;
        self.bytes -= cost;
        Some(message)
    }
}

/// The snapshot file, and how much of it survives a power loss.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    content: Vec<u8>,
    synced: usize,
    /// When the operating system last wrote all data to disk.
    written_out: Instant,
    pending: Option<Write>,
}

impl Disk {
    pub(crate) fn start_write(&mut self, now: Instant, write: Write) {
        self.write_out(now);
        if let Write::Append { lines, .. } = &write {
            // Appended data survives a crash of the process, because the operating system has it at once.
            self.content.extend_from_slice(lines);
        }
        self.pending = Some(write);
    }

    /// Returns false if no write is in progress.
    pub(crate) fn finish_write(&mut self) -> bool {
        let Some(write) = self.pending.take() else { return false };
        match write {
            Write::Replace { content } => (self.synced, self.content) = (content.len(), content.to_vec()),
            Write::Append { sync: true, .. } => self.synced = self.content.len(),
            Write::Append { .. } => {}
        }
        true
    }

    fn write_out(&mut self, now: Instant) {
        if now.since(self.written_out) >= WRITE_OUT {
            (self.synced, self.written_out) = (self.content.len(), now);
        }
    }

    /// Simulates a power loss: cuts the unsynced data off at a random position.
    pub(crate) fn lose_unsynced(&mut self, now: Instant, rng: &mut Rng) {
        self.write_out(now);
        let unsynced = self.content.len().saturating_sub(self.synced);
        self.content.truncate(self.synced + rng.below(unsynced + 1));
    }

    /// Reads the snapshot file. An incomplete last line is cut off.
    pub(crate) fn read(&mut self, rejoin_after_leave: bool) -> Snapshot {
        let mut replay = Replay::new(rejoin_after_leave);
        replay.feed(&self.content);
        let snapshot = replay.finish();
        self.content.truncate(usize::try_from(snapshot.whole).unwrap_or(usize::MAX));
        (self.synced, self.pending) = (self.synced.min(self.content.len()), None);
        snapshot
    }
}

/// Converts between simulated time and a node's time. Both are stored as of the last change of the pace.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    world: i128,
    local: i128,
    /// How much faster than simulated time the clock runs, in parts per million.
    ppm: i128,
}

impl Clock {
    /// Changes the pace from `now` on, to at least 10 %: the clock of a driver never stops or runs backwards.
    pub(crate) fn set_pace(&mut self, now: Instant, ppm: i32) {
        self.local = self.local(now).as_nanos().into();
        (self.world, self.ppm) = (now.as_nanos().into(), ppm.max(-900_000).into());
    }

    pub(crate) fn local(&self, world: Instant) -> Instant {
        let passed = (i128::from(world.as_nanos()) - self.world) * (MILLION + self.ppm);
        Instant::from_nanos(u64::try_from(self.local + passed.div_euclid(MILLION)).unwrap_or(0))
    }

    /// The earliest simulated time at which the node's clock shows `local` or more.
    pub(crate) fn world(&self, local: Instant) -> Instant {
        let (passed, pace) = (i128::from(local.as_nanos()) - self.local, MILLION + self.ppm);
        let world = self.world + (passed * MILLION + pace - 1).div_euclid(pace);
        Instant::from_nanos(u64::try_from(world.max(0)).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_maps_to_the_earliest_simulated_time() {
        for ppm in [-500_000, -333, 0, 1, 77_777, 900_000] {
            let mut clock = Clock::default();
            clock.set_pace(Instant::from_nanos(1_000), ppm);
            for local in [1_000, 1_001, 5_555, 123_456_789, 9_876_543_210_123] {
                let local = Instant::from_nanos(local);
                let world = clock.world(local);
                assert!(clock.local(world) >= local, "{ppm} {local:?} {world:?}");
                let before = Instant::from_nanos(world.as_nanos().saturating_sub(1));
                assert!(clock.local(before) < local, "{ppm} {local:?}");
            }
        }
    }
}
