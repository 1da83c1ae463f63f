//! The checksum header of a datagram. The caller decides when to add one, and with which algorithm.
//!
//! ```text
//! 0c | u32be CRC-32 | payload                       supported by HashiCorp's memberlist
//! f0 | u8 algorithm | digest, big-endian | payload  sent only to peers that announced support
//! ```

#[cfg(feature = "murmur3")]
mod murmur3;

use crate::wire::error::Malformed;
pub use crate::wire::numbers::Checksum;
use crate::wire::numbers::Kind;

impl Checksum {
    /// Length of the header in bytes.
    pub fn overhead(self) -> usize {
        match self {
            Self::Crc32 => 1 + 4,
            Self::Xxh32 | Self::Murmur3 => 2 + 4,
            Self::Xxh64 | Self::Xxh3 => 2 + 8,
        }
    }

    /// The digest of `payload`. The algorithm must be compiled into this build.
    fn digest(self, payload: &[u8]) -> u64 {
        match self {
            #[cfg(feature = "xxhash")]
            Self::Xxh32 => xxhash_rust::xxh32::xxh32(payload, 0).into(),
            #[cfg(feature = "xxhash")]
            Self::Xxh64 => xxhash_rust::xxh64::xxh64(payload, 0),
            #[cfg(feature = "xxhash")]
            Self::Xxh3 => xxhash_rust::xxh3::xxh3_64(payload),
            #[cfg(feature = "murmur3")]
            Self::Murmur3 => murmur3::hash(payload).into(),
            _ => crc32fast::hash(payload).into(),
        }
    }

    /// Fills in the header at the start of `bytes`. The payload follows it.
    pub(crate) fn write_header(self, bytes: &mut [u8]) {
        let (header, payload) = bytes.split_at_mut(self.overhead());
        let digest = self.digest(payload).to_be_bytes();
        let kind: &[u8] = match self {
            Self::Crc32 => &[Kind::HasCrc as u8],
            _ => &[Kind::HasChecksum as u8, self as u8],
        };
        let (start, end) = header.split_at_mut(kind.len());
        start.copy_from_slice(kind);
        end.copy_from_slice(&digest[digest.len() - end.len()..]);
    }

    /// Falls back to CRC-32, which every peer can read, if the algorithm is not compiled into this build.
    pub(crate) fn or_crc32(self) -> Self {
        if self.is_built() { self } else { Self::Crc32 }
    }
}

/// Verifies and removes the checksum header, if there is one.
pub(crate) fn strip(bytes: &[u8]) -> Result<&[u8], Malformed> {
    let (checksum, kind_bytes) = match *bytes {
        // Like HashiCorp's memberlist, ignore the header in shorter packets. They are then rejected as messages.
        [head, _, _, _, _, ..] if head == Kind::HasCrc as u8 => (Checksum::Crc32, 1),
        [head, algorithm, ..] if head == Kind::HasChecksum as u8 => {
            // CRC-32 has its own header without an algorithm byte.
            let checksum = Checksum::try_from(algorithm).ok().filter(|&checksum| checksum != Checksum::Crc32);
            (checksum.ok_or(Malformed::ChecksumAlgorithm(algorithm))?, 2)
        }
        _ => return Ok(bytes),
    };
    if !checksum.is_built() {
        return Err(Malformed::ChecksumNotBuilt(checksum));
    }
    let (header, payload) = bytes.split_at_checked(checksum.overhead()).ok_or(Malformed::Truncated)?;
    let announced = header[kind_bytes..].iter().fold(0, |n, &b| n << 8 | u64::from(b));
    let actual = checksum.digest(payload);
    if actual == announced { Ok(payload) } else { Err(Malformed::Checksum { announced, actual }) }
}
