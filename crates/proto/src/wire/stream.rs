//! Stream connections. Each direction carries one message, which is parsed as its bytes arrive. There is no I/O here.
//!
//! Layers from outside to inside: label, encryption, compression, message.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::wire::codecs::Codecs;
use crate::wire::compress::{Compressor, Inflation, lzw_codes};
use crate::wire::encrypt;
use crate::wire::encrypt::Key;
use crate::wire::error::Malformed;
use crate::wire::label::{check_label, put_label};
use crate::wire::msgpack::{Reader, Scan};
use crate::wire::numbers::{Compression, Kind};
use crate::wire::packet::Inbound;
use crate::wire::swim::{Ack, ErrReply, NodeState, Ping, PushPullHeader, UserHeader};

/// Type byte and length of an encrypted message. Both are authenticated together with the label.
const FRAME_HEADER_BYTES: usize = 5;

/// Maximum size of an encrypted message in bytes.
const ENCRYPTED_MAX: usize = 20 << 20;
/// Maximum size of an unencrypted message in bytes: as received, decrypted or decompressed. A compressed message
/// may be half as large again before decompression, because LZW expands incompressible data by up to that much.
const MESSAGE_MAX: usize = 40 << 20;
/// Maximum number of nodes in a push/pull.
const NODES_MAX: usize = 1 << 20;
/// Maximum size of a user message, and of the user state in a push/pull, in bytes.
const USER_BYTES_MAX: usize = 20 << 20;

/// A full state of more bytes is handled in steps. That is about 1,500 members.
pub(crate) const LARGE_BYTES: usize = 192 << 10;

/// How far a [`StreamReader`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    NeedsBytes,
    /// All bytes of a large message have arrived, and further steps must follow.
    NeedsStep,
    Complete,
}

/// The running decompression of a [`StreamReader`]. Its caller keeps it, because a decoder is not `Sync`.
pub(crate) type Inflating = Option<Box<Inflation>>;

/// Why a stream was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct StreamError {
    /// The cause.
    pub reason: Malformed,
    /// Whether to send an [`ErrReply`] with the text of `reason` before closing the connection. HashiCorp's
    /// memberlist replies to every failure in the encryption and compression layers.
    pub reply: bool,
}

