//! Keys and codecs of datagrams and streams.

pub(super) mod codecs;
pub(super) mod keyring;
