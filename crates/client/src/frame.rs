//! Splits a byte stream into MessagePack values, without interpreting them.

use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::Reader;

/// Received bytes that have not been taken yet. Each byte is scanned once, however small the received pieces are.
/// Memory grows with the bytes received, not with announced lengths.
#[derive(Debug, Default)]
pub(crate) struct FrameDecoder {
    buffer: Vec<u8>,
    /// Start of the first value. The bytes before it have been taken.
    start: usize,
    /// Scan position: the bytes before it have been scanned.
    scanned: usize,
    /// Number of MessagePack values still to scan before the first value is complete.
    pending: u64,
}

/// Why received bytes are not a valid message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadMessage {
    /// The bytes are not MessagePack, or a field has the wrong type.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The message is longer than this limit, in bytes.
    #[error("message exceeds {0} bytes")]
    TooLong(usize),
}

/// Largest capacity that an empty buffer keeps, in bytes. A larger buffer is freed.
const CAPACITY_KEPT: usize = 16 * 1024;

impl FrameDecoder {
    /// Appends received bytes.
    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        if self.start > 0 {
            self.buffer.drain(..self.start);
            self.scanned -= self.start;
            self.start = 0;
            if self.buffer.is_empty() && self.buffer.capacity() > CAPACITY_KEPT {
                self.buffer = Vec::new();
            }
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Takes the next value and returns its bytes, or `None` until it is complete.
    pub(crate) fn next_value(&mut self, limit: usize) -> Result<Option<&[u8]>, BadMessage> {
        Ok(if self.has_value(limit)? { Some(self.take_value()) } else { None })
    }

    /// Returns whether the next value is complete. Fails once more than `limit` bytes of it have arrived.
    pub(crate) fn has_value(&mut self, limit: usize) -> Result<bool, BadMessage> {
        if self.scanned == self.start {
            self.pending = 1;
        }
        let end = self.buffer.len().min(self.start.saturating_add(limit));
        match self.scan(end) {
            Ok(()) => Ok(true),
            Err(Malformed::Truncated) if end < self.buffer.len() => Err(BadMessage::TooLong(limit)),
            Err(Malformed::Truncated) => Ok(false),
            Err(malformed) => Err(malformed.into()),
        }
    }

    /// Takes the scanned bytes. Call it only after [`has_value`](Self::has_value) has returned true.
    pub(crate) fn take_value(&mut self) -> &[u8] {
        let start = std::mem::replace(&mut self.start, self.scanned);
        &self.buffer[start..self.scanned]
    }

    /// Returns the first byte of the next value.
    pub(crate) fn peek(&self) -> Option<u8> {
        self.buffer.get(self.start).copied()
    }

    /// Scans up to `end`, or to the end of the first value.
    fn scan(&mut self, end: usize) -> Result<(), Malformed> {
        while self.pending > 0 {
            let mut reader = Reader::new(&self.buffer[self.scanned..end]);
            // Arrays and maps are scanned element by element, so that a large one is not scanned again from its start.
            // Any other value is skipped in one step, which takes constant time while the value is incomplete.
            let inside = match reader.rest().first() {
                Some(0x90..=0x9f | 0xdc | 0xdd) => reader.array()?.unwrap_or(0) as u64,
                Some(0x80..=0x8f | 0xde | 0xdf) => 2 * reader.map()?.unwrap_or(0) as u64,
                _ => reader.skip().map(|()| 0)?,
            };
            self.scanned += reader.position();
            self.pending = self.pending - 1 + inside;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_returned_with_its_last_byte() {
        let bytes = b"\x82\xa1a\x93\x01\x02\xc4\x02xy\xa1b\x80";
        let mut decoder = FrameDecoder::default();
        for &byte in &bytes[..bytes.len() - 1] {
            decoder.receive(&[byte]);
            assert_eq!(decoder.next_value(100), Ok(None));
        }
        decoder.receive(&[bytes[bytes.len() - 1], 0xc0]);
        assert_eq!(decoder.next_value(100), Ok(Some(&bytes[..])));
        assert_eq!(decoder.next_value(100), Ok(Some(&b"\xc0"[..])));
        assert_eq!(decoder.next_value(100), Ok(None));
        decoder.receive(b"\x05");
        assert_eq!(decoder.next_value(100), Ok(Some(&b"\x05"[..])));
    }

    #[test]
    fn limit_applies_to_received_bytes_not_announced_length() {
        let mut decoder = FrameDecoder::default();
        decoder.receive(b"\xdb\xff\xff\xff\xff12345");
        assert_eq!(decoder.next_value(10), Ok(None));
        decoder.receive(b"6");
        assert_eq!(decoder.next_value(10), Err(BadMessage::TooLong(10)));
    }

    #[test]
    fn deep_nesting_is_scanned_without_recursion() {
        let mut decoder = FrameDecoder::default();
        decoder.receive(&[0x91; 100_000]);
        assert_eq!(decoder.next_value(200_000), Ok(None));
        decoder.receive(&[0xc1]);
        assert_eq!(decoder.next_value(200_000), Err(BadMessage::Malformed(Malformed::Reserved)));
    }
}
