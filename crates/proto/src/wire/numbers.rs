//! The numbers that name kinds of messages and algorithms. Errors use them, so this module imports no other.

use alloc::format;
use alloc::string::String;

/// The type byte of a gossip message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, derive_more::TryFrom)]
#[try_from(repr)]
#[repr(u8)]
pub enum Kind {
    /// A direct probe, [`Ping`](super::swim::Ping).
    Ping = 0,
    /// A request to probe another node, [`IndirectPing`](super::swim::IndirectPing).
    IndirectPing = 1,
    /// The reply to a ping, [`Ack`](super::swim::Ack).
    Ack = 2,
    /// A suspicion that a node has failed, [`Accusation`](super::swim::Accusation).
    Suspect = 3,
    /// A node joined, changed or refuted a suspicion, [`Alive`](super::swim::Alive).
    Alive = 4,
    /// A node has failed or left, [`Accusation`](super::swim::Accusation).
    Dead = 5,
    /// An exchange of full states: [`PushPullHeader`](super::swim::PushPullHeader), nodes and user state. Streams only.
    PushPull = 6,
    /// Several messages in one packet. Datagrams only.
    Compound = 7,
    /// An application message, opaque to this layer.
    User = 8,
    /// A compressed message.
    Compress = 9,
    /// An encrypted message. Streams only: encrypted datagrams have no type byte.
    Encrypt = 10,
    /// The target of an indirect ping did not reply, [`Nack`](super::swim::Nack).
    Nack = 11,
    /// A CRC-32 and the rest of the packet. Datagrams only, around compression and inside encryption.
    HasCrc = 12,
    /// The sender's message could not be read, [`ErrReply`](super::swim::ErrReply). Streams only.
    Err = 13,
    /// A checksum that HashiCorp's memberlist does not support, and the rest of the packet. It replaces
    /// `HasCrc`, and is sent only to peers that announced support for it ([`super::codecs`]).
    HasChecksum = 240,
    /// A label and the rest of the packet or stream. Outermost layer only.
    HasLabel = 244,
}

/// Defines an enum of algorithms, and everything that follows from its table.
///
/// Each row has the number of the algorithm on the wire, its name in configurations, its bit in [`Codecs`] (0
/// if every peer supports it), and the crate feature that it requires, if any.
macro_rules! algorithms {
    ($(#[$about:meta])* $type:ident, $noun:literal {
        $($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal, $bit:literal $(, $feature:tt)?;)+
    }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, derive_more::Display, derive_more::TryFrom)]
        #[display("{}", self.name())]
        #[try_from(repr)]
        #[repr(u8)]
        pub enum $type { $($(#[$doc])* $variant = $number,)+ }

        impl $type {
            /// All algorithms, including those not compiled into this build.
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$variant),+];

            /// The name of the algorithm in configurations.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// The crate feature that enables the algorithm. `None` if it is always available.
            pub fn feature(self) -> Option<&'static str> {
                match self { $(Self::$variant => [$(Some($feature),)? None][0],)+ }
            }

            /// Whether the algorithm is compiled into this build.
            pub fn is_built(self) -> bool {
                match self { $(Self::$variant => true $(&& cfg!(feature = $feature))?,)+ }
            }

            pub(crate) fn bit(self) -> u8 {
                match self { $(Self::$variant => $bit,)+ }
            }
        }

        /// Parses the name of an algorithm. Fails if it is not compiled into this build.
        impl core::str::FromStr for $type {
            type Err = CodecError;

            fn from_str(name: &str) -> Result<Self, Self::Err> {
                let text = match Self::ALL.into_iter().find(|algorithm| algorithm.name() == name) {
                    Some(algorithm) if algorithm.is_built() => return Ok(algorithm),
                    Some(algorithm) => {
                        let feature = algorithm.feature().unwrap_or_default();
                        format!("unavailable {} {name:?}: this build lacks the feature '{feature}'", $noun)
                    }
                    None => {
                        let known = Self::ALL.map(Self::name).join(", ");
                        format!("unknown {} {name:?}: expected one of {known}", $noun)
                    }
                };
                Err(CodecError(text))
            }
        }
    };
}

algorithms! {
    /// A checksum algorithm. The value is its number in the header.
    Checksum, "checksum" {
        /// CRC-32 (IEEE). The only algorithm of HashiCorp's memberlist.
        Crc32 = 0, "crc32", 0;
        /// XXH32 with seed 0. Feature `xxhash`.
        Xxh32 = 1, "xxh32", 0x10, "xxhash";
        /// XXH64 with seed 0. Feature `xxhash`.
        Xxh64 = 2, "xxh64", 0x20, "xxhash";
        /// XXH3, 64 bits, with seed 0. Feature `xxhash`.
        Xxh3 = 3, "xxh3", 0x40, "xxhash";
        /// MurmurHash3, x86, 32 bits, with seed 0. Feature `murmur3`.
        Murmur3 = 4, "murmur3", 0x80, "murmur3";
    }
}

algorithms! {
    /// A compression algorithm. The value is its number in the envelope.
    ///
    /// Those that HashiCorp's memberlist lacks use ASCII letters, to avoid numbers that it may assign next.
    Compression, "compression" {
        /// LZW as in GIF files. The only algorithm of HashiCorp's memberlist.
        Lzw = 0, "lzw", 0;
        /// The uncompressed length as four little-endian bytes, then an LZ4 block. Feature `lz4`.
        Lz4 = b'L', "lz4", 0x01, "lz4";
        /// A raw Snappy stream. Feature `snappy`, the only one that requires `std`.
        Snappy = b'S', "snappy", 0x02, "snappy";
        /// One Zstandard frame. Feature `zstd`.
        Zstd = b'Z', "zstd", 0x04, "zstd";
        /// A Brotli stream, without large windows. Feature `brotli`.
        Brotli = b'B', "brotli", 0x08, "brotli";
    }
}

/// A configured algorithm is unknown, or not compiled into this build.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CodecError(String);
