//! The link: seals and opens datagrams and the messages of streams.
//!
//! [`sealer::Link`] owns the keys, the nonces, the compressors and the buffers.

pub(super) mod codecs;
pub(super) mod exposure;
pub(super) mod keyring;
mod nonce;
pub(super) mod parts;
pub(super) mod sealer;
