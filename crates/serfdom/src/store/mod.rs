//! The files of a node: the snapshot, the keyring and the replicated state.
//!
//! Each file has a writer that works in the background, so that a slow disk does not delay the node. The
//! caller passes a callback with each write, and the writer calls it with the result.

pub(crate) mod disk;
pub(crate) mod failure;
#[doc(hidden)]
pub mod files;
pub(crate) mod flush;
pub(crate) mod keyring;
pub(crate) mod snapshot;
pub(crate) mod state;
#[cfg(test)]
mod testing;
