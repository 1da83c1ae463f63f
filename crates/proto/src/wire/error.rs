//! The reasons why received bytes are rejected.

use crate::wire::{Checksum, Compression, Kind};

/// Why received bytes were rejected.
///
/// Unless noted otherwise, the caller drops the message, or the affected part of a packet. Messages
/// decoded before it remain valid. On a stream, the error ends the connection.
///
/// Texts that HashiCorp's memberlist sends to its peers keep its wording, because operators search for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "most messages say everything")]
pub enum Malformed {
    // MessagePack values
    /// The input ends inside a value. On a stream, more bytes may complete it.
    #[error("input ends inside a value")]
    Truncated,
    #[error("value has the wrong type, first byte {0:#04x}")]
    WrongType(u8),
    #[error("integer {0} is out of range")]
    OutOfRange(u64),
    #[error("integer {0} is negative, but the field is unsigned")]
    NegativeForUnsigned(i64),
    #[error("byte 0xc1 is reserved")]
    Reserved,
    #[error("map key is not a string, first byte {0:#04x}")]
    BadKey(u8),

    // Label header
    #[error("cannot decode label; packet has been truncated")]
    LabelTruncated,
    #[error("label header cannot be empty when present")]
    LabelEmpty,
    /// The received label differs from the label of the local node. One of them may be absent.
    #[error("unacceptable label")]
    LabelMismatch,

    // Encryption envelope
    #[error("cannot decrypt empty payload")]
    EncryptedEmpty,
    /// The payload is shorter than version, nonce and tag. Contains its length.
    #[error("payload is too small to decrypt: {0}")]
    EncryptedTooShort(usize),
    #[error("unsupported encryption version {0}")]
    EncryptionVersion(u8),
    /// No key authenticates the message. The key or the label differs, or the bytes were changed.
    #[error("no installed keys could decrypt the message")]
    NoMatchingKey,
    #[error("decrypted message is empty")]
    DecryptedEmpty,
    #[error("remote state is encrypted and encryption is not configured")]
    EncryptionNotConfigured,
    #[error("encryption is configured but remote state is not encrypted")]
    EncryptionRequired,

    // Checksum and compound message
    #[error("invalid checksum: {announced:#010x} announced, {actual:#010x} found")]
    Checksum { announced: u64, actual: u64 },
    #[error("unknown checksum algorithm {0}")]
    ChecksumAlgorithm(u8),
    #[error(
        "unknown checksum algorithm {byte}: {0} requires a build with the feature '{feature}'",
        byte = *.0 as u8, feature = .0.feature().unwrap_or_default()
    )]
    ChecksumNotBuilt(Checksum),
    #[error("missing compound length byte")]
    CompoundCount,
    /// A compound message that ends inside its list of lengths. All parts are dropped.
    #[error("truncated len slice")]
    CompoundLengths,
    /// A compound message that ends inside a part. That part and all later ones are dropped; contains their number.
    #[error("compound request had {0} truncated messages")]
    CompoundTruncated(usize),
    /// An empty message: a datagram, compound part, decompression result or Serf message.
    #[error("empty message")]
    EmptyMessage,
    /// More nested compound and compression layers than [`MAX_NESTING`](crate::wire::packet::MAX_NESTING).
    #[error("too many nested layers")]
    NestedTooDeep,

    // Compression
    #[error("cannot decompress unknown algorithm {0}")]
    CompressionAlgorithm(u8),
    #[error(
        "cannot decompress unknown algorithm {byte}: {0} requires a build with the feature '{feature}'",
        byte = *.0 as u8, feature = .0.feature().unwrap_or_default()
    )]
    CompressionNotBuilt(Compression),
    /// Includes LZW data without an end code, and an announced length that the data cannot reach.
    #[error("invalid {0} data")]
    BadCompression(Compression),
    /// Contains the limit in bytes, at which decompression stopped.
    #[error("decompressed message is larger than limit ({0})")]
    InflatedTooLarge(usize),
    #[error("decompressed message is empty")]
    InflatedEmpty,

    // Message types
    #[error("unknown message type {0}")]
    UnknownKind(u8),
    #[error("message type {} is not allowed here", *.0 as u8)]
    UnexpectedKind(Kind),

    // Sizes on streams
    /// A stream message exceeds the limit. Contains its minimum length in bytes, as far as it is known.
    #[error("remote node state is larger than limit ({0})")]
    FrameTooLarge(u32),
    #[error("invalid push/pull node count {0}")]
    NodeCount(i64),
    #[error("invalid push/pull user state length {0}")]
    UserStateLength(i64),
    #[error("invalid user message length {0}")]
    UserMessageLength(i64),

    // Serf messages
    #[error("unknown serf message type {0}")]
    UnknownSerfKind(u8),
    /// A datagram message that is longer than any datagram. Contains its length in bytes.
    #[error("message of {0} bytes is longer than a datagram")]
    TooLong(usize),
    /// An undefined type of query filter. The filter matches no node.
    #[error("unknown filter type {0}")]
    UnknownFilter(u8),
    /// An ack payload with a version other than 1. The ack itself remains valid.
    #[error("unsupported ping payload version {0}")]
    PingVersion(u8),
}
