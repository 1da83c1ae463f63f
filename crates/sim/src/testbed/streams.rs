//! Streams between nodes. Data arrives in order. Lost packets are retransmitted with increasing delays, so a
//! lossy network makes streams slow and a cut makes them hang.

use std::collections::VecDeque;
use std::time::Duration;

use serfdom_proto::swim::{Input, Instant, StreamAction, StreamEvent, StreamId};

use crate::network::chance;
use crate::sim::{Message, NodeIndex, Scheduled, Sim};

/// Delay of the first retransmission. It doubles after every loss, up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_millis(200);
/// The same for the packets that open a connection.
const RETRY_DIAL: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
const REFUSED: &str = "connection refused";
pub(crate) const RESET: &str = "connection reset by peer";
/// Maximum payload of a stream packet in bytes.
const SEGMENT: usize = 1460;
/// Size of the headers of a stream packet in bytes.
const HEADERS: usize = 52;

#[derive(Debug)]
pub(crate) enum StreamItem {
    Dial,
    Connected,
    Data(Vec<u8>),
    /// The operating system has accepted a write. This item is local and does not cross the network.
    Written,
    End,
    Reset(&'static str),
}

impl StreamItem {
    /// The number of packets, and their size in bytes.
    fn size(&self) -> (usize, usize) {
        let payload = if let Self::Data(bytes) = self { bytes.len() } else { 0 };
        let packets = payload.div_ceil(SEGMENT).max(1);
        (packets, payload + packets * HEADERS)
    }
}

/// Identifies one end of a connection. The end that dialled has an even ID. The opposite end of `id` is `id ^ 1`.
pub(crate) type EndId = u64;

/// One end of a connection. Both exist until both are closed and have nothing to send.
#[derive(Debug, Default)]
pub(crate) struct End {
    host: NodeIndex,
    /// The start count of the process that owns this end. 0 until the connection is accepted.
    start_count: u32,
    /// The ID under which the node receives events. `None` unless this end is open.
    stream: Option<StreamId>,
    /// Items to send, and how many packets of each have not got through yet.
    queue: VecDeque<(StreamItem, usize)>,
    /// Whether a retransmission is scheduled.
    retransmits: bool,
    retry: Duration,
    /// Arrival time of the last item that got through. Later items do not arrive earlier.
    last_arrival: Instant,
    /// Writes that were not reported to the node as written.
    unreported: u32,
}

impl Sim {
    pub(crate) fn stream_action(&mut self, at: NodeIndex, stream: StreamId, action: StreamAction) {
        match (action, self.hosts[at].streams.get(&stream).copied()) {
            (StreamAction::Dial { to, .. }, _) => {
                let (id, peer) = (self.next_end, self.by_addr.get(&to).copied());
                self.next_end += 2;
                let end = |host| End { host, retry: RETRY_DIAL, ..End::default() };
                self.ends.extend([(id, end(at)), (id ^ 1, end(peer.unwrap_or(at)))]);
                self.open(id, at, stream);
                match peer {
                    Some(_) => self.send_item(id, StreamItem::Dial),
                    None => self.plan_item(self.now + RETRY_FIRST, id, StreamItem::Reset("no route to host")),
                }
            }
            (StreamAction::Write(bytes), Some(id)) => {
                self.end(id).unreported += 1;
                self.send_item(id, StreamItem::Data(bytes));
                self.report_written(id);
            }
            (StreamAction::Close, Some(id)) => self.close(id, Some(StreamItem::End)),
            (StreamAction::Abort, Some(id)) => self.close(id, Some(StreamItem::Reset(RESET))),
            (_, None) => {}
        }
    }

    fn end(&mut self, id: EndId) -> &mut End {
        self.ends.get_mut(&id).expect("the connection exists")
    }

    fn open(&mut self, id: EndId, at: NodeIndex, stream: StreamId) {
        self.hosts[at].streams.insert(stream, id);
        self.end(id).start_count = self.hosts[at].start_count;
        self.end(id).stream = Some(stream);
    }

    /// Closes an end and sends the last item. Only [`StreamItem::End`] lets queued data arrive.
    fn close(&mut self, id: EndId, last: Option<StreamItem>) {
        if let Some(stream) = self.end(id).stream.take() {
            self.hosts[self.ends[&id].host].streams.remove(&stream);
        }
        if !matches!(last, Some(StreamItem::End)) {
            self.end(id).queue.clear();
        }
        last.into_iter().for_each(|last| self.send_item(id, last));
        self.remove_if_closed(id);
    }

    /// Closes all streams of a node that stops. Peers receive a reset, unless the host has no power.
    pub(crate) fn abort_streams(&mut self, at: NodeIndex) {
        while let Some((_, &id)) = self.hosts[at].streams.first_key_value() {
            self.close(id, (!self.hosts[at].powered_off).then_some(StreamItem::Reset(RESET)));
        }
    }

    fn remove_if_closed(&mut self, id: EndId) {
        let is_closed = |end: &End| end.stream.is_none() && end.queue.is_empty();
        if is_closed(&self.ends[&id]) && is_closed(&self.ends[&(id ^ 1)]) {
            self.ends.remove(&id);
            self.ends.remove(&(id ^ 1));
        }
    }

