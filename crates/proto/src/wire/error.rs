//! The reasons why received bytes are rejected.

use crate::wire::numbers::{Checksum, Compression, Kind};

/// Why received bytes were rejected.
///
/// Unless noted otherwise, the caller drops the message, or the affected part of a packet. Messages
/// decoded before it remain valid. On a stream, the error ends the connection.
///
/// Texts that HashiCorp's memberlist sends to its peers keep its wording, because operators search for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Malformed {
    // MessagePack values
    /// The input ends inside a value. On a stream, more bytes may complete it.
    #[error("input ends inside a value")]
    Truncated,
    /// A value has another type than its field. Contains the first byte of the value.
    #[error("value has the wrong type, first byte {0:#04x}")]
    WrongType(u8),
    /// An integer does not fit the type of its field. Contains its absolute value.
    #[error("integer {0} is out of range")]
    OutOfRange(u64),
    /// An unsigned field has a negative value. Contains the value.
    #[error("integer {0} is negative, but the field is unsigned")]
    NegativeForUnsigned(i64),
    /// A value begins with the byte `0xc1`, which MessagePack never uses.
    #[error("byte 0xc1 is reserved")]
    Reserved,
    /// A field name of a struct is neither a string nor a byte string. Contains its first byte.
    #[error("map key is not a string, first byte {0:#04x}")]
    BadKey(u8),

    // Label header
    /// The input ends inside the label header.
    #[error("cannot decode label; packet has been truncated")]
    LabelTruncated,
    /// The label header announces a length of 0. A sender without a label omits the header.
    #[error("label header cannot be empty when present")]
    LabelEmpty,
    /// The received label differs from the label of the local node. One of them may be absent.
    #[error("unacceptable label")]
    LabelMismatch,

    // Encryption envelope
    /// The encryption envelope has no bytes.
    #[error("cannot decrypt empty payload")]
    EncryptedEmpty,
    /// The payload is shorter than version, nonce and tag. Contains its length.
    #[error("payload is too small to decrypt: {0}")]
    EncryptedTooShort(usize),
    /// The first byte of the envelope is not 1. Contains that byte. A plaintext datagram that reaches a node
    /// with keys usually causes this error.
    #[error("unsupported encryption version {0}")]
    EncryptionVersion(u8),
    /// No key authenticates the message. The key or the label differs, or the bytes were changed.
    #[error("no installed keys could decrypt the message")]
    NoMatchingKey,
    /// An encrypted stream message is authentic, but has no content.
    #[error("decrypted message is empty")]
    DecryptedEmpty,
    /// A stream message is encrypted, and the local node has no keys.
    #[error("remote state is encrypted and encryption is not configured")]
    EncryptionNotConfigured,
    /// A stream message is plaintext, and the local node requires encryption.
    #[error("encryption is configured but remote state is not encrypted")]
    EncryptionRequired,

    // Checksum and compound message
    /// The checksum in the header of a datagram does not match its payload.
    #[error("invalid checksum: {announced:#010x} announced, {actual:#010x} found")]
    Checksum {
        /// The checksum in the header.
        announced: u64,
        /// The checksum computed from the received payload.
        actual: u64,
    },
    /// The checksum header names an undefined algorithm, or CRC-32, which has a header of its own. Contains
    /// the number of the algorithm.
    #[error("unknown checksum algorithm {0}")]
    ChecksumAlgorithm(u8),
    /// The checksum header names an algorithm that is not compiled into this build.
    #[error(
        "unknown checksum algorithm {byte}: {0} requires a build with the feature '{feature}'",
        byte = *.0 as u8, feature = .0.feature().unwrap_or_default()
    )]
    ChecksumNotBuilt(Checksum),
    /// A compound message ends after its type byte, before the number of parts.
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
    /// A compressed message names an undefined algorithm. Contains its number.
    #[error("cannot decompress unknown algorithm {0}")]
    CompressionAlgorithm(u8),
    /// A compressed message names an algorithm that is not compiled into this build.
    #[error(
        "cannot decompress unknown algorithm {byte}: {0} requires a build with the feature '{feature}'",
        byte = *.0 as u8, feature = .0.feature().unwrap_or_default()
    )]
    CompressionNotBuilt(Compression),
    /// The compressed data is invalid for this algorithm. That includes LZW data without an end code, and an
    /// announced length that the data cannot reach.
    #[error("invalid {0} data")]
    BadCompression(Compression),
    /// Decompression exceeds its limit. Contains the limit in bytes. It is 0 if earlier parts of the datagram
    /// have used up the allowance.
    #[error("decompressed message is larger than limit ({0})")]
    InflatedTooLarge(usize),
    /// A compressed stream message has no content.
    #[error("decompressed message is empty")]
    InflatedEmpty,

    // Message types
    /// The type byte of a gossip message is not a [`Kind`]. Contains that byte.
    #[error("unknown message type {0}")]
    UnknownKind(u8),
    /// A gossip message of this kind is not valid at its position, such as a push/pull in a datagram.
    #[error("message type {} is not allowed here", *.0 as u8)]
    UnexpectedKind(Kind),

    // Sizes on streams
    /// A stream message exceeds the limit. Contains its minimum length in bytes, as far as it is known.
    #[error("remote node state is larger than limit ({0})")]
    FrameTooLarge(u32),
    /// A push/pull announces a negative number of nodes, or more than 2²⁰. Contains the number.
    #[error("invalid push/pull node count {0}")]
    NodeCount(i64),
    /// A push/pull announces a user state of negative length, or above 20 MiB. Contains the length in bytes.
    #[error("invalid push/pull user state length {0}")]
    UserStateLength(i64),
    /// A user message on a stream announces a negative length, or more than 20 MiB. Contains the length in
    /// bytes.
    #[error("invalid user message length {0}")]
    UserMessageLength(i64),

    // Serf messages
    /// The type byte of a Serf message is not a [`MessageKind`](crate::wire::serf::MessageKind). Contains
    /// that byte.
    #[error("unknown serf message type {0}")]
    UnknownSerfKind(u8),
    /// A Serf message is longer than its kind allows. Contains its length in bytes; for a user event, the
    /// length of name and payload.
    #[error("message of {0} bytes is longer than a datagram")]
    TooLong(usize),
    /// An undefined type of query filter. The filter matches no node.
    #[error("unknown filter type {0}")]
    UnknownFilter(u8),
    /// An ack payload with a version other than 1. The ack itself remains valid.
    #[error("unsupported ping payload version {0}")]
    PingVersion(u8),
}
