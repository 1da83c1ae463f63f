//! The compression envelope around a message, and the algorithms it can contain. LZW is always available;
//! each other algorithm is a crate feature. The caller decides when to compress, and with which algorithm.
//!
//! [`super::codecs`] describes the formats. Each submodule implements one algorithm. Its `compress` and
//! `inflate` write to an empty `out`, and `inflate` stops at a limit.

#[cfg(feature = "brotli")]
mod brotli;
#[cfg(feature = "lz4")]
mod lz4;
mod lzw;
#[cfg(feature = "snappy")]
mod snappy;
#[cfg(feature = "zstd")]
mod zstd;

use alloc::borrow::{Cow, ToOwned};
use alloc::vec::Vec;

use self::lzw::Lzw;
pub(crate) use self::lzw::{Deflation, Inflation};
use crate::wire::error::Malformed;
use crate::wire::msgpack::Reader;
pub use crate::wire::numbers::Compression;
use crate::wire::numbers::Kind;
use crate::wire::swim;
use crate::wire::value::messages;

messages! {
    /// The body of a compressed message.
    struct Envelope<'a> {
        algorithm: u8 = Algo,
        packed: Cow<'a, [u8]> = Buf,
    }
}

/// The longest message whose memory is kept, in bytes. A full state can have megabytes, and only datagrams are frequent.
const KEPT_MAX: usize = 4 << 10;

/// Compresses and decompresses messages. Reuses the LZW tables.
///
/// ```
/// use serfdom_proto::wire::compress::{Compression, Compressor};
///
/// let mut compressor = Compressor::default();
/// let mut message = Vec::new();
/// compressor.compress(Compression::Lzw, &[7; 1000], &mut message);
///
/// let body = &message[1..];
/// let mut plain = Vec::new();
/// compressor.decompress(body, 1000, &mut plain)?;
/// assert_eq!(plain, [7; 1000]);
/// # Ok::<(), serfdom_proto::wire::Malformed>(())
/// ```
#[derive(Debug, Default)]
pub struct Compressor {
    lzw: Lzw,
    packed: Vec<u8>,
    /// The input of `packed`. A gossip round sends the same messages to several members.
    plain: Vec<u8>,
    algorithm: Option<Compression>,
}

impl Compressor {
    /// Appends the compressed message for `plain`, including its type byte. It can be longer than `plain`.
    ///
    /// Falls back to LZW, which every peer can read, if the algorithm is not compiled into this build.
    ///
    /// # Panics
    /// If `plain` or the result exceeds 4 GiB.
    pub fn compress(&mut self, algorithm: Compression, plain: &[u8], out: &mut Vec<u8>) {
        let algorithm = if algorithm.is_built() { algorithm } else { Compression::Lzw };
        if self.algorithm != Some(algorithm) || self.plain != plain {
            self.pack(algorithm, plain);
        }
        put_envelope(algorithm, &self.packed, out);

        self.algorithm = (plain.len() <= KEPT_MAX).then_some(algorithm);
        if self.algorithm.is_some() {
            plain.clone_into(&mut self.plain);
        } else {
            self.packed.clear();
            self.packed.shrink_to(KEPT_MAX);
        }
    }

    fn pack(&mut self, algorithm: Compression, plain: &[u8]) {
        self.packed.clear();
        match algorithm {
            #[cfg(feature = "lz4")]
            Compression::Lz4 => lz4::compress(plain, &mut self.packed),
            #[cfg(feature = "snappy")]
            Compression::Snappy => snappy::compress(plain, &mut self.packed),
            #[cfg(feature = "zstd")]
            Compression::Zstd => zstd::compress(plain, &mut self.packed),
            #[cfg(feature = "brotli")]
            Compression::Brotli => brotli::compress(plain, &mut self.packed),
            _ => self.lzw.compress(plain, &mut self.packed),
        }
    }

    /// Decompresses `body`, which follows the type byte of a compressed message, into `out`, which is cleared
    /// first. Returns the length of the body. Bytes after it are ignored.
    ///
    /// `limit` is the maximum decompressed size in bytes. `out` grows with the data and never holds much
    /// more.
    ///
    /// # Errors
    /// After an error, `out` may hold anything.
    /// - Those of the [`Reader`] if the envelope is invalid.
    /// - [`Malformed::CompressionAlgorithm`] or [`Malformed::CompressionNotBuilt`] for an unsupported
    ///   algorithm.
    /// - [`Malformed::BadCompression`] if the compressed data is invalid.
    /// - [`Malformed::InflatedTooLarge`] if the result exceeds `limit`.
    pub fn decompress(&mut self, body: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<usize, Malformed> {
        out.clear();
        let mut r = Reader::new(body);
        let Envelope { algorithm: number, packed } = Envelope::read(&mut r)?;
        let algorithm = Compression::try_from(number).map_err(|_| Malformed::CompressionAlgorithm(number))?;
        if !algorithm.is_built() {
            return Err(Malformed::CompressionNotBuilt(algorithm));
        }
        match algorithm {
            #[cfg(feature = "lz4")]
            Compression::Lz4 => lz4::inflate(&packed, limit, out)?,
            #[cfg(feature = "snappy")]
            Compression::Snappy => snappy::inflate(&packed, limit, out)?,
            #[cfg(feature = "zstd")]
            Compression::Zstd => zstd::inflate(&packed, limit, out)?,
            #[cfg(feature = "brotli")]
            Compression::Brotli => brotli::inflate(&packed, limit, out)?,
            _ => self.lzw.inflate(&packed, limit, out)?,
        }
        Ok(r.position())
    }
}

/// The codes in the body of a compressed message. `None` unless it has LZW.
pub(crate) fn lzw_codes(body: &[u8]) -> Option<Cow<'_, [u8]>> {
    let Envelope { algorithm, packed } = Envelope::read(&mut Reader::new(body)).ok()?;
    (algorithm == Compression::Lzw as u8).then_some(packed)
}

fn put_envelope(algorithm: Compression, packed: &[u8], out: &mut Vec<u8>) {
    let envelope = Envelope { algorithm: algorithm as u8, packed: Cow::Borrowed(packed) };
    swim::put(out, Kind::Compress, |w| envelope.write(w));
}

/// Makes room in `out`, whose first `done` bytes are decompressed. The buffer about doubles with each call.
///
/// There is room for one byte more than the limit, to distinguish the end of the stream from excess data.
fn grow(out: &mut Vec<u8>, done: usize, limit: usize) -> Result<(), Malformed> {
    check_size(done, limit)?;
    let step = done.clamp(4 << 10, 1 << 20);
    out.resize(done.saturating_add(step).min(limit.saturating_add(1)), 0);
    Ok(())
}

fn check_size(size: usize, limit: usize) -> Result<(), Malformed> {
    if size > limit { Err(Malformed::InflatedTooLarge(limit)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_does_not_depend_on_earlier_messages() {
        let large = alloc::vec![7; KEPT_MAX + 1];
        let messages: [&[u8]; 8] = [b"", b"aaaa", b"aaaa", b"aaab", &large, b"aaab", &large, b""];
        let compress = |compressor: &mut Compressor, algorithm, plain| {
            let mut out = Vec::new();
            compressor.compress(algorithm, plain, &mut out);
            out
        };

        let mut reused = Compressor::default();
        for plain in messages {
            for algorithm in [Compression::Lzw, Compression::Lzw, Compression::Lz4, Compression::Lzw] {
                let fresh = compress(&mut Compressor::default(), algorithm, plain);
                assert_eq!(compress(&mut reused, algorithm, plain), fresh, "{algorithm:?} of {plain:?}");
            }
        }
    }
}
