//! The messages of one datagram while it is assembled.

use alloc::vec::Vec;
use core::iter;

use crate::wire::msgpack::Writer;
use crate::wire::swim::{self, Kind};

/// Overhead of each part of a compound message, in bytes.
pub(crate) const PART_OVERHEAD: usize = 2;

/// A list of messages in one buffer. Its owner keeps it to reuse the memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Parts {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Parts {
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The bytes that the messages take in a compound message.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + self.ends.len() * PART_OVERHEAD
    }

    pub(crate) fn push(&mut self, message: &[u8]) {
        self.bytes.extend_from_slice(message);
        self.ends.push(self.bytes.len());
    }

    /// Adds a message of the layer above.
    pub(crate) fn push_user(&mut self, message: &[u8]) {
        self.bytes.push(Kind::User as u8);
        self.push(message);
    }

    /// Encodes and adds a message. Returns its length.
    pub(crate) fn write(&mut self, kind: Kind, write: impl FnOnce(&mut Writer<'_>)) -> usize {
        let start = self.bytes.len();
        swim::put(&mut self.bytes, kind, write);
        self.ends.push(self.bytes.len());
        self.bytes.len() - start
    }

    pub(crate) fn pop(&mut self) {
        self.ends.pop();
        self.bytes.truncate(self.ends.last().copied().unwrap_or_default());
    }

    /// The message, if there is exactly one.
    pub(crate) fn single(&self) -> Option<&[u8]> {
        if self.ends.len() == 1 { Some(&self.bytes) } else { None }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end])
    }
}
