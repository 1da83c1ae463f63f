//! The messages that travel on a stream of their own. Few streams are open at a time, and the others wait.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::mem;

use crate::swim::{Address, Peer};

/// Most open streams: a quarter of the usual limit of file descriptors.
const OPEN_MAX: usize = 256;
/// Most open streams to one address. A silent member then delays no other one.
const OPEN_PER_PEER_MAX: usize = 16;
/// Most messages for one peer that wait for a stream; see [`is_within_share`].
const WAITING_MAX: usize = 4096;
/// Most bytes of the messages that wait or are being written.
const BYTES_MAX: usize = 128 << 20;

/// A message for one peer.
#[derive(Debug)]
pub(crate) struct StreamMessage {
    pub(crate) to: Peer,
    pub(crate) bytes: Vec<u8>,
    /// The ID of the request in it, to report a failure. 0 for a reply.
    pub(crate) request: u64,
}

/// What remains of a message while its stream is open.
#[derive(Debug)]
pub(crate) struct OpenStream {
    to: Address,
    len: usize,
    pub(crate) request: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Streams {
    waiting: VecDeque<StreamMessage>,
    /// Whether a stream may have become available for a waiting message.
    has_changed: bool,
    open: usize,
    open_per_peer: BTreeMap<Address, usize>,
    bytes: usize,
}

impl Streams {
    /// Queues a message. Returns false if a limit is reached.
    pub(crate) fn push(&mut self, message: StreamMessage) -> bool {
        let own = || self.waiting.iter().filter(|other| other.to.addr == message.to.addr);
        // The bytes of all open streams count against each peer's share.
        let own_bytes = || {
            self.bytes
                - self
                    .waiting
                    .iter()
                    .filter(|other| other.to.addr != message.to.addr)
                    .map(|other| other.bytes.len())
                    .sum::<usize>()
        };
        if !is_within_share(1, || own().count(), self.waiting.len(), WAITING_MAX)
            || !is_within_share(message.bytes.len(), own_bytes, self.bytes, BYTES_MAX)
        {
            return false;
        }

        self.bytes += message.bytes.len();
        self.has_changed |= self.has_room(&message.to.addr);
        self.waiting.push_back(message);
        true
    }

    /// Takes the oldest message whose stream may be opened. [`Streams::close`] must follow when the stream has ended.
    pub(crate) fn open_next(&mut self) -> Option<(StreamMessage, OpenStream)> {
        if !mem::take(&mut self.has_changed) {
            return None;
        }
        let next = self.waiting.iter().position(|message| self.has_room(&message.to.addr))?;
        let message = self.waiting.remove(next)?;

        self.has_changed = true;
        self.open += 1;
        *self.open_per_peer.entry(message.to.addr.clone()).or_default() += 1;
        let stream =
            OpenStream { to: message.to.addr.clone(), len: message.bytes.len(), request: message.request };
        Some((message, stream))
    }

    pub(crate) fn close(&mut self, stream: &OpenStream) {
        self.has_changed = true;
        self.open -= 1;
        self.bytes -= stream.len;

        match self.open_per_peer.get_mut(&stream.to) {
            Some(open) if *open > 1 => *open -= 1,
            _ => {
                self.open_per_peer.remove(&stream.to);
            }
        }
    }

    /// Drops the waiting messages that are of no use any more. A silent peer would keep them for a long time.
    pub(crate) fn remove_waiting(&mut self, is_obsolete: impl Fn(&StreamMessage) -> bool) {
        self.waiting.retain(|message| {
            let is_kept = !is_obsolete(message);
            if !is_kept {
                self.bytes -= message.bytes.len();
            }
            is_kept
        });
    }

    fn has_room(&self, to: &Address) -> bool {
        self.open < OPEN_MAX && self.open_per_peer.get(to).is_none_or(|open| *open < OPEN_PER_PEER_MAX)
    }
}

/// Whether a peer that holds `own` of the `total` may have `more`. One peer can reach `max`, and all together twice that.
/// Above `max`, a peer must leave as much free as it holds, so stuck peers can't use up what other peers need.
pub(crate) fn is_within_share(more: usize, own: impl FnOnce() -> usize, total: usize, max: usize) -> bool {
    total + more <= max || (total + more) + (own() + more) <= 2 * max
}

#[cfg(test)]
mod tests {
    use core::iter;

    use super::*;
    use crate::serf::tests::address;

    fn push(streams: &mut Streams, host: u8, len: usize) -> bool {
        streams.push(StreamMessage {
            to: Peer { addr: address(host), name: None },
            bytes: alloc::vec![0; len],
            request: 0,
        })
    }

    #[test]
    fn streams_to_one_peer_do_not_delay_those_to_another() {
        let mut streams = Streams::default();
        for host in iter::repeat_n(2, 20).chain([3]) {
            assert!(push(&mut streams, host, 1));
        }

        let open: Vec<_> = iter::from_fn(|| streams.open_next()).map(|(_, stream)| stream).collect();
        assert_eq!((open.len(), &open[OPEN_PER_PEER_MAX].to), (OPEN_PER_PEER_MAX + 1, &address(3)));

        streams.close(&open[0]);
        assert_eq!(iter::from_fn(|| streams.open_next()).count(), 1);
    }

    #[test]
    fn bytes_count_until_the_stream_is_closed() {
        let mut streams = Streams::default();
        assert!(push(&mut streams, 2, BYTES_MAX));
        let (_, open) = streams.open_next().unwrap();
        assert!(!push(&mut streams, 2, 1));

        streams.close(&open);
        assert!(push(&mut streams, 2, 1));
    }
}
