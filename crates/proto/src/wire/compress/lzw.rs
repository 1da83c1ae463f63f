//! LZW as in GIF files. `weezl` clears a full table at another moment than Go does, but each reads the other's output.

use weezl::decode::Decoder;
use weezl::encode::Encoder;
use weezl::{BitOrder, LzwStatus};

use super::{Compression, Malformed, check_size, grow};
use crate::prelude::*;

const LITERAL_BITS: u8 = 8;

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
        let (mut read, mut done) = (0, 0);
        loop {
            grow(out, done, max)?;
            let step = decoder.decode_bytes(&codes[read..], &mut out[done..]);
            (read, done) = (read + step.consumed_in, done + step.consumed_out);
            match step.status {
                Ok(LzwStatus::Ok) => {}
                Ok(LzwStatus::Done) => break,
                _ => return Err(Malformed::BadCompression(Compression::Lzw)),
            }
        }
        out.truncate(done);
        check_size(done, max)
    }
}