/// A message received on a stream.
#[derive(Debug, Clone, PartialEq)]
pub enum StreamMessage<'a> {
    /// A request for an ack.
    Ping(Ping<'a>),
    /// The reply to a ping.
    Ack(Ack<'a>),
    /// The reply to a message that could not be read.
    Err(ErrReply<'a>),
    /// An application message, possibly empty. It has no reply.
    User(&'a [u8]),
    /// The full state of the sender. Request and reply have the same form.
    PushPull(PushPull<'a>),
}

/// A push/pull message: the node list and the user state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PushPull<'a> {
    /// Whether this exchange is part of a join. False for the periodic exchange.
    pub join: bool,
    /// Codecs of the sender.
    pub codecs: Codecs,
    /// Opaque state of the application layer, possibly empty.
    pub user_state: &'a [u8],
    count: usize,
    nodes: &'a [u8],
}

impl<'a> PushPull<'a> {
    pub(crate) fn node_count(&self) -> usize {
        self.count
    }

    /// The node at this offset, which begins at 0. Advances the offset to the next one.
    pub(crate) fn next_node(&self, offset: &mut usize) -> Option<NodeState<'a>> {
        let mut r = Reader::at(self.nodes, *offset);
        let node = NodeState::read(&mut r).ok()?;
        *offset = r.position();
        Some(node)
    }

    /// The nodes in the order sent. Every entry was validated on receipt.
    pub fn nodes(&self) -> impl Iterator<Item = NodeState<'a>> + use<'a> {
        let mut r = Reader::new(self.nodes);
        (0..self.count).map_while(move |_| NodeState::read(&mut r).ok())
    }
}

/// Reads the single message of one direction of a stream.
///
/// Each byte is scanned once, however the input is split. An announced length is checked against the limits at once.
///
/// ```
/// use serfdom_proto::wire::compress::Compressor;
/// use serfdom_proto::wire::packet::Inbound;
/// use serfdom_proto::wire::stream::{StreamMessage, StreamReader, StreamSeal, seal_stream};
/// use serfdom_proto::wire::swim::{self, Kind, Ping};
///
/// let mut compressor = Compressor::default();
///
/// let ping = Ping { seq: 1, node: b"web-1", ..Ping::default() };
/// let mut message = Vec::new();
/// swim::put(&mut message, Kind::Ping, |writer| ping.write(writer));
///
/// let seal = StreamSeal { label: b"east", send_label_header: true, key: None, compress: None };
/// let mut bytes = Vec::new();
/// seal_stream(&message, &seal, &[0; 12], &mut compressor, &mut bytes);
///
/// // The message arrives in two pieces.
/// let rules = Inbound { label: b"east", keys: &[], verify_incoming: true };
/// let mut reader = StreamReader::new(true);
/// assert_eq!(reader.push(&bytes[..10], &rules, &mut compressor)?, None);
/// assert_eq!(reader.push(&bytes[10..], &rules, &mut compressor)?, Some(StreamMessage::Ping(ping)));
/// # Ok::<(), serfdom_proto::wire::stream::StreamError>(())
/// ```
#[derive(Debug, Default)]
pub struct StreamReader {
    /// The message as received, then decrypted in place, then decompressed.
    bytes: Vec<u8>,
    /// The number of bytes as they have arrived.
    received: usize,
    has_label_header: bool,
    layer: Layer,
    stage: Stage,
}

/// What the buffer contains. Only received bytes can still be incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Layer {
    #[default]
    Received,
    Decrypted,
    Inflated,
}

#[derive(Debug, Clone, Copy, Default)]
enum Stage {
    /// Waiting for the label header and the outermost type byte, and for the whole message if it is encrypted.
    #[default]
    Outer,
    /// At the type byte inside the encryption layer. That byte has been received.
    Inner(usize),
    /// Waiting for the end of a compressed message whose body begins at this position.
    Compressed(usize, Scan),
    /// Waiting for the end of the message.
    Body(Body),
    /// The message is complete, but not validated.
    Scanned(Body),
}

impl StreamReader {
    /// Creates a reader for the beginning of a stream. `is_request` is true on accepted connections: replies have no
    /// label header, and carry the label only in their authenticated data.
    pub fn new(is_request: bool) -> Self {
        Self { has_label_header: is_request, ..Self::default() }
    }

    /// Adds the next bytes of the stream. Returns `None` while the message is incomplete. If the stream ends
    /// in that state, close the connection without a reply.
    ///
    /// Pass the same rules on every call. Bytes after the message are ignored. Do not use the reader after an
    /// error or a message.
    ///
    /// # Errors
    /// A [`StreamError`] if a layer or the message is invalid, violates `rules`, or exceeds a size limit. A
    /// decrypted or decompressed message that ends too early gives [`Malformed::Truncated`].
    pub fn push(
        &mut self,
        bytes: &[u8],
        rules: &Inbound<'_>,
        compressor: &mut Compressor,
    ) -> Result<Option<StreamMessage<'_>>, StreamError> {
        let inflating = &mut None;
        let mut progress = self.step(bytes, rules, compressor, inflating)?;
        while progress == Progress::NeedsStep {
            progress = self.step(&[], rules, compressor, inflating)?;
        }
        Ok(self.message())
    }

    /// Like [`StreamReader::push`], but returns between the steps of a large message. Further steps take no bytes.
    pub(crate) fn step(
        &mut self,
        bytes: &[u8],
        rules: &Inbound<'_>,
        compressor: &mut Compressor,
        inflating: &mut Inflating,
    ) -> Result<Progress, StreamError> {
        self.bytes.extend_from_slice(bytes);
        self.received += bytes.len();
        if let Some(inflation) = inflating {
            if let Some(inflated) = inflation.step(MESSAGE_MAX).map_err(with_reply)? {
                *inflating = None;
                self.set_inflated(inflated).map_err(with_reply)?;
            }
            return Ok(Progress::NeedsStep);
        }

        loop {
            let is_done = match self.stage {
                Stage::Outer => self.outer(rules)?,
                Stage::Inner(at) => self.inner(at).map_err(without_reply)?,
                Stage::Compressed(at, scan) => {
                    self.inflate(at, scan, compressor, inflating).map_err(with_reply)?
                }
                Stage::Body(body) => self.scan(body).map_err(without_reply)?,
                Stage::Scanned(body) => {
                    body.validate(&self.bytes).map_err(without_reply)?;
                    return Ok(Progress::Complete);
                }
            };
            if !is_done {
                return Ok(Progress::NeedsBytes);
            }

            let is_state = matches!(self.stage, Stage::Scanned(body) if body.kind == Kind::PushPull);
            if inflating.is_some() || (is_state && self.bytes.len() > LARGE_BYTES) {
                return Ok(Progress::NeedsStep);
            }
        }
    }

    /// The message, after [`Progress::Complete`].
    pub(crate) fn message(&self) -> Option<StreamMessage<'_>> {
        let Stage::Scanned(body) = &self.stage else { return None };
        body.message(&self.bytes).ok()
    }

    pub(crate) fn received(&self) -> usize {
        self.received
    }

    /// Number of bytes buffered.
    pub fn buffered(&self) -> usize {
        self.bytes.len()
    }

    // The methods below handle one stage each. They return false if more bytes are needed.

    fn outer(&mut self, rules: &Inbound<'_>) -> Result<bool, StreamError> {
        let at = match check_label(&self.bytes, rules.label) {
            _ if !self.has_label_header || self.bytes.is_empty() => 0,
            Err(Malformed::LabelTruncated) => return Ok(false),
            label_header => label_header.map_err(without_reply)?,
        };
        self.encrypted(at, rules).map_err(with_reply)
    }

    fn encrypted(&mut self, at: usize, rules: &Inbound<'_>) -> Result<bool, Malformed> {
        let Some(&kind) = self.bytes.get(at) else { return Ok(false) };
        if kind != Kind::Encrypt as u8 {
            if rules.verify_incoming && !rules.keys.is_empty() {
                return Err(Malformed::EncryptionRequired);
            }
            self.stage = Stage::Inner(at);
            return Ok(true);
        }
        if rules.keys.is_empty() {
            return Err(Malformed::EncryptionNotConfigured);
        }
        let Some((header, rest)) = self.bytes[at..].split_first_chunk_mut::<FRAME_HEADER_BYTES>() else {
            return Ok(false);
        };
        let [_, announced @ ..] = *header;
        let announced = u32::from_be_bytes(announced);
        if announced as usize > ENCRYPTED_MAX {
            return Err(Malformed::FrameTooLarge(announced));
        }
        let Some(sealed) = rest.get_mut(..announced as usize) else { return Ok(false) };
        let plain = encrypt::open(rules.keys, &[header, rules.label].concat(), sealed)?;
        if plain.is_empty() {
            return Err(Malformed::DecryptedEmpty);
        }
        let base = at + FRAME_HEADER_BYTES;
        self.bytes.truncate(base + plain.end);
        self.layer = Layer::Decrypted;
        self.stage = Stage::Inner(base + plain.start);
        Ok(true)
    }

    fn inner(&mut self, at: usize) -> Result<bool, Malformed> {
        let (byte, body) = (self.bytes[at], at + 1);
        let kind = Kind::try_from(byte).map_err(|_| Malformed::UnknownKind(byte))?;
        self.stage = match kind {
            Kind::Compress if self.layer != Layer::Inflated => Stage::Compressed(body, Scan::new(body, 1)),
            Kind::Ping | Kind::Ack | Kind::Err | Kind::User | Kind::PushPull => {
                Stage::Body(Body::new(kind, body))
            }
            _ => return Err(Malformed::UnexpectedKind(kind)),
        };
        Ok(true)
    }

    fn inflate(
        &mut self,
        start: usize,
        mut scan: Scan,
        codec: &mut Compressor,
        inflating: &mut Inflating,
    ) -> Result<bool, Malformed> {
        if self.layer == Layer::Received {
            // LZW emits up to 12 bits per byte. The constant covers the MessagePack map around the data.
            let complete = scan.advance(&self.bytes, start + MESSAGE_MAX + MESSAGE_MAX / 2 + 64)?;
            self.stage = Stage::Compressed(start, scan);
            if !complete {
                return Ok(false);
            }
        }
        let mut inflated = Vec::new();
        let body = &self.bytes[start..];
        let max = if lzw_codes(body).is_some() { LARGE_BYTES } else { MESSAGE_MAX };
        match codec.decompress(body, max, &mut inflated) {
            Ok(_) => {}
            Err(Malformed::InflatedTooLarge(_)) if let Some(codes) = lzw_codes(body) => {
                *inflating = Some(Box::new(Inflation::new(codes.into_owned())));
                self.bytes = Vec::new();
                return Ok(true);
            }
            Err(error) => return Err(error),
        }
        self.set_inflated(inflated).map(|()| true)
    }

    fn set_inflated(&mut self, inflated: Vec<u8>) -> Result<(), Malformed> {
        if inflated.is_empty() {
            return Err(Malformed::InflatedEmpty);
        }
        (self.bytes, self.layer, self.stage) = (inflated, Layer::Inflated, Stage::Inner(0));
        Ok(())
    }

    fn scan(&mut self, mut body: Body) -> Result<bool, Malformed> {
        let is_complete = body.advance(&self.bytes)?;
        self.stage = if is_complete { Stage::Scanned(body) } else { Stage::Body(body) };
        if is_complete || self.layer == Layer::Received { Ok(is_complete) } else { Err(Malformed::Truncated) }
    }
}

