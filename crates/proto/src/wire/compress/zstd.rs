//! Zstandard, one frame per message. Uses the `ruzstd` crate.

use alloc::vec::Vec;

use ruzstd::decoding::BlockDecodingStrategy::UptoBlocks;
use ruzstd::decoding::FrameDecoder;
use ruzstd::encoding::{CompressionLevel, compress as encode};

use super::{Compression, Malformed, check_size};

/// Window size that the encoder of `ruzstd` announces, even for short messages.
const WINDOW_MIN: usize = 128 << 10;
/// Window size that the format recommends every decoder to support.
const WINDOW_MAX: usize = 8 << 20;

pub(super) fn compress(plain: &[u8], out: &mut Vec<u8>) {
    encode(plain, out, CompressionLevel::Fastest);
}

/// The announced size is only used to reject the frame. Memory is allocated block by block, and as the window fills.
pub(super) fn inflate(mut packed: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), Malformed> {
    const BAD: Malformed = Malformed::BadCompression(Compression::Zstd);
    let mut decoder = FrameDecoder::new();
    decoder.set_max_window_size(limit.clamp(WINDOW_MIN, WINDOW_MAX) as u64);
    decoder.reset(&mut packed).map_err(|_| BAD)?;
    if decoder.content_size() > limit as u64 {
        return Err(Malformed::InflatedTooLarge(limit));
    }
    let mut complete = false;
    while !complete {
        complete = decoder.decode_blocks(&mut packed, UptoBlocks(1)).map_err(|_| BAD)?;
        // Until the frame ends, the decoder keeps the bytes of the window.
        check_size(out.len().saturating_add(decoder.can_collect()), limit)?;
        decoder.collect_to_writer(&mut *out).map_err(|_| BAD)?;
    }
    if packed.is_empty() { Ok(()) } else { Err(BAD) }
}