    fn send_item(&mut self, from: EndId, item: StreamItem) {
        let (end, (packets, _)) = (self.end(from), item.size());
        end.queue.push_back((item, packets));
        if !end.retransmits {
            self.transmit_queue(from);
        }
    }

    pub(crate) fn retransmit(&mut self, from: EndId) {
        let Some(end) = self.ends.get_mut(&from) else { return };
        end.retransmits = false;
        self.transmit_queue(from);
        self.report_written(from);
        self.remove_if_closed(from);
    }

    /// Sends the items in the queue until a packet is lost.
    fn transmit_queue(&mut self, from: EndId) {
        let link = self.network.link(self.ends[&from].host, self.ends[&(from ^ 1)].host);
        let end = self.ends.get_mut(&from).expect("the connection exists");
        while let Some((item, packets)) = end.queue.pop_front() {
            let lost = (0..packets).filter(|_| chance(&mut self.rng, link.loss)).count();
            if lost > 0 {
                end.queue.push_front((item, lost));
                self.queue.plan(self.now + end.retry, Scheduled::Retransmission(from));
                (end.retransmits, end.retry) = (true, RETRY_MAX.min(end.retry * 2));
                return;
            }
            let (_, bytes) = item.size();
            self.traffic.bytes += bytes as u64;
            self.traffic.stream_bytes += bytes as u64;
            let arrival = self.hosts[end.host].transmit(self.now, &link, bytes) + link.time(&mut self.rng);
            (end.retry, end.last_arrival) = (RETRY_FIRST, end.last_arrival.max(arrival));
            self.queue.plan(end.last_arrival, Scheduled::Arrival(Message::Stream { to: from ^ 1, item }));
        }
    }

    /// Reports writes to the node when the data has left its interface, unless a retransmission is pending.
    fn report_written(&mut self, id: EndId) {
        let when = self.now.max(self.hosts[self.ends[&id].host].sending_until);
        let end = self.end(id);
        let writes = if end.retransmits { 0 } else { std::mem::take(&mut end.unreported) };
        (0..writes).for_each(|_| self.plan_item(when, id, StreamItem::Written));
    }

    fn plan_item(&mut self, when: Instant, to: EndId, item: StreamItem) {
        self.queue.plan(when, Scheduled::Arrival(Message::Stream { to, item }));
    }

    /// Handles an item in the recipient's operating system. Returns the node, if it must receive the item.
    pub(crate) fn accept_item(&mut self, to: EndId, item: &StreamItem) -> Option<NodeIndex> {
        let &End { host: at, start_count, .. } = self.ends.get(&to)?;
        let refuses = self.network.faults.get(&at).is_some_and(|fault| fault.refuses_streams)
            || self.is_rejected(self.ends[&(to ^ 1)].host, at);
        let host = &mut self.hosts[at];
        match item {
            // The operating system accepts connections even while the process is stalled.
            StreamItem::Dial if host.node.is_some() && !refuses => {
                let stream = host.next_accepted();
                self.open(to, at, stream);
                self.send_item(to, StreamItem::Connected);
                return Some(at);
            }
            StreamItem::Dial if host.powered_off => {}
            StreamItem::Dial => self.send_item(to, StreamItem::Reset(REFUSED)),
            _ if host.node.is_some() && host.start_count == start_count => return Some(at),
            // The process that owned this end is gone.
            _ if host.powered_off || matches!(item, StreamItem::Reset(_)) => self.remove_if_closed(to),
            _ => self.close(to, Some(StreamItem::Reset(RESET))),
        }
        None
    }

    /// Passes an item to the node, unless its end is closed.
    pub(crate) fn deliver_item(&mut self, to: EndId, item: StreamItem) {
        let Some(&End { host: at, stream: Some(id), .. }) = self.ends.get(&to) else { return };
        let peer = self.ends[&(to ^ 1)].host;
        let (kind, event) = match &item {
            StreamItem::Dial => (1, StreamEvent::Accepted { from: self.addr(peer) }),
            StreamItem::Connected => (2, StreamEvent::Connected),
            StreamItem::Data(bytes) => (3, StreamEvent::Data(bytes)),
            StreamItem::Written => (4, StreamEvent::Written),
            StreamItem::End => (5, StreamEvent::Ended),
            StreamItem::Reset(REFUSED) => (6, StreamEvent::Refused(REFUSED.into())),
            StreamItem::Reset(reason) => (6, StreamEvent::Failed((*reason).into())),
        };
        if let StreamItem::Data(bytes) = &item {
            self.digest.bytes(bytes);
            // Only the data of the node that dialled can be replayed over a new stream.
            if to % 2 == 1 {
                self.sample(peer, bytes, true);
            }
        } else if let StreamItem::Reset(_) = item {
            self.close(to, None);
        }
        self.digest.word(kind << 56 | id.0);
        self.input(at, Input::Stream { id, event });
    }
}