/// A message body: one value, then the nodes of a push/pull, then raw bytes.
#[derive(Debug, Clone, Copy)]
struct Body {
    kind: Kind,
    /// The first value of a push/pull.
    header: Option<PushPullHeader>,
    /// Start of the first value, or of the nodes of a push/pull.
    start: usize,
    /// How much of that has been scanned.
    scan: Scan,
    /// Number of raw bytes after it.
    raw: usize,
}

impl Body {
    fn new(kind: Kind, start: usize) -> Self {
        Self { kind, header: None, start, scan: Scan::new(start, 1), raw: 0 }
    }

    /// Scans the available bytes. Returns whether the body is complete.
    fn advance(&mut self, bytes: &[u8]) -> Result<bool, Malformed> {
        if !self.scan.advance(bytes, self.start + MESSAGE_MAX)? {
            return Ok(false);
        }
        let r = &mut Reader::at(bytes, self.start);
        match self.kind {
            // Read the header once: it may be large, and the rest may arrive byte by byte.
            Kind::User if self.raw == 0 => {
                let UserHeader { len } = UserHeader::read(r)?;
                self.raw = within(len, USER_BYTES_MAX).ok_or(Malformed::UserMessageLength(len))?;
            }
            Kind::PushPull if self.header.is_none() => {
                let header = PushPullHeader::read(r)?;
                let (nodes, state) = (header.nodes, header.user_state_len);
                let count = within(nodes, NODES_MAX).ok_or(Malformed::NodeCount(nodes))?;
                self.raw = within(state, USER_BYTES_MAX).ok_or(Malformed::UserStateLength(state))?;
                (self.header, self.start) = (Some(header), self.scan.position);
                self.scan = Scan::new(self.start, count);
                return self.advance(bytes);
            }
            _ => {}
        }
        Ok(bytes.len() - self.scan.position >= self.raw)
    }

