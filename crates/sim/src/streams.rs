//! Streams between nodes. Data arrives in order. Lost packets are retransmitted with increasing delays, so a
//! lossy network makes streams slow and a cut makes them hang.

use std::collections::VecDeque;
use std::time::Duration;

use serfdom_proto::swim::{Input, Instant, StreamAction, StreamEvent, StreamId};

use crate::host::Message;
use crate::network::{NodeIndex, chance};
use crate::sim::{Scheduled, Sim};

/// Delay of the first retransmission. It doubles after every loss.
const RETRY_FIRST: Duration = Duration::from_millis(200);
/// The same for the packet that opens a connection.
const RETRY_DIAL: Duration = Duration::from_secs(1);
/// Maximum delay of a retransmission.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Error of a dial to a host on which no process listens.
const REFUSED: &str = "connection refused";
/// Error of a connection whose other end was aborted.
const RESET: &str = "connection reset by peer";
/// Maximum payload of a stream packet in bytes.
const SEGMENT: usize = 1460;
/// Size of the headers of a stream packet in bytes.
const HEADERS: usize = 52;

/// An item that is sent over a stream.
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

/// The two ends of a connection: first the one that dialled, then the other.
pub(crate) type Connection = [End; 2];

#[derive(Debug)]
pub(crate) struct End {
    host: NodeIndex,
    start_count: u32,
    id: StreamId,
    /// Whether the node still receives events of this stream.
    open: bool,
    /// Items to send, and how many packets of each have not got through yet.
    queue: VecDeque<(StreamItem, usize)>,
    /// Whether the first item in the queue waits for a retransmission.
    waiting: bool,
    retry: Duration,
    /// Arrival time of the last item that got through. Later items do not arrive earlier.
    last: Instant,
    /// Writes that were not reported to the node as written.
    unreported: u32,
}

impl End {
    fn new(host: NodeIndex, start_count: u32, id: StreamId, open: bool) -> Self {
        let (queue, last) = Default::default();
        Self { host, start_count, id, open, queue, waiting: false, retry: RETRY_DIAL, last, unreported: 0 }
    }
}

