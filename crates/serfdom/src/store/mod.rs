//! The files of a node: the snapshot and the keyring.

#[doc(hidden)]
pub mod files;
pub(crate) mod keyring;
pub(crate) mod snapshot;
