//! Datagrams: adds and removes the layers around gossip messages. Does not decode the messages themselves.
//!
//! Layers from outside to inside: label, encryption, checksum, compression, compound.
//!
//! ```
//! use serfdom_proto::wire::checksum::Checksum;
//! use serfdom_proto::wire::compress::{Compression, Compressor};
//! use serfdom_proto::wire::encrypt::Key;
//! use serfdom_proto::wire::packet::{Inbound, Outbound, Unpacker, open_packet, seal_packet};
//! use serfdom_proto::wire::swim::{self, Kind, Ping};
//!
//! let keys = [Key::new(&[7; 32])?];
//!
//! // The sender writes a message and wraps it.
//! let ping = Ping { seq: 1, node: b"web-1", ..Ping::default() };
//! let mut message = Vec::new();
//! swim::put(&mut message, Kind::Ping, |writer| ping.write(writer));
//!
//! let outbound = Outbound {
//!     label: b"east",
//!     key: Some(&keys[0]),
//!     compress: Some(Compression::Lzw),
//!     checksum: Some(Checksum::Crc32),
//! };
//! let nonce = [1; 12]; // A real sender never repeats a nonce.
//! let mut datagram = Vec::new();
//! seal_packet(&message, &outbound, &nonce, &mut Compressor::default(), &mut datagram);
//!
//! // The receiver removes the layers and visits each message.
//! let inbound = Inbound { label: b"east", keys: &keys, verify_incoming: true };
//! let opened = open_packet(&mut datagram, &inbound)?;
//!
//! let mut kinds = Vec::new();
//! Unpacker::default().for_each_message(opened.payload, 64 * 1024, &mut |message| match message {
//!     Ok((kind, _body)) => kinds.push(kind),
//!     Err(error) => eprintln!("dropped a message: {error}"),
//! });
//! assert_eq!(kinds, [Kind::Ping]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use alloc::vec::Vec;

use crate::wire::compress::Compressor;
use crate::wire::encrypt::Key;
use crate::wire::error::Malformed;
use crate::wire::label::{check_label, put_label};
use crate::wire::numbers::{Checksum, Compression, Kind};
use crate::wire::{checksum, encrypt};

/// Maximum number of nested compound and compression layers in a datagram. HashiCorp's memberlist sends two.
pub const MAX_NESTING: usize = 4;

/// Maximum number of parts in a compound message. The format allows 255, but Serf before 0.2.4 reads only 127.
pub const MAX_PARTS: usize = 127;

/// Buffer capacity kept between packets, so that a hostile packet cannot hold memory. Valid packets need less.
const KEPT_BYTES: usize = 128 << 10;
/// Maximum number of parts that are decompressed per datagram. A tiny part can cost as much as a large one.
const DECOMPRESSIONS_MAX: usize = 16;

/// What a receiver accepts in datagrams and on streams.
#[derive(Debug, Clone, Copy)]
pub struct Inbound<'k> {
    /// Label of the local node. Empty if it has none.
    pub label: &'k [u8],
    /// Decryption keys, tried in this order. If empty, datagrams are treated as plaintext.
    pub keys: &'k [Key],
    /// Require encryption if there are keys. If false, datagrams that cannot be decrypted are treated as plaintext.
    pub verify_incoming: bool,
}

/// A datagram without its outer layers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opened<'b> {
    /// The input for [`Unpacker::for_each_message`].
    pub payload: &'b [u8],
    /// Whether the datagram was encrypted.
    pub encrypted: bool,
}