    fn validate(&self, bytes: &[u8]) -> Result<(), Malformed> {
        let StreamMessage::PushPull(state) = self.message(bytes)? else { return Ok(()) };
        let r = &mut Reader::new(state.nodes);
        (0..state.count).try_for_each(|_| NodeState::read(r).map(drop))
    }

    /// Decodes the message, which is complete.
    fn message<'a>(&self, bytes: &'a [u8]) -> Result<StreamMessage<'a>, Malformed> {
        let r = &mut Reader::at(bytes, self.start);
        let raw = &bytes[self.scan.position..][..self.raw];
        match (self.kind, self.header) {
            (Kind::Ping, _) => Ping::read(r).map(StreamMessage::Ping),
            (Kind::Ack, _) => Ack::read(r).map(StreamMessage::Ack),
            (Kind::Err, _) => ErrReply::read(r).map(StreamMessage::Err),
            (Kind::PushPull, Some(header)) => {
                let (join, codecs, count) = (header.join, header.codecs, header.nodes as usize);
                let nodes = &bytes[self.start..self.scan.position];
                Ok(StreamMessage::PushPull(PushPull { join, codecs, count, nodes, user_state: raw }))
            }
            _ => Ok(StreamMessage::User(raw)),
        }
    }
}

/// Converts an announced length or count. Returns `None` if it is negative or above the limit.
fn within(announced: i64, limit: usize) -> Option<usize> {
    usize::try_from(announced).ok().filter(|&announced| announced <= limit)
}

