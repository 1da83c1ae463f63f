//! Streams between hosts. Data arrives in order. Lost packets are retransmitted with increasing delays, so a
//! lossy network makes streams slow and a cut makes them hang.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use serfdom_proto::swim::{Address, Instant, StreamAction, StreamId};

use crate::network::NodeIndex;
use crate::testbed::host::HostState;
use crate::testbed::medium::Medium;
use crate::testbed::message::{EndId, Message, ResetReason, Scheduled, StreamItem};

/// Delay of the first retransmission. It doubles after every loss, up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_millis(200);
/// The same for the packets that open a connection.
const RETRY_DIAL: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Maximum payload of a stream packet in bytes.
const SEGMENT: usize = 1460;
/// Size of the headers of a stream packet in bytes.
const HEADERS: usize = 52;

/// The connections of all hosts, as their operating systems keep them.
#[derive(Debug, Default)]
pub(super) struct Streams {
    /// Both ends of a connection exist until both are closed and have nothing to send.
    ends: BTreeMap<EndId, End>,
    /// Number of connections that were dialled so far.
    dial_count: u64,
    /// One entry for each host.
    sockets: Vec<Sockets>,
    /// The most bytes that one connection has carried.
    largest: u64,
}

/// The streams of one host.
#[derive(Debug, Default)]
struct Sockets {
    /// The host's end of each open stream.
    open: BTreeMap<StreamId, EndId>,
    /// Number of streams that the host has accepted so far.
    accept_count: u64,
}

/// One end of a connection.
#[derive(Debug)]
struct End {
    host: NodeIndex,
    /// The start count of the process that owns this end. 0 until the connection is accepted.
    start_count: u32,
    /// The ID under which the machine receives events. `None` unless this end is open.
    stream: Option<StreamId>,
    unsent: VecDeque<Unsent>,
    /// Whether a retransmission is scheduled.
    retransmits: bool,
    /// The delay of the next retransmission.
    retry: Duration,
    /// Arrival time of the last item that got through. Later items do not arrive earlier.
    last_arrival: Instant,
    /// Writes that were not reported to the machine as written.
    unreported_writes: u32,
    /// The bytes that this end has sent, headers included.
    sent: u64,
}

/// An item that an end has yet to send.
#[derive(Debug)]
struct Unsent {
    item: StreamItem,
    /// Number of its packets that have not got through.
    packets: usize,
}

/// An open end, as its machine sees it.
#[derive(Debug)]
pub(super) struct OpenStream {
    pub(super) id: StreamId,
    /// The host at the opposite end.
    pub(super) peer: NodeIndex,
}

impl End {
    fn new(host: NodeIndex) -> Self {
        Self {
            host,
            start_count: 0,
            stream: None,
            unsent: VecDeque::new(),
            retransmits: false,
            retry: RETRY_DIAL,
            last_arrival: Instant::ZERO,
            unreported_writes: 0,
            sent: 0,
        }
    }

    fn is_finished(&self) -> bool {
        self.stream.is_none() && self.unsent.is_empty()
    }
}

impl Streams {
    pub(super) fn add_host(&mut self) {
        self.sockets.push(Sockets::default());
    }

    /// Number of connections, including half-open ones.
    pub(super) fn connections(&self) -> usize {
        self.ends.len() / 2
    }

    pub(super) fn take_largest(&mut self) -> u64 {
        mem::take(&mut self.largest)
    }

    /// The host of an end. `None` if the connection is gone.
    pub(super) fn host(&self, id: EndId) -> Option<NodeIndex> {
        Some(self.ends.get(&id)?.host)
    }

    /// The stream of an end. `None` unless the end is open.
    pub(super) fn open_stream(&self, id: EndId) -> Option<OpenStream> {
        let stream = self.ends.get(&id)?.stream?;
        Some(OpenStream { id: stream, peer: self.ends[&id.opposite()].host })
    }

    /// Takes the ID of the next stream that a peer opens to this host. These IDs are odd.
    pub(super) fn take_accepted_id(&mut self, at: NodeIndex) -> StreamId {
        let sockets = &mut self.sockets[at];
        sockets.accept_count += 1;
        StreamId(2 * sockets.accept_count - 1)
    }

