//! Samples of the messages that machines receive, to replay them later.

use serfdom_proto::swim::{Address, Rng};

/// Number of recorded datagrams from which on new ones replace earlier ones.
const DATAGRAM_SAMPLES: usize = 1024;
/// The same for stream messages.
const STREAM_SAMPLES: usize = 64;

/// A forged or recorded message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawMessage {
    /// The address of the sender.
    pub from: Address,
    /// The datagram, or the data of one write by the node that opened the stream.
    pub bytes: Vec<u8>,
    /// Whether the message is sent over a stream.
    pub stream: bool,
}

/// Uniform samples of all datagrams and of all stream messages received so far.
#[derive(Debug)]
pub(crate) struct Recorder {
    rng: Rng,
    datagrams: Reservoir,
    streams: Reservoir,
}

impl Recorder {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { rng, datagrams: Reservoir::new(DATAGRAM_SAMPLES), streams: Reservoir::new(STREAM_SAMPLES) }
    }

    pub(crate) fn datagrams(&self) -> &[RawMessage] {
        &self.datagrams.kept
    }

    pub(crate) fn stream_messages(&self) -> &[RawMessage] {
        &self.streams.kept
    }

    pub(super) fn sample_datagram(&mut self, from: &Address, bytes: &[u8]) {
        let message = || RawMessage { from: from.clone(), bytes: bytes.to_vec(), stream: false };
        self.datagrams.offer(&mut self.rng, message);
    }

    pub(super) fn sample_stream_message(&mut self, from: &Address, bytes: &[u8]) {
        let message = || RawMessage { from: from.clone(), bytes: bytes.to_vec(), stream: true };
        self.streams.offer(&mut self.rng, message);
    }
}

/// Reservoir sampling: every message so far is kept with the same probability.
#[derive(Debug)]
struct Reservoir {
    capacity: usize,
    kept: Vec<RawMessage>,
    /// Number of messages offered so far.
    seen: usize,
}

impl Reservoir {
    fn new(capacity: usize) -> Self {
        Self { capacity, kept: Vec::new(), seen: 0 }
    }

    /// Calls `message` only to keep the message, which saves most copies.
    fn offer(&mut self, rng: &mut Rng, message: impl FnOnce() -> RawMessage) {
        self.seen += 1;

        let slot = if self.kept.len() < self.capacity { self.kept.len() } else { rng.below(self.seen) };
        if slot == self.kept.len() {
            self.kept.push(message());
        } else if let Some(replaced) = self.kept.get_mut(slot) {
            *replaced = message();
        }
    }
}
