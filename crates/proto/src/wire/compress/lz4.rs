//! LZ4 blocks, each after its uncompressed length as four little-endian bytes.

use alloc::vec::Vec;

use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};

use super::{Compression, Malformed, check_size};

const LENGTH_BYTES: usize = 4;
/// Maximum number of uncompressed bytes per byte of a block.
const RATIO_MAX: usize = 255;

pub(super) fn compress(plain: &[u8], out: &mut Vec<u8>) {
    let length = u32::try_from(plain.len()).expect("a message has less than 4 GiB");
    out.extend_from_slice(&length.to_le_bytes());
    out.resize(LENGTH_BYTES + get_maximum_output_size(plain.len()), 0);
    let used = compress_into(plain, &mut out[LENGTH_BYTES..]).expect("the buffer has the maximum size");
    out.truncate(LENGTH_BYTES + used);
}

/// Rejects an announced length that the block is too short to produce.
pub(super) fn inflate(packed: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), Malformed> {
    const BAD: Malformed = Malformed::BadCompression(Compression::Lz4);
    let (length, block) = packed.split_first_chunk::<LENGTH_BYTES>().ok_or(BAD)?;
    let length = u32::from_le_bytes(*length) as usize;
    check_size(length, limit)?;
    if length > block.len().saturating_mul(RATIO_MAX) {
        return Err(BAD);
    }
    out.resize(length, 0);
    if decompress_into(block, out).ok() == Some(length) { Ok(()) } else { Err(BAD) }
}