fn without_reply(reason: Malformed) -> StreamError {
    StreamError { reason, reply: false }
}

/// An error in an outer layer. The peer gets an error reply, unless its message was truncated.
fn with_reply(reason: Malformed) -> StreamError {
    StreamError { reason, reply: reason != Malformed::Truncated }
}

/// How a sender wraps a message on a stream.
#[derive(Debug, Clone, Copy)]
pub struct StreamSeal<'k> {
    /// Label of the local node, at most 255 bytes, or empty. It is authenticated even if it is not sent.
    pub label: &'k [u8],
    /// Begin with the label header. True for outgoing connections, false for replies.
    pub send_label_header: bool,
    /// The encryption key. `None` sends plaintext.
    pub key: Option<&'k Key>,
    /// Compression algorithm that the peer supports. On streams it is used even if the result is longer.
    pub compress: Option<Compression>,
}

/// Wraps `plain`, a message with its type byte, in all layers. `out` is cleared first.
///
/// `nonce` is used only with a key. It must never have been used with that key before.
///
/// # Panics
/// If a label to send has more than 255 bytes, or if a message to encrypt or compress exceeds 4 GiB. Peers
/// reject far smaller messages.
pub fn seal_stream(
    plain: &[u8],
    cfg: &StreamSeal<'_>,
    nonce: &[u8; 12],
    compressor: &mut Compressor,
    out: &mut Vec<u8>,
) {
    out.clear();
    if cfg.send_label_header {
        put_label(out, cfg.label);
    }
    let frame = out.len();
    if cfg.key.is_some() {
        out.extend_from_slice(&[Kind::Encrypt as u8, 0, 0, 0, 0]);
        encrypt::begin(nonce, out);
    }
    let message = out.len();
    match cfg.compress {
        Some(algorithm) => compressor.compress(algorithm, plain, out),
        None => out.extend_from_slice(plain),
    }
    if let Some(key) = cfg.key {
        let length = out.len() - message + encrypt::OVERHEAD;
        let length = u32::try_from(length).expect("an encrypted message has less than 4 GiB");
        let header = &mut out[frame..][..FRAME_HEADER_BYTES];
        header[1..].copy_from_slice(&length.to_be_bytes());
        encrypt::finish(key, nonce, &[header, cfg.label].concat(), out, message);
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn header_of_a_user_message_is_read_once() {
        let mut bytes = vec![0x81, 0xaa];
        bytes.extend(b"UserMsgLen\x03");
        let mut body = Body::new(Kind::User, 0);
        assert_eq!(body.advance(&bytes), Ok(false));
        // Reading the header again would now fail.
        bytes[2..12].fill(b'x');
        bytes.extend(b"ab");
        assert_eq!(body.advance(&bytes), Ok(false));
        bytes.push(b'c');
        assert_eq!(body.advance(&bytes), Ok(true));
    }
}
