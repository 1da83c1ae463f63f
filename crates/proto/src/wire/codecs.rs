//! The sets of algorithms that nodes announce to each other.
//!
#![cfg_attr(doc, doc = include_str!("codecs.md"))]

use crate::wire::error::Malformed;
use crate::wire::msgpack::{Reader, Writer};
pub use crate::wire::numbers::CodecError;
use crate::wire::numbers::{Checksum, Compression};
use crate::wire::value::Value;

/// The algorithms that a node supports in addition to those of HashiCorp's memberlist.
///
/// On the wire it is the number `Codecs` in pings, acks and push/pull headers. The empty set is omitted.
/// Unknown bits, which a newer release may set, are ignored.
///
/// ```
/// use serfdom_proto::wire::codecs::Codecs;
/// use serfdom_proto::wire::compress::Compression;
///
/// let local = Codecs::of(&[Compression::Lz4, Compression::Zstd], &[]);
/// let peer = Codecs::of(&[Compression::Lz4], &[]);
///
/// let shared = local.and(peer);
/// assert!(shared.compress(Compression::Lz4));
/// assert!(!shared.compress(Compression::Zstd));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Codecs(u8);

impl Codecs {
    /// The empty set: only LZW and CRC-32.
    pub const NONE: Self = Self(0);

    /// Creates a set of these algorithms.
    pub fn of(algorithms: &[Compression], checksums: &[Checksum]) -> Self {
        let algorithms = algorithms.iter().map(|algorithm| algorithm.bit());
        Self(algorithms.chain(checksums.iter().map(|checksum| checksum.bit())).fold(0, |all, bit| all | bit))
    }

    /// Creates a set from the number on the wire.
    pub fn from_wire(number: u64) -> Self {
        Self(number as u8)
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether a node with this set can read messages compressed with `algorithm`. Always true for LZW.
    pub fn compress(self, algorithm: Compression) -> bool {
        self.0 & algorithm.bit() == algorithm.bit()
    }

    /// Whether a node with this set can verify `checksum`. Always true for CRC-32.
    pub fn check(self, checksum: Checksum) -> bool {
        self.0 & checksum.bit() == checksum.bit()
    }

    /// The intersection of both sets.
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl<'a> Value<'a> for Codecs {
    fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
        r.uint().map(Self::from_wire)
    }

    fn write(&self, w: &mut Writer<'_>) {
        w.uint(self.0.into());
    }
}