    /// Performs an action of the process with this start count. A closed stream ignores it.
    pub(super) fn perform(
        &mut self,
        medium: &mut Medium,
        at: NodeIndex,
        start_count: u32,
        stream: StreamId,
        action: StreamAction,
    ) {
        let open_end = self.sockets[at].open.get(&stream).copied();
        match (action, open_end) {
            (StreamAction::Dial { to, .. }, _) => {
                let id = self.dial(medium, at, &to);
                self.open(id, start_count, stream);
            }
            (StreamAction::Write(bytes), Some(id)) => self.write(medium, id, bytes),
            (StreamAction::Close, Some(id)) => self.close(medium, id),
            (StreamAction::Abort, Some(id)) => self.abort(medium, id),
            (_, None) => {}
        }
    }

    /// Creates a connection and sends its first packet. Returns the end that dialled.
    fn dial(&mut self, medium: &mut Medium, at: NodeIndex, to: &Address) -> EndId {
        let id = EndId::dialling(self.dial_count);
        self.dial_count += 1;

        let peer = medium.route(to);
        self.ends.insert(id, End::new(at));
        // Without a peer, the opposite end is never opened, so its host does not matter.
        self.ends.insert(id.opposite(), End::new(peer.unwrap_or(at)));

        if peer.is_some() {
            self.send(medium, id, StreamItem::Dial);
        } else {
            let time = medium.now() + RETRY_FIRST;
            plan_arrival(medium, time, id, StreamItem::Reset(ResetReason::NoRoute));
        }
        id
    }

    fn open(&mut self, id: EndId, start_count: u32, stream: StreamId) {
        let end = self.end(id);
        end.start_count = start_count;
        end.stream = Some(stream);

        let at = end.host;
        self.sockets[at].open.insert(stream, id);
    }

    fn write(&mut self, medium: &mut Medium, id: EndId, bytes: Vec<u8>) {
        self.end(id).unreported_writes += 1;
        self.send(medium, id, StreamItem::Data(bytes));
        self.report_writes(medium, id);
    }

    /// Closes an end. Its unsent data still arrives.
    fn close(&mut self, medium: &mut Medium, id: EndId) {
        self.release_stream(id);
        self.send(medium, id, StreamItem::End);
        self.remove_if_finished(id);
    }

    /// Closes an end, drops its unsent data, and sends a reset.
    fn abort(&mut self, medium: &mut Medium, id: EndId) {
        self.release_stream(id);
        self.end(id).unsent.clear();
        self.send(medium, id, StreamItem::Reset(ResetReason::ByPeer));
        self.remove_if_finished(id);
    }

    /// Closes an end, drops its unsent data, and sends nothing.
    pub(super) fn discard(&mut self, id: EndId) {
        self.release_stream(id);
        self.end(id).unsent.clear();
        self.remove_if_finished(id);
    }

    /// Closes all streams of a host whose process has ended. Peers receive a reset.
    pub(super) fn abort_all(&mut self, medium: &mut Medium, at: NodeIndex) {
        for id in mem::take(&mut self.sockets[at].open).into_values() {
            self.abort(medium, id);
        }
    }

    /// Closes all streams of a host that has lost power. Peers receive nothing.
    pub(super) fn discard_all(&mut self, at: NodeIndex) {
        for id in mem::take(&mut self.sockets[at].open).into_values() {
            self.discard(id);
        }
    }

    /// Separates an end from its machine, which receives no more events from it.
    fn release_stream(&mut self, id: EndId) {
        let end = self.end(id);
        let at = end.host;
        if let Some(stream) = end.stream.take() {
            self.sockets[at].open.remove(&stream);
        }
    }

    fn remove_if_finished(&mut self, id: EndId) {
        if self.ends[&id].is_finished() && self.ends[&id.opposite()].is_finished() {
            self.ends.remove(&id);
            self.ends.remove(&id.opposite());
        }
    }

