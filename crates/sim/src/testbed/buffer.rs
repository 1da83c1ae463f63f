//! The socket buffers of a host.

use std::collections::VecDeque;

/// Size of a node's receive buffer and of its send buffer for datagrams, in bytes, as the driver in `serfdom`
/// requests.
const BUFFER_BYTES: usize = 2 << 20;
/// Bytes that a datagram takes in these buffers in addition to its payload.
const DATAGRAM_COST: usize = 256;

/// Waiting messages, oldest first. Only datagrams count towards [`BUFFER_BYTES`].
#[derive(Debug)]
pub(super) struct Buffer<T> {
    entries: VecDeque<Entry<T>>,
    used_bytes: usize,
}

#[derive(Debug)]
struct Entry<T> {
    message: T,
    /// The bytes that the message takes in the buffer.
    cost: usize,
}

impl<T> Buffer<T> {
    pub(super) fn new() -> Self {
        Self { entries: VecDeque::new(), used_bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds a message. `datagram_len` is `None` for streams. Returns false if a datagram does not fit.
    pub(super) fn push(&mut self, message: T, datagram_len: Option<usize>) -> bool {
        let cost = datagram_len.map_or(0, |len| len + DATAGRAM_COST);
        if self.used_bytes + cost > BUFFER_BYTES {
            return false;
        }

        self.used_bytes += cost;
        self.entries.push_back(Entry { message, cost });
        true
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let entry = self.entries.pop_front()?;
        self.used_bytes -= entry.cost;
        Some(entry.message)
    }
}

#[cfg(test)]
mod tests {
    use super::{BUFFER_BYTES, Buffer, DATAGRAM_COST};

    #[test]
    fn full_buffer_rejects_datagrams_and_accepts_stream_data() {
        let mut buffer = Buffer::new();
        assert!(buffer.push("large", Some(BUFFER_BYTES - DATAGRAM_COST)));

        assert!(!buffer.push("empty", Some(0)));
        assert!(buffer.push("stream", None));

        assert_eq!(buffer.pop(), Some("large"));
        assert!(buffer.push("empty", Some(0)));
    }
}
