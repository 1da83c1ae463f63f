//! Brotli streams. Uses the `brotli` crate with memory from `alloc`.

use alloc::vec;
use alloc::vec::Vec;

use brotli::enc::BrotliAlloc;
use brotli::enc::encode::BrotliEncoderOperation::BROTLI_OPERATION_FINISH as FINISH;
use brotli::enc::encode::BrotliEncoderStateStruct;
use brotli::{Allocator, BrotliDecompressStream, BrotliResult, BrotliState, SliceWrapper, SliceWrapperMut};

use super::{Compression, Malformed, check_size, grow};

/// Quality level, from 0 to 11. Higher levels take several times as long and save little on gossip messages.
const QUALITY: i32 = 4;
/// Base-2 logarithms of the allowed window sizes, without the extension for large windows.
const WINDOW_MIN: u32 = 10;
const WINDOW_MAX: u32 = 24;

pub(super) fn compress(plain: &[u8], out: &mut Vec<u8>) {
    let mut encoder = BrotliEncoderStateStruct::new(Heap);
    encoder.params.quality = QUALITY;
    encoder.params.lgwin = window(plain.len()) as i32;
    encoder.params.size_hint = plain.len();
    let (left, read, done, total) = (&mut plain.len(), &mut 0, &mut 0, &mut None);
    while !encoder.is_finished() {
        out.resize(*done + (*done).clamp(4 << 10, 1 << 20), 0);
        let room = &mut (out.len() - *done);
        let accepted =
            encoder.compress_stream(FINISH, left, plain, read, room, out, done, total, &mut |_, _, _, _| ());
        assert!(accepted, "the encoder accepts every input");
    }
    out.truncate(*done);
}

/// Rejects windows larger than `limit` requires, because the decoder can allocate the whole announced window at once.
pub(super) fn inflate(packed: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), Malformed> {
    const BAD: Malformed = Malformed::BadCompression(Compression::Brotli);
    if announced_window(*packed.first().ok_or(BAD)?).ok_or(BAD)? > window(limit) {
        return Err(Malformed::InflatedTooLarge(limit));
    }
    let mut decoder = BrotliState::new_strict(Heap, Heap, Heap);
    let (left, read, done, total) = (&mut packed.len(), &mut 0, &mut 0, &mut 0);
    loop {
        grow(out, *done, limit)?;
        let room = &mut (out.len() - *done);
        match BrotliDecompressStream(left, read, packed, room, done, out, total, &mut decoder) {
            BrotliResult::ResultSuccess => break,
            BrotliResult::NeedsMoreOutput => {}
            BrotliResult::NeedsMoreInput | BrotliResult::ResultFailure => return Err(BAD),
        }
    }
    check_size(*done, limit)?;
    out.truncate(*done);
    if *left == 0 { Ok(()) } else { Err(BAD) }
}

/// Base-2 logarithm of the smallest window that holds `length` bytes.
fn window(length: usize) -> u32 {
    length.max(1).next_power_of_two().ilog2().clamp(WINDOW_MIN, WINDOW_MAX)
}

/// Base-2 logarithm of the window size in the first byte of a stream (RFC 7932 §9.1). `None` if it is invalid.
fn announced_window(first: u8) -> Option<u32> {
    let (short, long) = (u32::from(first >> 1 & 7), u32::from(first >> 4 & 7));
    Some(match (first & 1, short, long) {
        (0, _, _) => 16,
        (_, 0, 0) => 17,
        (_, 0, 1) => return None,
        (_, 0, _) => 8 + long,
        _ => 17 + short,
    })
}

/// Allocates memory for the `brotli` crate, which has no allocator without `std`.
#[derive(Clone, Copy)]
struct Heap;

#[derive(Default)]
struct Memory<T>(Vec<T>);

impl<T> SliceWrapper<T> for Memory<T> {
    fn slice(&self) -> &[T] {
        &self.0
    }
}

impl<T> SliceWrapperMut<T> for Memory<T> {
    fn slice_mut(&mut self) -> &mut [T] {
        &mut self.0
    }
}

impl<T: Clone + Default> Allocator<T> for Heap {
    type AllocatedMemory = Memory<T>;

    fn alloc_cell(&mut self, count: usize) -> Memory<T> {
        Memory(vec![T::default(); count])
    }

    fn free_cell(&mut self, _: Memory<T>) {}
}

impl BrotliAlloc for Heap {}
