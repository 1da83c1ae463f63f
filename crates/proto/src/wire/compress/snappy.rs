//! Raw Snappy streams, which begin with their uncompressed length.

use alloc::vec::Vec;

use snap::raw::{Decoder, Encoder, decompress_len, max_compress_len};

use super::{Compression, Malformed, check_size};

/// Upper bound on the uncompressed bytes per byte of a stream. At best, 3 bytes encode 64, or 2 encode 11.
const RATIO_MAX: usize = 64;

pub(super) fn compress(plain: &[u8], out: &mut Vec<u8>) {
    out.resize(max_compress_len(plain.len()), 0);
    let used = Encoder::new().compress(plain, out).expect("a message has less than 4 GiB");
    out.truncate(used);
}

/// Rejects an announced length that the stream is too short to produce.
pub(super) fn inflate(packed: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), Malformed> {
    const BAD: Malformed = Malformed::BadCompression(Compression::Snappy);
    let length = decompress_len(packed).map_err(|_| BAD)?;
    check_size(length, limit)?;
    if length > packed.len().saturating_mul(RATIO_MAX) {
        return Err(BAD);
    }
    out.resize(length, 0);
    if Decoder::new().decompress(packed, out).ok() == Some(length) { Ok(()) } else { Err(BAD) }
}