/// Removes label, encryption and checksum from a datagram, in place.
///
/// # Errors
/// After an error, the caller drops the datagram.
/// - Those of [`split_label`](crate::wire::label::split_label), and [`Malformed::LabelMismatch`] for another
///   label than [`Inbound::label`].
/// - Those of [`encrypt::open`], if there are keys and [`Inbound::verify_incoming`] is set.
/// - [`Malformed::ChecksumAlgorithm`] or [`Malformed::ChecksumNotBuilt`] for an unsupported checksum.
/// - [`Malformed::Truncated`] if the datagram ends inside the checksum header.
/// - [`Malformed::Checksum`] if the checksum does not match.
pub fn open_packet<'b>(bytes: &'b mut [u8], cfg: &Inbound<'_>) -> Result<Opened<'b>, Malformed> {
    let label_header = check_label(bytes, cfg.label)?;
    let sealed = &mut bytes[label_header..];
    let decrypted = (!cfg.keys.is_empty()).then(|| encrypt::open(cfg.keys, cfg.label, sealed));
    let (plain, encrypted) = match decrypted {
        Some(Ok(plain)) => (plain, true),
        Some(Err(error)) if cfg.verify_incoming => return Err(error),
        _ => (0..sealed.len(), false),
    };
    Ok(Opened { payload: checksum::strip(&sealed[plain])?, encrypted })
}

/// Receives the type and body of a message that is valid in a datagram, or the reason why messages were dropped.
pub type Visitor<'f> = dyn FnMut(Result<(Kind, &[u8]), Malformed>) + 'f;

/// Unpacks compound and compressed messages. Its buffers are reused for every packet.
#[derive(Debug, Default)]
pub struct Unpacker {
    compressor: Compressor,
    /// The decompressed message of each nesting level.
    inflated: [Vec<u8>; MAX_NESTING],
}

impl Unpacker {
    /// Calls `f` for every message in `payload`, and for every error. Returns the known number of dropped messages.
    ///
    /// The parts of a compound message are processed last to first, as by HashiCorp's memberlist. Senders put the
    /// newest message first, so events usually arrive in the order in which they were fired.
    ///
    /// `max_inflated` limits the total decompressed size of the datagram, in bytes. Senders compress only
    /// once, around everything. Decompression therefore stops after the first failure, and after 16 parts.
    ///
    /// Allocates only for compressed messages, and only until the buffers have grown.
    pub fn for_each_message(&mut self, payload: &[u8], max_inflated: usize, f: &mut Visitor<'_>) -> usize {
        let (compressor, decompressions) = (&mut self.compressor, DECOMPRESSIONS_MAX);
        let mut walk = Walk { compressor, budget: max_inflated, decompressions, dropped: 0, f };
        walk.message(payload, &mut self.inflated);
        let dropped = walk.dropped;
        for buffer in &mut self.inflated {
            buffer.clear();
            buffer.shrink_to(KEPT_BYTES);
        }
        dropped
    }
}

struct Walk<'w> {
    compressor: &'w mut Compressor,
    /// Bytes that may still be decompressed.
    budget: usize,
    /// Parts that may still be decompressed.
    decompressions: usize,
    dropped: usize,
    f: &'w mut Visitor<'w>,
}