    /// Sends an item, or queues it behind those that wait for a retransmission.
    fn send(&mut self, medium: &mut Medium, from: EndId, item: StreamItem) {
        let end = self.end(from);
        let packets = packet_count(&item);
        end.unsent.push_back(Unsent { item, packets });

        if !end.retransmits {
            self.transmit(medium, from);
        }
    }

    pub(super) fn retransmit(&mut self, medium: &mut Medium, from: EndId) {
        let Some(end) = self.ends.get_mut(&from) else { return };
        end.retransmits = false;

        self.transmit(medium, from);
        self.report_writes(medium, from);
        self.remove_if_finished(from);
    }

    /// Sends the unsent items until a packet is lost.
    fn transmit(&mut self, medium: &mut Medium, from: EndId) {
        let End { host: peer, sent: received, .. } = self.ends[&from.opposite()];
        let end = self.ends.get_mut(&from).expect("both ends exist");
        let link = medium.network.link(end.host, peer);

        while let Some(Unsent { item, packets }) = end.unsent.pop_front() {
            let lost = medium.draw_losses(&link, packets);
            if lost > 0 {
                end.unsent.push_front(Unsent { item, packets: lost });
                medium.plan(medium.now() + end.retry, Scheduled::Retransmission(from));
                end.retransmits = true;
                end.retry = RETRY_MAX.min(end.retry * 2);
                return;
            }

            let size = payload_len(&item) + packet_count(&item) * HEADERS;
            end.sent += size as u64;
            self.largest = self.largest.max(end.sent + received);

            let arrival = medium.send_stream_packets(end.host, &link, size);
            end.retry = RETRY_FIRST;
            end.last_arrival = end.last_arrival.max(arrival);
            plan_arrival(medium, end.last_arrival, from.opposite(), item);
        }
    }

    /// Reports writes to the machine when the data has left its interface, unless a retransmission is
    /// pending.
    fn report_writes(&mut self, medium: &mut Medium, id: EndId) {
        let end = self.end(id);
        if end.retransmits {
            return;
        }

        let time = medium.flush_time(end.host);
        for _ in 0..mem::take(&mut end.unreported_writes) {
            plan_arrival(medium, time, id, StreamItem::Written);
        }
    }

    /// Handles an item in the operating system of a host in this state. Returns whether the item is for the
    /// process.
    pub(super) fn receive(
        &mut self,
        medium: &mut Medium,
        to: EndId,
        item: &StreamItem,
        state: HostState,
    ) -> bool {
        if let StreamItem::Dial = item {
            return self.answer_dial(medium, to, state);
        }

        let owner = HostState::Up { start_count: self.ends[&to].start_count };
        if state == owner {
            return true;
        }

        // The process that owned this end is gone.
        if state == HostState::PoweredOff || matches!(item, StreamItem::Reset(_)) {
            self.remove_if_finished(to);
        } else {
            self.abort(medium, to);
        }
        false
    }

    /// Accepts, refuses or ignores a connection. Returns whether it is accepted.
    fn answer_dial(&mut self, medium: &mut Medium, id: EndId, state: HostState) -> bool {
        let at = self.ends[&id].host;
        let peer = self.ends[&id.opposite()].host;

        match state {
            // The operating system accepts connections even while the process is stalled.
            HostState::Up { start_count } if !medium.refuses_streams(peer, at) => {
                let stream = self.take_accepted_id(at);
                self.open(id, start_count, stream);
                self.send(medium, id, StreamItem::Connected);
                true
            }
            HostState::Up { .. } | HostState::Down => {
                self.send(medium, id, StreamItem::Reset(ResetReason::Refused));
                false
            }
            HostState::PoweredOff => false,
        }
    }

    fn end(&mut self, id: EndId) -> &mut End {
        self.ends.get_mut(&id).expect("the connection exists")
    }
}

fn plan_arrival(medium: &mut Medium, time: Instant, to: EndId, item: StreamItem) {
    medium.plan(time, Scheduled::Arrival(Message::Stream { to, item }));
}

fn payload_len(item: &StreamItem) -> usize {
    if let StreamItem::Data(bytes) = item { bytes.len() } else { 0 }
}

fn packet_count(item: &StreamItem) -> usize {
    payload_len(item).div_ceil(SEGMENT).max(1)
}
