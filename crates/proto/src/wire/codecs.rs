//! The sets of algorithms that nodes announce to each other.
//!
#![cfg_attr(doc, doc = include_str!("codecs.md"))]

use crate::prelude::*;
use crate::wire::{Checksum, Compression, Malformed, Reader, Value, Writer};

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
            type Err = $crate::wire::codecs::CodecError;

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
                Err($crate::wire::codecs::CodecError(text))
            }
        }
    };
}

pub(crate) use algorithms;

/// The algorithms that a node supports in addition to those of HashiCorp's memberlist.
///
/// On the wire it is the number `Codecs` in pings, acks and push/pull headers. The empty set is omitted.
/// Unknown bits, which a newer release may set, are ignored.
///
/// ```
/// use serfdom_proto::wire::codecs::Codecs;
/// use serfdom_proto::wire::compress::Compression;
///
/// let local = Codecs::of(&[Compression::Lz4, Compression::Zstd], &[]);
/// let peer = Codecs::of(&[Compression::Lz4], &[]);
///
/// let shared = local.and(peer);
/// assert!(shared.compress(Compression::Lz4));
/// assert!(!shared.compress(Compression::Zstd));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Codecs(u8);

impl Codecs {
    /// The empty set: only LZW and CRC-32.
    pub const NONE: Self = Self(0);

    /// Creates a set of these algorithms.
    pub fn of(algorithms: &[Compression], checksums: &[Checksum]) -> Self {
        let algorithms = algorithms.iter().map(|algorithm| algorithm.bit());
        Self(algorithms.chain(checksums.iter().map(|checksum| checksum.bit())).fold(0, |all, bit| all | bit))
    }

    /// Creates a set from the number on the wire.
    pub fn from_wire(number: u64) -> Self {
        Self(number as u8)
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether a node with this set can read messages compressed with `algorithm`. Always true for LZW.
    pub fn compress(self, algorithm: Compression) -> bool {
        self.0 & algorithm.bit() == algorithm.bit()
    }

    /// Whether a node with this set can verify `checksum`. Always true for CRC-32.
    pub fn check(self, checksum: Checksum) -> bool {
        self.0 & checksum.bit() == checksum.bit()
    }

    /// The intersection of both sets.
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl<'a> Value<'a> for Codecs {
    fn read(r: &mut Reader<'a>) -> Result<Self, Malformed> {
        r.uint().map(Self::from_wire)
    }

    fn write(&self, w: &mut Writer<'_>) {
        w.uint(self.0.into());
    }
}

/// A configured algorithm is unknown, or not compiled into this build.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CodecError(pub(crate) String);
