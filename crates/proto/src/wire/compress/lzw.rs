//! LZW as in GIF files. `weezl` clears a full table at another moment than Go does, but each reads the other's output.

use alloc::vec::Vec;
use core::mem;

use weezl::decode::Decoder;
use weezl::encode::Encoder;
use weezl::{BitOrder, LzwStatus};

use super::{Compression, Malformed, check_size, grow, put_envelope};

const LITERAL_BITS: u8 = 8;
/// Most plain bytes of one step.
const STEP_BYTES: usize = 64 << 10;

/// An encoder and a decoder. Each is allocated on first use and then reused.
#[derive(Default, derive_more::Debug)]
#[debug("Lzw")]
pub(super) struct Lzw {
    encoder: Option<Encoder>,
    decoder: Option<Decoder>,
}

impl Lzw {
    pub(super) fn compress(&mut self, plain: &[u8], out: &mut Vec<u8>) {
        let encoder = self.encoder.get_or_insert_with(|| Encoder::new(BitOrder::Lsb, LITERAL_BITS));
        encoder.reset();
        encoder.into_vec(out).encode_all(plain).status.expect("every byte is a literal");
    }

    pub(super) fn inflate(&mut self, codes: &[u8], max: usize, out: &mut Vec<u8>) -> Result<(), Malformed> {
        let decoder = self.decoder.get_or_insert_with(|| Decoder::new(BitOrder::Lsb, LITERAL_BITS));
        decoder.reset();
        let mut position = Position::default();
        while !position.inflate(decoder, codes, max, out)? {}
        Ok(())
    }
}

/// How far codes are decompressed.
#[derive(Debug, Default)]
struct Position {
    read: usize,
    done: usize,
}

impl Position {
    /// Decompresses the next codes. Returns true after the last one.
    fn inflate(
        &mut self,
        decoder: &mut Decoder,
        codes: &[u8],
        max: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, Malformed> {
        grow(out, self.done, max.min(self.done.saturating_add(STEP_BYTES)))?;
        let step = decoder.decode_bytes(&codes[self.read..], &mut out[self.done..]);
        self.read += step.consumed_in;
        self.done += step.consumed_out;

        match step.status {
            Ok(LzwStatus::Ok) => Ok(false),
            Ok(LzwStatus::Done) => {
                out.truncate(self.done);
                check_size(self.done, max).map(|()| true)
            }
            _ => Err(Malformed::BadCompression(Compression::Lzw)),
        }
    }
}

/// The decompression of a large message, in steps.
#[derive(derive_more::Debug)]
#[debug("Inflation({position:?})")]
pub(crate) struct Inflation {
    decoder: Decoder,
    position: Position,
    codes: Vec<u8>,
    plain: Vec<u8>,
}

impl Inflation {
    pub(crate) fn new(codes: Vec<u8>) -> Self {
        let decoder = Decoder::new(BitOrder::Lsb, LITERAL_BITS);
        Self { decoder, position: Position::default(), codes, plain: Vec::new() }
    }

    /// Returns the message after the last step. It may have `max` bytes.
    pub(crate) fn step(&mut self, max: usize) -> Result<Option<Vec<u8>>, Malformed> {
        let end = self.position.done + STEP_BYTES;
        while self.position.done < end {
            if self.position.inflate(&mut self.decoder, &self.codes, max, &mut self.plain)? {
                return Ok(Some(mem::take(&mut self.plain)));
            }
        }
        Ok(None)
    }
}

/// The compression of a large message, in steps.
#[derive(derive_more::Debug)]
#[debug("Deflation({read} of {})", plain.len())]
pub(crate) struct Deflation {
    encoder: Encoder,
    read: usize,
    plain: Vec<u8>,
    codes: Vec<u8>,
}

impl Deflation {
    pub(crate) fn new(plain: Vec<u8>) -> Self {
        Self { encoder: Encoder::new(BitOrder::Lsb, LITERAL_BITS), read: 0, plain, codes: Vec::new() }
    }

    /// Returns the compressed message after the last step, or the plain one if that is shorter.
    pub(crate) fn step(&mut self) -> Option<Vec<u8>> {
        let rest = &self.plain[self.read..];
        if rest.len() > STEP_BYTES {
            // `IntoVec::encode` hangs on a partial message, so reserve the room here: at most 12 bits per byte.
            let written = self.codes.len();
            self.codes.resize(written + 2 * STEP_BYTES, 0);
            let step = self.encoder.encode_bytes(&rest[..STEP_BYTES], &mut self.codes[written..]);
            self.codes.truncate(written + step.consumed_out);
            self.read += step.consumed_in;
            return None;
        }
        self.encoder.into_vec(&mut self.codes).encode_all(rest).status.expect("every byte is a literal");

        let mut message = Vec::new();
        put_envelope(Compression::Lzw, &self.codes, &mut message);
        Some(if message.len() < self.plain.len() { message } else { mem::take(&mut self.plain) })
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::wire::compress::{Compressor, lzw_codes};

    #[test]
    fn steps_give_the_result_of_one_call() {
        for len in [1000, STEP_BYTES, STEP_BYTES + 1, 5 * STEP_BYTES - 1] {
            let plain: Vec<u8> = (0u32..).flat_map(|n| format!("node-{n},").into_bytes()).take(len).collect();
            let mut expected = Vec::new();
            Compressor::default().compress(Compression::Lzw, &plain, &mut expected);

            let mut deflation = Deflation::new(plain.clone());
            let mut results: Vec<_> = (0..len.div_ceil(STEP_BYTES)).map(|_| deflation.step()).collect();
            assert!(results.pop().flatten().is_some_and(|message| message == expected), "{len}");
            assert!(results.iter().all(Option::is_none));

            for (max, result) in [(len, Ok(plain)), (len - 1, Err(Malformed::InflatedTooLarge(len - 1)))] {
                let mut inflation = Inflation::new(lzw_codes(&expected[1..]).unwrap().into_owned());
                assert!((0..10).find_map(|_| inflation.step(max).transpose()) == Some(result), "{len}");
            }
        }
    }
}