impl Walk<'_> {
    /// Processes one message. `buffers` has one buffer for each nesting level that is still allowed.
    fn message(&mut self, message: &[u8], buffers: &mut [Vec<u8>]) {
        let (kind, body) = match *message {
            [] => return self.reject(Malformed::EmptyMessage, 1),
            [byte, ref body @ ..] if let Ok(kind) = Kind::try_from(byte) => (kind, body),
            [byte, ..] => return self.reject(Malformed::UnknownKind(byte), 1),
        };
        match (kind, buffers.split_first_mut()) {
            (Kind::Compound | Kind::Compress, None) => self.reject(Malformed::NestedTooDeep, 1),
            (Kind::Compound, Some((_, inner))) => self.compound(body, inner),
            (Kind::Compress, Some((buffer, inner))) => self.compressed(body, buffer, inner),
            (Kind::Ping | Kind::IndirectPing | Kind::Ack | Kind::Nack, _)
            | (Kind::Suspect | Kind::Alive | Kind::Dead | Kind::User, _) => (self.f)(Ok((kind, body))),
            _ => self.reject(Malformed::UnexpectedKind(kind), 1),
        }
    }

    fn compound(&mut self, body: &[u8], buffers: &mut [Vec<u8>]) {
        let [count, ref rest @ ..] = *body else { return self.reject(Malformed::CompoundCount, 1) };
        let count = usize::from(count);
        let Some((lengths, parts)) = rest.split_at_checked(2 * count) else {
            return self.reject(Malformed::CompoundLengths, count);
        };
        let lengths = lengths.as_chunks().0.iter().map(|&length| usize::from(u16::from_be_bytes(length)));
        let (mut whole, mut end) = (0, 0);
        for length in lengths.clone() {
            if end + length > parts.len() {
                let lost = count - whole;
                self.reject(Malformed::CompoundTruncated(lost), lost);
                break;
            }
            (whole, end) = (whole + 1, end + length);
        }
        for length in lengths.take(whole).rev() {
            end -= length;
            self.message(&parts[end..][..length], buffers);
        }
    }

    fn compressed(&mut self, body: &[u8], buffer: &mut Vec<u8>, buffers: &mut [Vec<u8>]) {
        if self.decompressions == 0 {
            return self.reject(Malformed::InflatedTooLarge(0), 1);
        }
        self.decompressions -= 1;
        match self.compressor.decompress(body, self.budget, buffer) {
            Ok(_) => {
                self.budget -= buffer.len();
                self.message(buffer, buffers);
            }
            Err(error) => {
                // The failed attempt may have used the whole remaining budget.
                self.budget = 0;
                self.reject(error, 1);
            }
        }
    }

    fn reject(&mut self, error: Malformed, messages: usize) {
        self.dropped += messages;
        (self.f)(Err(error));
    }
}

/// Appends a compound message of `parts`. Each part is a complete message with its type byte.
///
/// # Panics
/// If peers could not read it: it has more than [`MAX_PARTS`] parts, or a part is empty or above 65535 bytes.
pub fn pack_compound(parts: &[&[u8]], out: &mut Vec<u8>) {
    assert!(parts.len() <= MAX_PARTS, "compound message has {} parts, the limit is {MAX_PARTS}", parts.len());
    out.extend_from_slice(&[Kind::Compound as u8, parts.len() as u8]);
    for part in parts {
        assert!(!part.is_empty(), "compound message has an empty part");
        let length = u16::try_from(part.len()).expect("parts of a compound message have 65535 bytes at most");
        out.extend_from_slice(&length.to_be_bytes());
    }
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// How a sender wraps a datagram.
#[derive(Debug, Clone, Copy)]
pub struct Outbound<'k> {
    /// Label of the local node, at most 255 bytes. Empty if it has none.
    pub label: &'k [u8],
    /// The encryption key. `None` sends plaintext.
    pub key: Option<&'k Key>,
    /// Compression algorithm that the peer supports. It is used only if it makes the packet smaller.
    pub compress: Option<Compression>,
    /// Checksum that the peer supports. CRC-32 requires gossip protocol version 5.
    pub checksum: Option<Checksum>,
}

/// Wraps `payload`, a message or a compound message, in all layers. `out` is cleared first.
///
/// `nonce` is used only with a key. It must never have been used with that key before.
///
/// # Panics
/// If the label has more than 255 bytes, or if a payload to compress exceeds 4 GiB.
pub fn seal_packet(
    payload: &[u8],
    cfg: &Outbound<'_>,
    nonce: &[u8; 12],
    compressor: &mut Compressor,
    out: &mut Vec<u8>,
) {
    out.clear();
    put_label(out, cfg.label);
    if cfg.key.is_some() {
        encrypt::begin(nonce, out);
    }
    let plain = out.len();
    let checksum = cfg.checksum.map(Checksum::or_crc32);
    let message = plain + checksum.map_or(0, Checksum::overhead);
    out.resize(message, 0);
    if let Some(algorithm) = cfg.compress {
        compressor.compress(algorithm, payload, out);
    }
    if cfg.compress.is_none() || out.len() - message >= payload.len() {
        out.truncate(message);
        out.extend_from_slice(payload);
    }
    if let Some(checksum) = checksum {
        checksum.write_header(&mut out[plain..]);
    }
    if let Some(key) = cfg.key {
        encrypt::finish(key, nonce, cfg.label, out, plain);
    }
}