impl Sim {
    /// Performs a stream action of a node.
    pub(crate) fn stream_action(&mut self, at: NodeIndex, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Dial { to, .. } => {
                let there = self.by_addr.get(&to).copied();
                let near = End::new(at, self.hosts[at].start_count, id, true);
                let far = End::new(there.unwrap_or(at), u32::MAX, StreamId(0), false);
                self.dialled += 1;
                let conn = self.dialled;
                self.connections.insert(conn, [near, far]);
                self.hosts[at].streams.insert(id, (conn, 0));
                if there.is_some() {
                    self.push(conn, 0, StreamItem::Dial);
                } else {
                    self.arrive_later(self.now + RETRY_FIRST, conn, 0, StreamItem::Reset("no route to host"));
                }
            }
            StreamAction::Write(bytes) => {
                let Some(&(conn, end)) = self.hosts[at].streams.get(&id) else { return };
                if let Some(connection) = self.connections.get_mut(&conn) {
                    connection[end].unreported += 1;
                }
                self.push(conn, end, StreamItem::Data(bytes));
                self.report_written(conn, end);
            }
            StreamAction::Close => self.close(at, id, Some(StreamItem::End)),
            StreamAction::Abort => self.close(at, id, Some(StreamItem::Reset(RESET))),
        }
    }

    /// Closes the node's end of a stream and sends the last item. Only [`StreamItem::End`] lets queued data arrive.
    fn close(&mut self, at: NodeIndex, id: StreamId, last: Option<StreamItem>) {
        let Some((conn, end)) = self.hosts[at].streams.remove(&id) else { return };
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection[end].open = false;
            if !matches!(last, Some(StreamItem::End)) {
                connection[end].queue.clear();
            }
        }
        if let Some(last) = last {
            self.push(conn, end, last);
        }
        self.remove_if_closed(conn);
    }

    /// Closes all streams of a node that stops. Peers receive a reset, unless the host has no power.
    pub(crate) fn drop_streams(&mut self, at: NodeIndex) {
        while let Some((&id, _)) = self.hosts[at].streams.first_key_value() {
            let last = (!self.hosts[at].powered_off).then_some(StreamItem::Reset(RESET));
            self.close(at, id, last);
        }
    }

    fn push(&mut self, conn: u32, from: usize, item: StreamItem) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let packets = item.size().0;
        connection[from].queue.push_back((item, packets));
        if !connection[from].waiting {
            self.transmit_queue(conn, from);
        }
    }

    /// Retransmits the first item of the queue after the delay.
    pub(crate) fn retry(&mut self, conn: u32, from: usize) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        connection[from].waiting = false;
        self.transmit_queue(conn, from);
        self.report_written(conn, from);
        self.remove_if_closed(conn);
    }

    /// Sends the items in the queue until a packet is lost.
    fn transmit_queue(&mut self, conn: u32, from: usize) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let here = connection[from].host;
        let link = self.network.link(here, connection[1 - from].host);
        let end = &mut connection[from];
        while let Some((item, packets)) = end.queue.front_mut() {
            *packets = (0..*packets).filter(|_| chance(&mut self.rng, link.loss)).count();
            if *packets > 0 {
                end.waiting = true;
                self.queue.plan(self.now + end.retry, Scheduled::Retry(conn, from));
                end.retry = RETRY_MAX.min(end.retry * 2);
                return;
            }
            end.retry = RETRY_FIRST;
            let bytes = item.size().1;
            self.traffic.stream_bytes += bytes as u64;
            let sent = self.hosts[here].transmit(self.now, &link, bytes);
            end.last = end.last.max(sent + link.time(&mut self.rng));
            let Some((item, _)) = end.queue.pop_front() else { return };
            let message = Message::StreamItem { conn, to: 1 - from, item };
            self.queue.plan(end.last, Scheduled::Message(message));
        }
    }

    /// Reports writes to the node as done when the data has left its interface. Reports none while a
    /// retransmission is pending.
    fn report_written(&mut self, conn: u32, end: usize) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let near = &mut connection[end];
        if near.waiting {
            return;
        }
        let when = self.now.max(self.hosts[near.host].sending_until);
        for _ in 0..std::mem::take(&mut near.unreported) {
            self.arrive_later(when, conn, end, StreamItem::Written);
        }
    }

    fn arrive_later(&mut self, when: Instant, conn: u32, to: usize, item: StreamItem) {
        self.queue.plan(when, Scheduled::Message(Message::StreamItem { conn, to, item }));
    }

    /// Handles an item in the recipient's operating system. Returns the node, if it must receive the item.
    pub(crate) fn accept_item(&mut self, conn: u32, to: usize, item: &StreamItem) -> Option<NodeIndex> {
        let end = &mut self.connections.get_mut(&conn)?[to];
        let at = end.host;
        let host = &mut self.hosts[at];
        if !matches!(item, StreamItem::Dial) {
            if host.node.is_some() && host.start_count == end.start_count {
                return Some(at);
            }
            if !host.powered_off && !matches!(item, StreamItem::Reset(_)) {
                end.queue.clear();
                self.push(conn, to, StreamItem::Reset(RESET));
            }
            self.remove_if_closed(conn);
            return None;
        }
        if host.node.is_none() || self.network.faults.get(&at).is_some_and(|fault| fault.refuses_streams) {
            if !host.powered_off {
                self.push(conn, to, StreamItem::Reset(REFUSED));
            }
            return None;
        }
        // The operating system accepts connections even while the process is stalled.
        end.id = host.next_accepted();
        end.start_count = host.start_count;
        end.open = true;
        host.streams.insert(end.id, (conn, to));
        self.push(conn, to, StreamItem::Connected);
        Some(at)
    }

    /// Passes an item to the node.
    pub(crate) fn deliver_item(&mut self, conn: u32, to: usize, item: StreamItem) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let far = self.configs[connection[1 - to].host].gossip.advertise.clone();
        let end = &mut connection[to];
        if !end.open {
            return;
        }
        let (at, id) = (end.host, end.id);
        let over = matches!(item, StreamItem::Reset(_));
        if over {
            end.open = false;
            end.queue.clear();
        }
        let (kind, event) = match &item {
            StreamItem::Dial => (1, StreamEvent::Accepted { from: far }),
            StreamItem::Connected => (2, StreamEvent::Connected),
            StreamItem::Data(bytes) => {
                self.digest.bytes(bytes);
                if let (Some(recorder), 1) = (&mut self.recorder, to) {
                    recorder.record(true, &far, bytes);
                }
                (3, StreamEvent::Data(bytes))
            }
            StreamItem::Written => (4, StreamEvent::Written),
            StreamItem::End => (5, StreamEvent::Ended),
            StreamItem::Reset(REFUSED) => (6, StreamEvent::Refused(REFUSED.into())),
            StreamItem::Reset(reason) => (6, StreamEvent::Failed((*reason).into())),
        };
        self.digest.word(kind << 56 | id.0);
        if over {
            self.hosts[at].streams.remove(&id);
        }
        self.input(at, Input::Stream { id, event });
        self.remove_if_closed(conn);
    }

    fn remove_if_closed(&mut self, conn: u32) {
        let over = |c: &Connection| c.iter().all(|end| !end.open && end.queue.is_empty());
        // A connection that was not accepted yet stays while its near end is open. If the near end has closed
        // it, the far end does not need it.
        if self.connections.get(&conn).is_some_and(over) {
            self.connections.remove(&conn);
        }
    }
}
